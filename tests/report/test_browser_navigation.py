"""Navigating the report of a failing run, by mouse and by keyboard alone."""

from pathlib import Path

import pytest

from tests.support.browsing import WIDE, Keys, Page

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
    report.emulate_display()
    report.browser.refresh()
    after_reload = report.run(colour)
    report.click(".theme")  # other tests share the browser's storage
    assert (after_reload, report.run(colour)) == (dark, light)
    assert report.value("localStorage.length") == 0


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

    report.click("nav a[href^='#']")
    assert report.value("location.hash")
    report.browser.back()
    assert report.value(COUNT) != full_count, "going back keeps the filter"
    assert report.console_messages() == []


# Everything that the reader has set, as the page shows it.
VIEW = f"""[{RANGE}, {COUNT}, {SELECTED_ROW} ?? "",
  document.querySelector(".table-details:not([hidden]) dl")?.textContent ?? "",
  document.querySelectorAll("circle.axis-mark").length,
  ...[...document.querySelectorAll(".table-filters :is(input, select)")]
    .map(each => each.type === "checkbox" ? each.checked : each.value)].join("|")"""
# Whether an element has the focus or lies within it, and begins on the screen below the menu.
IS_REACHED_JS = """
const target = document.querySelector(arguments[0]);
if (!target || !document.activeElement.contains(target)) return false;
const {top} = target.getBoundingClientRect();
const menu = document.querySelector("nav:has([href='#operations'])").getBoundingClientRect();
const isCovered = top < menu.bottom && top >= menu.top - 1;
return document.activeElement !== document.body && !isCovered && top >= 0 && top < innerHeight - 20;
"""
SELECTED = ".table-grid [aria-selected=true]"


def settled_view(page: Page) -> str:
    """Return the view, once the table is filtered and the address is written."""
    page.until("return !pendingWrite && document.querySelector('.table-grid[aria-busy=false]')")
    page.settle()
    return page.value(VIEW)


def expect_view(page: Page, view: str) -> None:
    page.until(f"return {VIEW} === arguments[0]", view)


def test_reloading_and_the_history_show_the_same_view(report: Page) -> None:
    report.click("[aria-label='zoom in']")
    report.click(".table-check:last-of-type input")
    report.click(".table-text input")
    report.press("read")
    unselected = settled_view(report)
    report.click(".table-body [data-at='3']")
    report.press(Keys.ARROW_UP)
    opened = settled_view(report)
    assert opened.split("|")[:2] == unselected.split("|")[:2], (
        "a click keeps the range and the rows"
    )
    assert "history.jsonl" in opened

    report.click(".walked a[data-op]")
    report.until(IS_REACHED_JS, SELECTED)
    jumped = settled_view(report)
    assert jumped != opened
    report.browser.back()
    expect_view(report, opened)
    assert report.value("document.activeElement.matches('.walked a')")
    report.browser.forward()
    expect_view(report, jumped)

    for view in (jumped, opened):
        report.browser.refresh()
        expect_view(report, view)
        report.until(IS_REACHED_JS, SELECTED)
        report.browser.back()
    assert report.console_messages() == []


@pytest.mark.soak
@pytest.mark.parametrize("width", [WIDE, 360])
def test_every_jump_brings_its_target_into_view_and_focus(report: Page, width: int) -> None:
    report.emulate_display(width=width)
    links = "[...document.querySelectorAll('a[href^=\"#\"]')].map(a => a.getAttribute('href'))"
    targets = set(report.value(links))
    assert {"#violations", "#operations", "#run"} < targets
    for target in sorted(targets):
        report.run(
            "document.querySelector(`a[href='${arguments[0]}']`)"
            ".dispatchEvent(new MouseEvent('click', {bubbles: true, cancelable: true}))",
            target,
        )
        assert report.run(IS_REACHED_JS, target), target

    report.run("document.querySelector('.walked a[data-op]').focus()")
    report.press(Keys.ENTER)
    report.until(IS_REACHED_JS, SELECTED)
    report.run("document.querySelector('.axis-plot').focus()")
    report.press(Keys.ARROW_DOWN, Keys.ENTER)
    report.until(IS_REACHED_JS, SELECTED)
    for fragment, target in [("faults", "#faults"), ("from=0.5&to=1", ".axis-plot")]:
        report.run("location.hash = arguments[0]", fragment)
        report.until(IS_REACHED_JS, target)
