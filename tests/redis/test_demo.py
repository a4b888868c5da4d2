"""The `demo` command, with its scripted scenarios run on simulated servers."""

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest
from selenium.webdriver import Chrome

from harness import pipeline
from harness.cli import run_command
from harness.errors import EnvironmentFailed, UsageError
from harness.redis import demo
from harness.redis.demo import DEMO_RUNS, DemoRun, drawing, scenarios
from harness.redis.demo.outcome import DemoOutcome, execute_demo_run, panels_of
from harness.redis.demo.page import write_page
from harness.redis.demo.script import ScriptRecorder
from harness.redis.demo.transcript import Command, Transcript
from harness.results import plan_run
from tests.support.browsing import NARROW, Page
from tests.support.runs.demo import simulated_spec

PICTURE = Path(__file__).parents[2] / "docs/images/demo.svg"
FAULTS = {
    "demo-redis": {"partition": 1, "kill": 1, "failover": 1},
    "demo-memorydb": {"partition-log": 1},
    "demo-replicas": {"partition-log": 1},
}
SUMMARY = """\
A failover during a write
  Redis             not linearizable  B read 2, and then the failover lost it.
  MemoryDB          linearizable      B's read blocked, so B never saw the 2.
A replica falls behind
  MemoryDB primary  linearizable      Reads saw every acknowledged write.
  MemoryDB replica  converged         One read was stale, the next was current.
page    results/demo.html
"""
# JavaScript that lists the SVG labels that are invisible or overflow their box or panel.
FIND_MISPLACED_LABELS = """[...document.querySelectorAll("svg.demo text")].filter(text => {
  const own = text.getBoundingClientRect();
  const box = text.parentElement.querySelector("rect").getBoundingClientRect();
  return !own.width || own.left < box.left || own.right > box.right;
}).map(text => text.textContent)"""


@pytest.fixture(scope="module")
def outcomes(tmp_path_factory: pytest.TempPathFactory) -> list[DemoOutcome]:
    """The outcomes of all of the demo's runs, on simulated servers."""
    results = tmp_path_factory.mktemp("demo")
    return [
        execute_demo_run(side, simulated_spec(side), plan_run(results, side.name))
        for side in DEMO_RUNS
    ]


@pytest.fixture
def results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A results directory for `demo.run`, which then simulates its servers."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(DemoRun, "spec", simulated_spec)
    monkeypatch.setattr(demo, "find_server", Path)
    return Path("results")


def read_main_element(page: Path) -> str:
    return page.read_text().partition("<main>")[2].partition("</main>")[0].replace("&#39;", "'")


@pytest.mark.system
def test_each_script_has_its_expected_replies_and_verdict(outcomes: list[DemoOutcome]) -> None:
    assert [panel.conclusion for panel in panels_of(outcomes) if not panel.as_expected] == []
    for outcome in outcomes:
        assert outcome.results is not None
        faults = outcome.results.claims["coverage"].evidence["faults"]
        assert {name: counts["effective"] for name, counts in faults.items()} == FAULTS[
            outcome.side.name
        ]
        assert outcome.results.warnings == []
        assert pipeline.judge(outcome.run).results.valid is outcome.results.valid


@pytest.mark.system
def test_the_read_is_lost_on_redis_and_blocked_on_memorydb(outcomes: list[DemoOutcome]) -> None:
    redis, memorydb = panels_of(outcomes)[:2]
    commands = redis.outcome.transcript.commands
    wrong = [(each.text, each.reply) for each in commands if redis.contradicts(each)]
    assert wrong == [("GET A", "2"), ("GET A", "1")]
    assert [each.text for each in commands if each.blocked] == ["WAIT 1 500"]
    commands = memorydb.outcome.transcript.commands
    assert [each.text for each in commands if each.blocked] == ["SET A 2", "GET A"]


@pytest.mark.system
def test_the_checkers_find_the_replica_stale_and_converged(outcomes: list[DemoOutcome]) -> None:
    results, transcript = outcomes[2].results, outcomes[2].transcript
    assert results is not None
    replica = next(each.node for each in transcript.commands if each.client == "C")
    places = {place["where"]: place for place in results.claims["sessions"].evidence["ladder"]}
    assert "linearizable" in places["primary"]["held"]
    assert "linearizable" in places[replica]["broke"]
    assert results.claims["staleness"].evidence[replica]["versions"]["max"] == 1
    assert results.claims["converged"].valid is True


@pytest.mark.system
def test_readme_picture_is_up_to_date(outcomes: list[DemoOutcome]) -> None:
    """The picture comes from real servers, so this also compares the simulation with them."""
    svg = drawing.standalone_svg(panels_of(outcomes[:2]))
    assert svg == PICTURE.read_text(encoding="utf-8"), "run: python docs/scripts/demo_picture.py"
    assert ElementTree.fromstring(svg).get("width") == "830"


@pytest.mark.system
def test_the_demo_ends_with_a_summary_and_links_its_reports(
    results: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert demo.run(results, None) == 0
    out = capsys.readouterr().out
    assert out.endswith(SUMMARY)
    assert max(map(len, out.splitlines())) <= 80
    reports = {Path(path) for path in re.findall(r"^report  (.*)", out, re.M)}
    page = read_main_element(results / "demo.html")
    assert {results / link for link in re.findall(r'href="(.*?)"', page)} == reports
    assert [report.exists() for report in reports] == [True] * 3
    assert "how MemoryDB prevents it" in page
    assert page.count("<svg") == 4


@pytest.mark.system
def test_an_unexpected_outcome_is_shown_as_it_happened(
    results: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scenarios, "ISOLATE_PRIMARY", {})
    assert demo.run(results, None) == 1  # without the partition, the write is replicated
    page = read_main_element(results / "demo.html")
    assert "The demo had an unexpected outcome." in page
    for shown in (page, capsys.readouterr().out):
        assert "Unexpected outcome." in shown
        assert "not linearizable" not in shown
        assert "the failover lost it" not in shown
        assert "the 2 is lost" not in shown


@pytest.mark.system
def test_without_redis_the_other_runs_are_still_shown(
    results: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def find_server(kind: str) -> Path:
        raise UsageError("no redis-server found")

    monkeypatch.setattr(demo, "find_server", find_server)
    with pytest.raises(UsageError, match="no redis-server found"):
        demo.run(results, None)
    page = read_main_element(results / "demo.html")
    assert "The demo is incomplete" in page
    assert "no redis-server found" in page
    for shown in (page, capsys.readouterr().out):
        assert "no verdict" in shown
        assert "B never saw the 2" in shown
        assert "the failover lost it" not in shown


@pytest.mark.system
def test_a_script_that_fails_keeps_its_transcript(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def get(self: ScriptRecorder, client: object) -> None:
        raise OSError("broken")

    monkeypatch.setattr(ScriptRecorder, "get", get)
    outcome = execute_demo_run(
        DEMO_RUNS[0], simulated_spec(DEMO_RUNS[0]), plan_run(tmp_path, "demo")
    )
    assert isinstance(outcome.error, EnvironmentFailed)
    assert outcome.transcript.replies("A") == ["OK", "2", "OK", "no reply"]
    assert "no reply" in drawing.standalone_svg(outcome.panels)


@pytest.mark.system
def test_replies_are_html_escaped_on_the_page(outcomes: list[DemoOutcome], tmp_path: Path) -> None:
    command = Command(
        client="B",
        node="n1",
        text="GET A",
        operation=0,
        sent=0,
        sent_ns=0,
        ended=1,
        reply="<i>&</i>" * 20,
    )
    first = outcomes[0]
    odd = DemoOutcome(first.side, first.run, Transcript([command]), "<i>", first.results)
    write_page(tmp_path / "demo.html", [odd, *outcomes[1:]])
    assert "<i>" not in read_main_element(tmp_path / "demo.html")


@pytest.mark.real
def test_the_page_is_legible_in_a_browser(
    outcomes: list[DemoOutcome], tmp_path: Path, browser: Chrome, request: pytest.FixtureRequest
) -> None:
    page = Page(browser)
    request.addfinalizer(page.reset_browser)
    write_page(tmp_path / "demo.html", outcomes)
    page.open(tmp_path / "demo.html", width=NARROW, dark=True)
    page.expand_details()
    assert page.value(FIND_MISPLACED_LABELS) == []
    assert page.value("document.documentElement.scrollWidth") <= NARROW
    assert page.console_messages() == []
    assert page.accessibility_violations() == []


def test_the_help_says_that_the_scenario_is_the_same(capsys: pytest.CaptureFixture[str]) -> None:
    """Redis and MemoryDB fail over in different ways, so only the demo's scenario is the same."""
    assert run_command(["demo", "--help"]) == 0
    assert "the same scenario" in capsys.readouterr().out
