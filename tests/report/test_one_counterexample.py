"""A counterexample's pictures, caption and steps agree with each other and with the terminal."""

import html
import json
import re
from pathlib import Path

import pytest

from harness import pipeline
from harness.cli import run_command
from harness.history.results import Results
from harness.report.data import document
from harness.report.drawings.text_metrics import width, wrapped
from harness.report.page import render
from harness.results import Run
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.outputs.store import ARCHIVE
from tests.support.browsing import Page
from tests.support.runs.archives import archived_run_names, unpack_archive

# Both writers are refuted at once.
TWO_WRITERS = [[["w", "x", 1], ["w", "y", 1]]] * 2 + [[["r", "x", 1], ["r", "y", None]]]
# Each writer of x fits until the read of y is assigned too.
NESTED_CASES = [
    *[[["w", "x", 1], ["w", "y", 2]]] * 2,
    *[[["w", "x", 2], ["w", "y", 1]]] * 2,
    [["r", "x", 1], ["r", "y", 1]],
]
GALERA = "PolySI-PVLDB2023-Artifacts/artifact/PolySIHistories/violations/galera/galera.txt"
PUBLIC = [
    ("IsoVista/history/bugs/dgraph_si.txt", "snapshot-isolation"),
    ("IsoVista/history/bugs/yugabyte_tcc.txt", "causal"),
    ("AWDIT/histories/tests/causal/long-fork.txt", "serializable"),
    ("AWDIT/histories/tests/none/hb-cycle.txt", "all"),
    ("elle-cli/histories/elle/paper-example.json", "all"),
    ("elle-cli/histories/elle/paper-example.json", "serializable"),
    ("elle-cli/histories/knossos/cas-register/bad/bad-analysis.edn", "all"),
    (GALERA, "snapshot-isolation"),
]


def text_of(markup: str) -> str:
    markup = re.sub("<title>.*?</title>", "", markup, flags=re.DOTALL).replace("</text>", " ")
    return " ".join(html.unescape(re.sub("<[^>]*>", "", markup)).split())


def first_counterexample(page: str) -> tuple[str, str, list[str]]:
    """Return the markup of the pictures, the text of the caption, and that of each step."""
    card = page.partition('<div class="explained"')[2].partition("</section>")[0]
    card = card.partition('<details class="alike">')[0]
    pictures = "".join(re.findall("<svg.*?</svg>", card, re.DOTALL))
    caption = re.findall('<p class="caption">(.*?)(?:<span class="violated">|</p>)', card)[0]
    lists = "".join(re.findall('<ol class="steps walked.*?</ol>', card, re.DOTALL))
    return pictures, text_of(caption), [*map(text_of, re.findall("<li.*?</li>", lists, re.DOTALL))]


def assert_pictures_have_what_the_text_cites(pictures: str, text: str) -> None:
    drawn = text_of(pictures)
    for key in re.findall(r"\bkey (\w?\d[\d/]*)", text):
        in_command = f"k{key}" if key[0].isdigit() else key
        assert re.search(rf"(read|write|append) {key}:|\b({in_command}|key {key})\b", drawn), key
    for cited in re.findall(r"\b(?:ww|wr|rw) [\w/]+|\bevent \d+", text):
        assert re.search(rf"\b{cited}\b", drawn), cited
    assert not re.search(r"\w…|…\w", drawn), "a word was cut"


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("stories")
    unpack_archive(ARCHIVE, folder)
    return folder


@pytest.mark.parametrize("name", sorted(set(archived_run_names(ARCHIVE)) - {"valid"}))
def test_the_steps_of_a_run_are_those_of_the_terminal(runs: Path, name: str) -> None:
    checked = pipeline.judge(Run(runs / name))
    report = document(checked.record, checked.results, checked.recorded)
    pictures, caption, steps = first_counterexample(render(report, runs / name))
    assert_pictures_have_what_the_text_cites(pictures, " ".join([caption, *steps]))
    story = steps[: len(report.explained[0].explained[0].steps)]  # a cycle's edges follow it
    # The page also names the client of an operation, and may add the model's state.
    shown = [re.sub(r"client \d+ (?:\(event \d+\) )?at (.*?):", r"\1", each) for each in story]
    printed = terminal_steps(checked.results, report.summary.check)
    assert len(shown) == len(printed) > 0
    for on_page, line in zip(shown, printed, strict=True):
        assert on_page == line or on_page.startswith(f"{line}; ")


def terminal_steps(results: Results, check: str) -> list[str]:
    """Return the timed lines of a transcript, without the reason that `shrink` appends."""
    told = results.claims[check]
    lines = [" ".join(line.split()) for line in told.transcript]
    return [line for line in lines if line[0].isdigit() and not line.endswith(told.why)]


def report_of(history: Path, model: str, folder: Path) -> Path:
    report = folder / "report.html"
    assert run_command(["check", str(history), "--model", model, "--report", str(report)]) == 1
    return report


def write_transactions(folder: Path, transactions: list) -> Path:
    events = (
        {"type": kind, "f": "txn", "process": process, "value": steps}
        for process, steps in enumerate(transactions)
        for kind in ("invoke", "ok")
    )
    (folder / "a.jsonl").write_text("".join(f"{json.dumps(each)}\n" for each in events))
    return folder / "a.jsonl"


def assert_is_complete(page: str) -> None:
    pictures, caption, steps = first_counterexample(page)
    assert caption
    assert steps
    assert 'class="op stuck"' in pictures
    assert_pictures_have_what_the_text_cites(pictures, " ".join([caption, *steps]))
    boxes = re.findall(r'<a class="op \w+" data-op="(\d+)"[^>]* href="#([^"]+)"', pictures)
    rows = re.findall(r'<tr id="([^"]+)"><td[^>]*><b>event (\d+)', page)
    assert {(target, event) for event, target in boxes} == set(rows) != set()


@pytest.mark.skipif(not SHARED_HISTORIES.exists(), reason=NO_PUBLIC_HISTORIES)
@pytest.mark.parametrize(("path", "model"), PUBLIC)
def test_the_report_of_a_public_history_is_complete(tmp_path: Path, path: str, model: str) -> None:
    assert_is_complete(report_of(SHARED_HISTORIES / path, model, tmp_path).read_text())


@pytest.mark.parametrize("model", ["serializable", "all"])
@pytest.mark.parametrize(("transactions", "writers"), [(TWO_WRITERS, 2), (NESTED_CASES, 4)])
def test_each_possible_writer_has_an_arrow_and_a_step(
    tmp_path: Path, transactions: list, writers: int, model: str
) -> None:
    page = report_of(write_transactions(tmp_path, transactions), model, tmp_path).read_text()
    assert_is_complete(page)
    if model == "serializable":  # real time refutes the writers sooner
        pictures, _, steps = first_counterexample(page)
        assert pictures.count('class="edge supposed"') == writers
        for writer in range(writers):
            assert any(f"saw client {writer} (event {2 * writer}):" in each for each in steps)


@pytest.mark.real
def test_a_box_leads_to_its_transaction(page: Page, tmp_path: Path) -> None:
    page.open(
        report_of(write_transactions(tmp_path, TWO_WRITERS), "serializable", tmp_path), width=360
    )
    page.click("[aria-label='next step']")
    page.click("[aria-label='next step']")
    assert page.value("document.querySelectorAll('.graph .edge.now').length") == 1
    page.click(".graph [data-op='2']")
    assert page.value("document.activeElement.cells[0].textContent") == "event 2"
    assert page.value("document.activeElement.getBoundingClientRect().bottom <= innerHeight")
    assert page.value("document.documentElement.scrollWidth <= innerWidth")
    assert page.console_messages() == []


@pytest.mark.parametrize("max_px", [130, 190, 260])
def test_a_long_label_keeps_all_its_words(max_px: int) -> None:
    label = "MULTI … EXEC → executed (1 command not shown)"
    lines = wrapped(label, max_px)
    assert " ".join(text for text, _ in lines) == label
    assert all(indent + width(text) <= max_px for text, indent in lines)
