"""Every link and every table of every kind of page, from a folder and under `harness serve`."""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, urldefrag, urlencode, urlsplit
from urllib.request import url2pathname

import httpx
import pytest

from harness import pipeline
from harness.campaigns.hunt.campaign import STATE
from harness.campaigns.hunt.groups import COMMANDS
from harness.campaigns.hunt.page import write_page
from harness.cli import run_command
from harness.report.overview import write_overview
from harness.report.pooled.table import pool_matrix
from harness.results import Run
from harness.results.listing import entries
from tests.conftest import ROOT
from tests.outputs.store import ARCHIVE as OUTPUTS
from tests.report.conftest import serving
from tests.support.browsing import Page
from tests.support.exploration import soak_except
from tests.support.runs.archives import unpack_archive

pytestmark = [pytest.mark.real, pytest.mark.timeout(180)]

STORED = ROOT / "tests" / "stored"
PAGES = {
    "report": "hunt/*/*/found/report.html",
    "minimized": "minimized/report.html",
    "checked": "checked.html",
    "checked run": "elsewhere.html",
    "application": "application/report.html",
    "matrix": "matrix/*/index.html",
    "matrix run": "matrix/*/redis-model-*/*/report.html",
    "hunt": "hunt/*/index.html",
    "hunt minimized": "hunt/*/*/shrunk/report.html",
}
READ_PAGE_JS = """
const width = row => [...row.cells].reduce((sum, cell) => sum + cell.colSpan, 0);
const isHeading = row => row.cells.length > 1 && [...row.cells].every(c => c.tagName === "TH");
const tables = [...document.querySelectorAll("table")].filter(t => [...t.rows].some(isHeading));
const misfits = [];
for (const table of tables) {
  let heading;
  for (const row of table.rows) {
    if (isHeading(row)) heading = row;
    else if (heading && row.cells.length && width(row) !== width(heading))
      misfits.push(`${heading.innerText} | ${row.innerText}`);
    else if (heading && row.cells.length === heading.cells.length)
      for (const [i, cell] of [...row.cells].entries())
        if (cell.dataset.name && !heading.cells[i].textContent.includes(cell.dataset.name))
          misfits.push(`${cell.dataset.name} stands under ${heading.cells[i].textContent}`);
  }
}
// The table of operations is an ARIA grid, whose cells are named by their first class.
const columns = row => [...row.children].map(cell => cell.classList[0]).join();
for (const grid of document.querySelectorAll("[role=treegrid]")) {
  const [heading, ...rows] = [...grid.querySelectorAll(".table-row")].map(columns);
  misfits.push(...rows.filter(row => row !== heading).map(row => `${heading} | ${row}`));
}
const links = [...document.querySelectorAll("a[href]")];
return [
  [...new Set(links.map(link => new URL(link.getAttribute("href"), location.href).href))],
  [...document.querySelectorAll("[id]")].map(each => each.id),
  tables.length,
  misfits,
];
"""
FIRST_OPERATION = "#operations .table-body .table-row"


class Content(NamedTuple):
    """What a browser shows at an address, after its scripts have run.

    Attributes:
        tables: The number of tables with column headings.
        misfits: The rows and cells that do not fit these headings.
    """

    links: list[str]
    ids: list[str]
    tables: int
    misfits: list[str]


class Site:
    """The pages of a results folder at one base URL. Each page is opened once."""

    def __init__(self, page: Page, base: str, paths: dict[str, str]) -> None:
        self.base = base
        self.pages = {kind: base + path for kind, path in paths.items()}
        self._page = page
        self._contents: dict[str, Content] = {}

    def content(self, url: str) -> Content:
        if url not in self._contents:
            self._page.browser.get(url)
            if url in (self.pages["minimized"], self.pages["checked run"]):
                # The details of an operation link to the history, and to the logs of this run.
                self._page.until("return document.querySelector(arguments[0])", FIRST_OPERATION)
                self._page.click(FIRST_OPERATION)
                self._page.until("return document.querySelector('#operations details')")
                self._page.expand_details()
                self._page.until("return document.querySelector('#operations a[href*=\"logs/\"]')")
            self._page.expand_details()  # some details are built when they are opened
            self._contents[url] = Content(*self._page.run(READ_PAGE_JS))
        return self._contents[url]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A results folder with today's pages of stored runs."""
    root = tmp_path_factory.mktemp("links")
    for name in ("hunt-e2cb4307d", "matrix-e2cb4307d", "applications-f63831ef"):
        unpack_archive(STORED / f"{name}.tar.xz", root)
    folder = root / "results"
    (hunt,), (matrix,) = folder.glob("hunt/2*"), folder.glob("matrix/2*")
    next(root.glob("queue-fo/*/2*")).rename(folder / "application")
    (unpack_archive(OUTPUTS, root / "outputs") / "set-wait-get").rename(folder / "minimized")
    kept = [
        min(matrix.glob(f"{test}/2*"))
        for test in ("memorydb-*-default", "redis-model-*failover-default")
    ]
    for run in set(matrix.glob("*/2*")) - set(kept):
        shutil.rmtree(run)
    for record in folder.rglob("test.json"):
        pipeline.report(pipeline.judge(Run(record.parent)))
    write_overview(matrix / "index.html", pool_matrix(entries(matrix), matrix), title="2 runs")
    state = STATE.read(hunt)
    for group in state.groups:
        (hunt / group.folder / COMMANDS).touch()  # the archive omits this file
    write_page(state, hunt)
    skew = root / "skew.jsonl"
    skew.write_text(
        """\
{"process":0,"type":"invoke","f":"txn","value":[["r",1,null],["append",2,1]]}
{"process":1,"type":"invoke","f":"txn","value":[["r",2,null],["append",1,1]]}
{"process":0,"type":"ok","f":"txn","value":[["r",1,[]],["append",2,1]]}
{"process":1,"type":"ok","f":"txn","value":[["r",2,[]],["append",1,1]]}
"""
    )
    check = ["check", "--model", "all", "--report", str(folder / "checked.html"), str(skew)]
    assert run_command(check) == 1
    run_command(["check", "--report", str(folder / "elsewhere.html"), str(folder / "minimized")])
    return folder


@pytest.fixture(scope="module", params=soak_except(["folder", "serve"], "serve"))
def site(request: pytest.FixtureRequest, page: Page, folder: Path) -> Iterator[Site]:
    paths = {
        kind: quote(min(folder.glob(pattern)).relative_to(folder).as_posix())
        for kind, pattern in PAGES.items()
    }
    if request.param == "folder":
        yield Site(page, f"{folder.as_uri()}/", paths)
        return
    paths = {kind: f"runs/{path}" for kind, path in paths.items()}
    runs = urlencode([("run", run.path) for run in entries(folder)])
    paths |= {"list": "", "grid": "?view=grid", "compare": f"compare?{runs}"}
    with serving(folder) as address:
        yield Site(page, address, paths)


def resolves(url: str, client: httpx.Client) -> bool:
    if url.startswith("file:"):
        return Path(url2pathname(urlsplit(url).path)).is_file()
    return client.get(url).status_code == 200


def anchor_of(fragment: str) -> str:
    """Return the id that a fragment names before its parameters and its text directive, if any."""
    first = fragment.partition(":~:")[0].partition("&")[0]
    return "" if "=" in first or not first else parse_qsl(first, keep_blank_values=True)[0][0]


def test_every_link_resolves(site: Site) -> None:
    links = {link: kind for kind, url in site.pages.items() for link in site.content(url).links}
    assert [link for link in links if not link.startswith(site.base)] == []
    with httpx.Client(trust_env=False) as client:
        dead = {url for url in {urldefrag(e).url for e in links} if not resolves(url, client)}
    broken = []
    for link, kind in links.items():
        url, fragment = urldefrag(link)
        anchor = anchor_of(fragment)
        if url in dead or (anchor and anchor not in site.content(url).ids):
            broken.append(f"{kind}: {link}")
    assert broken == []
    assert any("/logs/" in link for link in links)
    assert any(anchor_of(urldefrag(link).fragment) for link in links)


def test_every_page_leads_back(site: Site) -> None:
    for kind, parent in {
        "report": "hunt",
        "hunt minimized": "hunt",
        "matrix run": "matrix",
    }.items():
        assert site.pages[parent] in site.content(site.pages[kind]).links, kind
    if "list" in site.pages:
        for kind in site.pages.keys() - {"list"}:
            assert site.pages["list"] in site.content(site.pages[kind]).links, kind
        assert {site.pages["hunt"], site.pages["matrix"]} <= {*site.content(site.base).links}


def test_every_cell_stands_under_its_heading(site: Site) -> None:
    contents = {kind: site.content(url) for kind, url in site.pages.items()}
    assert {kind: each.misfits for kind, each in contents.items() if each.misfits} == {}
    assert [kind for kind, each in contents.items() if not each.tables] == []


def test_pages_of_python_models_say_that_they_were_simulated(folder: Path) -> None:
    (run,) = [each for each in entries(folder) if each.test.startswith("memorydb-set")]
    assert run.servers == f"{run.version} in the simulator"
    for path in (folder / run.path / "report.html", min(folder.glob(PAGES["matrix"]))):
        header = path.read_text().partition("<header")[2].partition("</header>")[0]
        assert "in the simulator" in header
        assert "modelled, not measured" in header
    assert run.version in header, "the matrix names the models too"
