"""Every kind of page in a browser: accessibility, screen sizes, printing and offline use."""

from pathlib import Path

import pytest

from tests.support.browsing import NARROW, WIDE, Page
from tests.support.exploration import soak_except

pytestmark = pytest.mark.real

PAGES = {
    "report": "redis-model-register-*/2*/report.html",
    "transactions": "redis-model-rw-register-*/2*/report.html",
    "valid": "redis-model-set-*/2*/report.html",
    "check": "check.html",
    "matrix": "index.html",
    "bench": "bench.html",
    "hunt": "hunt/index.html",
}
SERVED = ("runs", "compare")
# The other reports share their templates with "report", and all pages share their styles.
IN_CI = ("report", "matrix", "hunt", "runs")
WIDTHS = (NARROW, 800, WIDE, 2500)
MIN_FONT_SIZE_PX = 11.0
FIND_SMALL_TEXT_JS = """
const small = new Set();
const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (texts.nextNode()) {
  const of = texts.currentNode.parentElement;
  if (!texts.currentNode.data.trim() || !of.checkVisibility() || of.closest("script, style, title"))
    continue;
  const scale = of instanceof SVGGraphicsElement ? of.getScreenCTM().a : 1;
  const size = parseFloat(getComputedStyle(of).fontSize) * scale;
  if (size < arguments[0]) small.add(`${size}px: ${texts.currentNode.data}`);
}
return [...small];
"""
FIND_OVERFLOW_JS = """
const root = document.documentElement, wide = root.clientWidth;
const beyond = each => each.getBoundingClientRect().right > wide + 1;
return root.scrollWidth <= wide ? [] : [...document.body.querySelectorAll("*")].filter(beyond)
  .slice(-3).map(each => each.outerHTML.slice(0, 200));
"""
PRINT_LAYOUT_JS = """
const shown = selector => [...document.querySelectorAll(selector)].filter(e => e.checkVisibility());
const cut = shown(".card, .card > div").filter(each => each.scrollWidth > each.clientWidth + 1);
const {color, backgroundColor} = getComputedStyle(document.body);
return {controls: shown("button, input, select").length, tables: shown("table").length,
  headline: shown("h1").length, pictures: shown("svg").length, color, backgroundColor,
  cut: cut.map(each => each.outerHTML.slice(0, 100))};
"""


@pytest.fixture(scope="module", params=soak_except([*PAGES, *SERVED], *IN_CI))
def shown(request: pytest.FixtureRequest, page: Page, results: Path, served: str) -> str:
    """Open each kind of page in turn, and return the name of that kind."""
    name: str = request.param
    if name in PAGES:
        (path,) = results.glob(PAGES[name])
        page.open(path)
        return name
    runs = [str(path.parent.relative_to(results)) for path in results.glob("*/2*/test.json")]
    page.open(served if name == "runs" else f"{served}compare?run=" + "&run=".join(runs))
    return name


def test_a_page_makes_no_requests_and_logs_nothing(page: Page, shown: str) -> None:
    assert page.console_messages() == []
    assert len(page.requests()) == 1, "only the page itself is requested"


def test_a_page_is_accessible(page: Page, shown: str) -> None:
    page.expand_details()
    found = page.accessibility_violations()
    page.emulate_display(width=NARROW, dark=True)
    found += page.accessibility_violations()
    assert not found, "\n".join(map(str, found))


def test_a_page_fits_every_screen(page: Page, shown: str) -> None:
    page.expand_details()
    for width in WIDTHS:
        page.emulate_display(width=width)
        assert page.run(FIND_OVERFLOW_JS) == [], width
        assert page.run(FIND_SMALL_TEXT_JS, MIN_FONT_SIZE_PX) == [], width


def test_a_page_can_be_printed(page: Page, shown: str) -> None:
    page.emulate_display(width=718, dark=True, media="print")
    on_paper = page.run(PRINT_LAYOUT_JS)
    assert on_paper["controls"] == 0
    assert on_paper["headline"]
    assert on_paper["tables"]
    assert on_paper["cut"] == []
    assert len(page.send_devtools_command("Page.printToPDF")["data"]) > 10_000


@pytest.mark.soak
def test_a_page_has_the_same_content_without_scripts(page: Page, shown: str) -> None:
    summary_js = (
        "return [document.querySelector('h1').innerText, document.querySelectorAll('svg').length]"
    )
    page.emulate_display()
    headline, pictures = page.run(summary_js)
    with page.without_scripts():
        page.browser.refresh()
        assert not page.run("return document.querySelector('.theme')"), "scripts must be off"
        static_headline, static_pictures = page.run(summary_js)
    assert static_headline == headline
    assert bool(static_pictures) == bool(pictures)
