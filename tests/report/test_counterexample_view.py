"""The step-by-step view of counterexamples and linearization orders, in a browser."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from markupsafe import Markup
from selenium.webdriver import Chrome, Keys
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

from harness.checkers.budget import MAX_DETAILED_FINDINGS
from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.cli import run_command
from harness.history import History, Op
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.data import document
from harness.report.drawings import picture
from harness.report.drawings.bars import Operation
from harness.report.drawings.fault_markers import Mark
from harness.report.page import render
from harness.report.template import rendered
from tests.support.exploration import soak
from tests.support.runs.samples import RECORD

pytestmark = pytest.mark.real

HISTORY = """
{:process 0 :type :invoke :f :write :value 1}
{:process 0 :type :ok     :f :write :value 1}
{:process 0 :type :invoke :f :write :value 2}
{:process 0 :type :ok     :f :write :value 2}
{:process 1 :type :invoke :f :read  :value nil}
{:process 1 :type :ok     :f :read  :value 1}
"""


@pytest.fixture
def page(browser: Chrome, tmp_path: Path) -> Iterator[Any]:
    """Return a function that checks `HISTORY` against a model and opens the report."""

    def open_report(model: str) -> Chrome:
        (tmp_path / "a.edn").write_text(HISTORY)
        run_command(
            [
                "check",
                str(tmp_path / "a.edn"),
                "--model",
                model,
                "--report",
                str(tmp_path / "a.html"),
            ]
        )
        browser.get(f"file://{tmp_path}/a.html")
        return browser

    browser.set_window_size(1280, 900)
    yield open_report
    browser.set_window_size(1280, 900)


def operations_with_class(browser: Chrome, name: str) -> list[str]:
    """Return the operations in the visible drawing that have a CSS class."""
    return browser.execute_script(
        "return [...document.querySelectorAll(`.picture .op.${arguments[0]}`)]"
        ".filter((e) => e.getBoundingClientRect().width).map((e) => e.dataset.op)",
        name,
    )


def test_the_arrow_keys_go_through_the_steps(page: Any) -> None:
    browser = page("register")
    status = browser.find_element(By.CSS_SELECTOR, ".walk [role=status]")
    browser.find_element(By.CSS_SELECTOR, "[aria-label='next step']").send_keys(Keys.ENTER)
    assert status.text == "1 of 3: event 0 client 0: write 1; the state is 1"
    assert (operations_with_class(browser, "now"), operations_with_class(browser, "later")) == (
        ["0"],
        ["2", "4"],
    )
    ActionChains(browser).send_keys(Keys.ARROW_RIGHT * 3).perform()
    assert status.text == "3 of 3: event 4 client 1: read 1; expected 2, got 1"
    assert (operations_with_class(browser, "now"), operations_with_class(browser, "later")) == (
        ["4"],
        [],
    )
    current = browser.find_elements(By.CSS_SELECTOR, "[aria-current=step]")
    assert [each.text.partition(";")[0] for each in current] == ["event 4 client 1: read 1"]
    ActionChains(browser).send_keys(Keys.ARROW_LEFT).perform()
    assert status.text.startswith("2 of 3")
    ActionChains(browser).send_keys(Keys.ESCAPE).perform()
    assert operations_with_class(browser, "now") == []


def test_a_value_highlights_its_writer_and_readers(page: Any) -> None:
    browser = page("register")
    browser.find_element(By.CSS_SELECTOR, ".steps [tabindex]").send_keys("")
    assert operations_with_class(browser, "lit") == ["0", "4"]
    bar = browser.find_element(By.CSS_SELECTOR, ".across [data-op='2']")
    ActionChains(browser).move_to_element(bar).perform()
    assert operations_with_class(browser, "lit") == ["2"]


def test_the_report_of_a_valid_history_shows_an_order_that_explains_it(page: Any) -> None:
    browser = page("sequential")
    steps = [each.text for each in browser.find_elements(By.CSS_SELECTOR, ".walked > li")]
    assert steps == [
        "event 0 client 0: write 1; the state is 1",
        "event 4 client 1: read 1; the state is 1",
        "event 2 client 0: write 2; the state is 2",
    ]


def test_all_violations_of_a_kind_are_listed(browser: Chrome, tmp_path: Path) -> None:
    """Violations beyond `MAX_DETAILED_FINDINGS` are also listed, each linked to its operation."""
    count = MAX_DETAILED_FINDINGS + 5
    history = History(
        op
        for i in range(count)
        for op in (
            Op(2 * i, 2 * i * 10**6, "invoke", 0, "add", ["k", i]),
            Op(2 * i + 1, (2 * i + 1) * 10**6, "ok", 0, "add", ["k", i], node="n1"),
        )
    )
    recorded = Recorded(history)
    findings = Findings(recorded)
    for pair in recorded.pairs:
        findings.add("adds are lost", f"{pair.value[1]} is lost", [(pair, "add")], [pair])
    results = Results(
        valid=False,
        why="lost",
        expect="valid",
        claims={"set": findings.verdict({}), "coverage": Verdict(valid=True, why="")},
    )
    html = render(document(RECORD, results, recorded), tmp_path)
    (tmp_path / "a.html").write_text(html)
    browser.get(f"file://{tmp_path}/a.html")
    assert f"{count - 1} more of this type" in browser.find_element(By.ID, "violations").text
    browser.find_element(By.CSS_SELECTOR, ".alike > summary").click()
    WebDriverWait(browser, 10).until(lambda _: browser.find_elements(By.CSS_SELECTOR, ".others li"))
    listed = browser.find_elements(By.CSS_SELECTOR, ".others li")
    expected = [
        f"{i / 500:.3f} s client 0 at n1: add {i}" for i in range(MAX_DETAILED_FINDINGS, count)
    ]
    assert [each.text for each in listed] == expected
    browser.execute_script(
        "window.jumps = []; window.addEventListener('jump', (e) => jumps.push(e.detail.index))"
    )
    listed[1].find_element(By.TAG_NAME, "a").click()
    browser.back()  # undo the navigation of the link
    browser.execute_script("document.querySelector('.across').scrollIntoView({block: 'center'})")
    browser.find_element(By.CSS_SELECTOR, ".across a[data-op]").click()
    assert browser.execute_script("return window.jumps") == [2 * MAX_DETAILED_FINDINGS + 2, 0]


texts = st.text(st.characters(codec="utf-8", exclude_categories=["Cs"]), min_size=1, max_size=60)
# Also generate texts that consist only of characters whose rendered widths are known.
texts |= st.text("mwMW08 :eE", min_size=1, max_size=60)


@st.composite
def witnesses(draw: st.DrawFn) -> tuple[list[Operation], list[Mark]]:
    """Generate operations for several sequential clients."""
    count = draw(st.integers(1, 9))
    busy: dict[int, tuple[int, int]] = {}
    found, position = [], 0
    for call in range(count):
        process = draw(st.integers(0, 3))
        position += 1
        busy[call] = (process, position)
        # Operations in flight complete in any order, but each client has at most one.
        ending = [i for i, (by, _) in busy.items() if by == process and i != call]
        ending += [i for i in busy if i not in ending and i != call and draw(st.booleans())]
        for i in ending:
            by, began = busy.pop(i)
            open_ = draw(st.integers(0, 9)) == 0
            position += 1
            found.append(generate_operation(draw, began, None if open_ else position, by))
        if ending:  # a client's next call begins after its previous call has ended
            position += 1
            busy[call] = (process, position)
    found += [generate_operation(draw, began, None, by) for by, began in busy.values()]
    times = st.integers(0, position * 1000)
    mark = st.builds(Mark, label=texts, time=times, until=st.none() | times)
    marks = draw(st.lists(mark, max_size=3))
    return sorted(found, key=lambda o: o.index), sorted(marks, key=lambda m: m.time)


def generate_operation(draw: st.DrawFn, began: int, ended: int | None, process: int) -> Operation:
    """Generate an operation with random labels between the given history positions."""
    lines = draw(st.lists(texts, min_size=1, max_size=4))
    return Operation(
        index=began,
        end=ended,
        call=began * 1000,
        ret=None if ended is None else ended * 1000,
        process=str(process),
        kind="write",
        lines=lines,
        at=draw(st.sampled_from(["", "at n1"])),
        ending="",
        whole="",
    )


OVERLAPS = """
for (const place of document.querySelectorAll(".picture")) {
  const least = place.className.match(/from-(\\d+)/);
  place.style.width = `${arguments[0] ? 330 : 100 * (least?.[1] ?? 4)}px`;
}
const apart = (a, b) => a.right <= b.left + 1 || b.right <= a.left + 1 || a.bottom <= b.top + 4
  || b.bottom <= a.top + 4;
const found = [];
for (const svg of document.querySelectorAll(".picture > svg")) {
  const edge = svg.getBoundingClientRect();
  const boxes = [...svg.querySelectorAll("text")].map((e) => [e, e.getBoundingClientRect()])
    .filter(([, box]) => box.width && box.height);
  for (const [i, [e, a]] of boxes.entries()) {
    for (const [f, b] of boxes.slice(i + 1))
      if (!apart(a, b)) found.push([e.textContent, f.textContent]);
    if (a.right > edge.right + 1 || a.left < edge.left - 1) found.push([e.textContent, "edge"]);
    const bar = e.closest(".across .op")?.querySelector("rect").getBoundingClientRect();
    if (bar && a.right > bar.right) found.push([e.textContent, "end of its bar"]);
  }
}
return [found, document.querySelectorAll(".picture").length];
"""


@pytest.mark.parametrize("narrow", [soak(False), True])
def test_labels_fit(browser: Chrome, tmp_path: Path, narrow: bool) -> None:
    """Random labels must not overlap or overflow, even in a diagram of the minimum width.

    Their bounding boxes are measured in the browser.
    """
    drawings = []

    @seed(1)
    @settings(
        max_examples=60,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(witnesses())
    def draw(its: tuple[list[Operation], list[Mark]]) -> None:
        look = picture.style_of(*its, timed=True)
        drawings.append(picture.draw(*its, look))

    draw()
    template = tmp_path / "a.html.j2"
    template.write_text('{% extends "base.html.j2" %}{% block main %}{{ svg }}{% endblock %}')
    (tmp_path / "a.html").write_text(rendered(template, svg=Markup().join(drawings)))
    browser.get(f"file://{tmp_path}/a.html")
    found, count = browser.execute_script(OVERLAPS, narrow)
    assert count == len(drawings) >= 60
    assert found == []
