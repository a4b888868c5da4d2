"""Navigating the report of a failing run, by mouse and by keyboard alone."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.browsing import Keys, Page

pytestmark = pytest.mark.real

# Finds the focusable elements in page order, and the focused element with its focus style.
TRACK_FOCUS_JS = """
const wanted = 'a[href], button, input, select, summary, [tabindex="0"]';
window.controls = [...document.querySelectorAll(wanted)].filter(
  each => each.checkVisibility() && each.tabIndex >= 0 && !each.disabled);
window.focused = [];
document.addEventListener("focusin", ({target}) => {
  const {outlineStyle, outlineWidth} = getComputedStyle(target);
  const seen = outlineStyle !== "none" && parseFloat(outlineWidth) >= 1;
  window.focused.push([controls.indexOf(target), seen, target.outerHTML.slice(0, 150)]);
});
return controls.length;
"""
FIND_UNLABELLED_CONTROLS_JS = """
return controls.filter(each => !(each.textContent.trim() || each.ariaLabel || each.labels?.length))
  .map(each => each.outerHTML.slice(0, 150));
"""
COUNT = "document.querySelector('.table-count')?.innerText"
SELECTED_ROW = "document.querySelector('.table-grid [aria-selected=true]')?.innerText"
RANGE = "document.querySelector('.axis-range')?.innerText"
STATUS = "document.querySelector('.walk [role=status]').innerText"


@pytest.fixture
def report(page: Page, results: Path) -> Page:
    """The report of a failing run, once its table and its time axis have been rendered."""
    (path,) = results.glob("redis-model-register-*/2*/report.html")
    page.open(path)
    page.until(f"return {COUNT} && {RANGE}")
    return page


def test_every_control_gets_a_visible_focus_in_order(report: Page) -> None:
    count = report.run(TRACK_FOCUS_JS)
    report.press(Keys.TAB * count)
    focused = report.run("return focused")
    assert [position for position, _, _ in focused] == list(range(count)), focused
    assert [html for _, has_outline, html in focused if not has_outline] == []
    assert report.run(FIND_UNLABELLED_CONTROLS_JS) == []


def test_the_theme_is_toggled_by_keyboard_and_persists(report: Page) -> None:
    colour = "return getComputedStyle(document.body).backgroundColor"
    light = report.run(colour)
    report.press(Keys.TAB, Keys.ENTER)
    dark = report.run(colour)
    assert dark != light
    report.emulate_display(dark=True)
    assert report.run(colour) == dark, "the reader's choice overrides the system theme"


@pytest.mark.parametrize("clipboard_api", [True, False])
def test_a_command_is_copied_from_a_file_url(report: Page, clipboard_api: bool) -> None:
    if not clipboard_api:
        report.run("Object.defineProperty(navigator, 'clipboard', {value: undefined})")
    # The two cases copy different texts, so a stale clipboard cannot pass the test.
    item = f".head-next li:nth-child({2 + clipboard_api})"
    report.click(f"{item} button")
    report.until(f"return document.querySelector('{item} button').textContent === 'Copied'")
    report.click(".table-text input")
    report.browser.switch_to.active_element.send_keys(Keys.CONTROL, "v")
    pasted = report.value("document.activeElement.value")
    assert pasted.startswith("harness ")
    assert pasted == report.value(f"document.querySelector('{item} pre').textContent")


def test_the_reader_can_navigate_from_a_violation_to_its_operations_and_back(report: Page) -> None:
    full_range, full_count = report.value(RANGE), report.value(COUNT)

    report.click(".walk button:last-of-type")
    steps = report.value("document.querySelector('.walked').children.length")
    report.press(Keys.ARROW_RIGHT * steps)
    assert report.value(STATUS).startswith(f"{steps} of {steps}: ")

    report.click(".walked .now a[data-op]")
    assert report.wait_for_change(SELECTED_ROW, "").split("\n")[3] in ("read", "cas"), (
        "it must observe a value"
    )
    zoomed_range = report.wait_for_change(RANGE, full_range)

    report.click(".table-check:last-of-type input")
    filtered_count = report.wait_for_change(COUNT, full_count)
    report.click("[aria-label='zoom in']")
    report.wait_for_change(RANGE, zoomed_range)
    report.wait_for_change(COUNT, filtered_count)
    report.click("[aria-label='show all']")
    report.until(f"return {COUNT} === arguments[0]", full_count)

    report.click(".table-text input")
    report.press("19")
    report.wait_for_change(COUNT, full_count)
    report.press(Keys.TAB * 3, Keys.HOME, Keys.ENTER)
    assert "19" in report.wait_for_change(SELECTED_ROW, "")
    report.wait_for_change(RANGE, full_range)

    report.click("nav a")
    assert report.value("location.hash")
    report.browser.back()
    assert report.value(COUNT) != full_count, "going back keeps the filter"
    assert report.console_messages() == []
