"""Untrusted text is displayed on every page, and never interpreted as markup or script."""

import json
from pathlib import Path
from urllib.parse import quote

import pytest
from hypothesis import Phase, example, given, settings

from harness.cli import run_command
from harness.printing import escape_unprintable
from harness.redis.bench.page import render
from harness.report.overview import write_overview
from harness.report.pooled.table import pool_matrix
from harness.results.listing import entries
from tests.report.conftest import serving
from tests.support import hostile
from tests.support.browsing import Page
from tests.support.exploration import EXPLORING
from tests.support.redis_plugin.bench_results import sample_results as benchmarks
from tests.support.runs.hunts import write_hunt

pytestmark = pytest.mark.real

# Finds injected markup: its elements, and attributes that would run a script.
FIND_INJECTIONS_JS = """
const obeyed = "x-evil, [onerror], [onload], [onmouseover], [onfocus]";
const made = [...document.querySelectorAll(obeyed)].map(each => each.outerHTML.slice(0, 99));
return [...made, ...("evil" in window ? ["a script ran"] : [])];
"""
PAGE_TEXT_JS = (
    "return document.body.textContent + [...document.querySelectorAll('input')].map(i => i.value)"
)


@pytest.fixture(scope="module")
def run(results: Path) -> Path:
    """The folder of a run of the `register` workload."""
    (found,) = results.glob("redis-model-register-*/2*")
    return found


def assert_text_is_escaped(page: Page, address: Path | str, text: str) -> None:
    """Open a page, and check that it displays a text without interpreting it."""
    page.open(address)
    page.expand_details()
    assert page.run(FIND_INJECTIONS_JS) == []
    assert page.console_messages() == []
    assert len(page.requests()) == 1
    shown = "\n".join(map(escape_unprintable, text.split("\n")))
    assert " ".join(shown.split()) in " ".join(page.run(PAGE_TEXT_JS).split())


@given(hostile.texts)
@example("".join(hostile.MARKUP + hostile.CHARACTERS))
@settings(max_examples=3, phases=[Phase.generate if EXPLORING else Phase.explicit])
def test_untrusted_text_is_shown_and_never_executed(
    page: Page, run: Path, tmp_path_factory: pytest.TempPathFactory, text: str
) -> None:
    folder = tmp_path_factory.mktemp("hostile")
    hostile.inject_text(run, folder / "register" / "run01", text)
    assert run_command(["report", str(folder / "register" / "run01")]) == 0
    write_overview(
        folder / "index.html", pool_matrix(entries(folder), folder), title=f"runs {text}"
    )
    bench = benchmarks(machine=text, versions={"redis": text})
    (folder / "bench.html").write_text(render(bench))
    write_hunt(folder / "hunt", headline=text)
    for name in ("register/run01/report.html", "index.html", "bench.html", "hunt/index.html"):
        assert_text_is_escaped(page, folder / name, text)
    with serving(folder) as address:
        assert_text_is_escaped(page, address, text)
        assert_text_is_escaped(page, f"{address}?q={quote(text)}", text)
        assert_text_is_escaped(page, f"{address}runs/register/run01/report.html", text)
        assert_text_is_escaped(
            page, f"{address}compare?run=register/run01&run=register/run01", "register"
        )


def test_file_names_and_contents_are_escaped(page: Page, tmp_path: Path) -> None:
    text = "".join(hostile.MARKUP + hostile.CHARACTERS)
    name = "<x-evil>'\"\u202e\n.jsonl"
    ops = [("invoke", None), ("ok", text)]
    (tmp_path / name).write_text(
        "".join(
            json.dumps({"type": kind, "process": 0, "f": "read", "value": value, "error": text})
            + "\n"
            for kind, value in ops
        )
    )
    lone_surrogate_op = '{:type :%s, :process 0, :f :read, :value "a\\ud800<x-evil>"}\n'
    (tmp_path / "half.edn").write_text(lone_surrogate_op % "invoke" + lone_surrogate_op % "ok")
    report = tmp_path / "report.html"
    files = [str(tmp_path / name), str(tmp_path / "half.edn")]
    assert run_command(["check", "--model", "register", "--report", str(report), *files]) == 1
    assert_text_is_escaped(page, report, name)


def test_a_report_with_a_megabyte_value_and_ten_thousand_clients_is_displayed(
    page: Page, run: Path, tmp_path: Path
) -> None:
    hostile.write_many_clients_run(run, tmp_path / "run", 10_000, "<x-evil>" * 125_000)
    assert run_command(["report", str(tmp_path / "run")]) == 0
    report = tmp_path / "run" / "report.html"
    print(report.stat().st_size)
    assert_text_is_escaped(page, report, "client 9999")
