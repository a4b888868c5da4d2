"""A report's time axis: its rows (lanes), zooming, and the events it sends to other views."""

import random
import re
from itertools import pairwise
from pathlib import Path

import pytest
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By

from harness.account.kept_writes import KeptWriteGap
from harness.checkers.health.availability import Availability
from harness.checkers.health.longest_outage import outage_evidence
from harness.checkers.verdict import Verdict
from harness.history import NEMESIS, History, Op
from harness.history.events import NodeRole, Primaries, RolesSeen, operations
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.data import document
from harness.report.page import render
from harness.report.timeline_lanes import Axis, Lag, Lane, Period, axis
from harness.spec import Spec
from tests.support.browsing import NARROW, WIDE, Keys, Page
from tests.support.exploration import soak

MS, SECOND = 1_000_000, 1_000_000_000
PARTITION_RESULT = {
    "did": {"kind": "one", "primaries": ["n1"], "grudge": {"n1": ["n2"], "n2": ["n1"]}}
}
RECORD_EVENTS_JS = """
window.recordedEvents = [];
for (const name of ["range", "jump"])
  window.addEventListener(name, ({detail}) => window.recordedEvents.push([name, detail]));
"""


def make_write_history(count: int, every: int = 10 * MS) -> History:
    """Return a history of `count` 1 ms writes to n1, starting one `every` ns.

    A partition lasts from 2 s to 4 s, writes fail from 3 s to 4 s, and n2 becomes primary at 4 s.
    """
    history = History()

    def add(*rest, **named) -> None:
        history.append(Op(len(history), *rest, **named))

    for i in range(count):
        began = i * every
        if began == 2 * SECOND:
            add(began, "invoke", NEMESIS, "start-partition", {"number": 0})
            add(began, "info", NEMESIS, "start-partition", PARTITION_RESULT)
        if began == 4 * SECOND:
            add(began, "invoke", NEMESIS, "stop-partition", {"number": 0})
            add(began, "info", NEMESIS, "stop-partition", {"effective": True})
        outcome = "fail" if 3 * SECOND <= began < 4 * SECOND else "ok"
        add(began, "invoke", i % 5, "write", [1, i])
        ended = began + (MS if i < count - 1 else every)
        add(ended, outcome, i % 5, "write", [1, i], node="n1")
    changes = [(0, "s1", "n1"), (4 * SECOND, "s1", "n2")]
    for op in operations(Primaries(changes=changes), None, len(history), count * every):
        history.append(op)
    return history


def make_results(history: History, lost: list[int]) -> Results:
    claims = {
        "loss": Verdict(valid=False, judged=False, why="x", evidence={"lost_writes": lost}),
        "availability": Availability().check(Recorded(history)),
        "coverage": Verdict(valid=True, why="x"),
    }
    return Results(valid=True, why="", expect="valid", claims=claims)


def write_report(
    history: History, folder: Path, lost: list[int], lanes: list[Lane] | None = None
) -> Path:
    record = RunRecord(
        spec=Spec(),
        command="",
        target=TargetInfo(target="redis", version="7"),
        environment=EnvironmentInfo(environment="local"),
        nodes=["n1", "n2"],
    )
    path = folder / "report.html"
    shown = document(
        record, make_results(history, lost), Recorded(history), lambda op: [str(op.value[0])]
    )
    if lanes is not None:
        shown.axis.lanes = lanes
    path.write_text(render(shown, folder))
    return path


def periods_by_lane(time_axis: Axis) -> dict[str, list[tuple[float, float, str]]]:
    return {
        lane.name: [(p.begin / 1e6, p.end / 1e6, p.sentence) for p in lane.periods]
        for lane in time_axis.lanes
    }


def test_lanes_show_losses_outages_faults_and_roles() -> None:
    history = make_write_history(600)
    time_axis = axis(Recorded(history), ["n1", "n2", "n3"], make_results(history, [402, 2]))
    assert periods_by_lane(time_axis) == {
        "lost writes": [(2.001, 2.011, "2 acknowledged writes were lost")],
        "longest outage": [(2.991, 4.001, "the longest outage lasted at least 1.0 s")],
        "writes blocked": [(3.0, 4.001, "writes failed or waited")],
        "partition": [(2.0, 4.0, "n1 was partitioned from n2")],
        "n1": [(0.0, 4.0, "n1 is the primary")],
        "n2": [(4.0, 6.0, "n2 is the primary")],
        "n3": [],
    }
    assert time_axis.lost == [402, 2]
    assert time_axis.end == 6_000_000


def test_an_outage_that_consists_of_lost_writes_is_shown() -> None:
    history = make_write_history(200)  # no write fails
    results = make_results(history, [])
    gap = KeptWriteGap("", SECOND // 2, 2 * SECOND, False, False, lost=150)
    evidence = results.claims["availability"].evidence | outage_evidence(gap, lists_losses=True)
    results.claims["availability"] = Verdict(valid=True, why="", evidence=evidence)
    lanes = periods_by_lane(axis(Recorded(history), [], results))
    assert lanes["longest outage"] == [(0.5, 2.0, "the longest outage lasted 1.5 s")]
    assert lanes.keys() == {"longest outage", "n1"}


def lane_for_roles(*reports: tuple[str | None, str]) -> list[tuple[str, float, float]]:
    """Return the periods that the time axis shows for n1, given its role in each second.

    Each report is (role, replication ID). n1 is the primary until 4 s.
    """
    changes = [
        NodeRole(since=i * SECOND, node="n1", role=role, history=history)
        for i, (role, history) in enumerate(reports)
    ]
    history = make_write_history(800)
    for op in operations(RolesSeen(changes=changes), None, len(history), 8 * SECOND):
        history.append(op)
    time_axis = axis(Recorded(history), [], make_results(history, []))
    (periods,) = (lane.periods for lane in time_axis.lanes if lane.name == "n1")
    return [(each.kind, each.begin / 1e6, each.end / 1e6) for each in periods]


def test_a_live_run_infers_the_primary_from_replies() -> None:
    """The changes of primary are recorded only when a run ends, so a live run lacks them."""
    history = History()
    for i, (at, node, role) in enumerate(
        [
            (0, "n1", "primary"),
            (200, "n1", "primary"),
            (900, "n2", "replica"),
            (1000, "n2", "primary"),
            (2000, "n1", "primary"),
        ]
    ):
        history.append(Op(2 * i, at * MS, "invoke", 0, "read", None))
        history.append(Op(2 * i + 1, (at + 1) * MS, "ok", 0, "read", 1, node=node, role=role))
    coverage = {"coverage": Verdict(valid=True, why="")}
    shown = axis(Recorded(history), [], Results(valid=True, why="", expect="", claims=coverage))
    periods = {lane.name: [(p.begin, p.end) for p in lane.periods] for lane in shown.lanes}
    assert periods == {"n1": [(1000, 201_000), (2_001_000,) * 2], "n2": [(1_001_000,) * 2]}


def test_a_restart_of_the_primary_is_shown() -> None:
    """A promotion or a missing reply is not shown as a restart."""
    shown = lane_for_roles(
        ("primary", "a"), (None, ""), ("primary", "a"), ("primary", "b"), ("replica", "c")
    )
    assert shown == [("primary", 0, 4), ("restart", 3, 3)]


def test_a_stale_primary_is_shown() -> None:
    shown = lane_for_roles(
        ("primary", "a"), *[("primary", "a")] * 4, ("primary", "a"), ("replica", "c")
    )
    assert shown == [("primary", 0, 4), ("claims", 4, 6)]


@pytest.fixture(scope="module")
def run(page: Page, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_report(make_write_history(600), tmp_path_factory.mktemp("axis"), [402, 2])


@pytest.fixture
def report_page(page: Page, run: Path) -> Page:
    """The report of a 6 s run, opened in the browser, once its axis has been drawn."""
    return open_report(page, run)


def open_report(page: Page, run: Path, width: int = 1280) -> Page:
    page.open(run, width=width)
    page.until("return document.querySelector('.axis-range')?.textContent")
    page.run(RECORD_EVENTS_JS)
    return page


def new_events(page: Page, name: str) -> list[dict[str, float]]:
    """Return the details of the DOM events called `name` that fired since the last call."""
    page.settle()
    found = page.run("return window.recordedEvents.splice(0)")
    return [detail for event, detail in found if event == name]


def visible_range_s(page: Page) -> tuple[float, float]:
    """Return the time range that the axis shows, in seconds, from its last `range` event."""
    detail = new_events(page, "range")[-1]
    return round(detail["from"] / 1e6, 2), round(detail["to"] / 1e6, 2)


def offset_of_time(page: Page, time_s: float, row: str) -> tuple[int, int]:
    """Return the pixel offset of a time in a row, relative to the centre of the unzoomed plot."""
    return tuple(
        page.run(
            """
        const plot = document.querySelector(".axis-plot"), [time, row] = arguments;
        plot.scrollIntoView({block: "center"});
        const canvas = plot.querySelector("canvas");
        const name = [...plot.querySelectorAll(".axis-name")].find(n => n.textContent === row);
        const x = canvas.offsetLeft + canvas.offsetWidth * time / 6;
        return [Math.round(x - plot.offsetWidth / 2),
                Math.round(name.getAttribute("y") - 4 - plot.offsetHeight / 2)];
    """,
            time_s,
            row,
        )
    )


def axis_status_text(page: Page) -> str:
    return page.run("return document.querySelector('.axis-said').textContent")


def plot_element(page: Page):
    return page.browser.find_element(By.CLASS_NAME, "axis-plot")


def test_the_plots_are_shaded_during_a_fault(report_page: Page) -> None:
    shade, bar = report_page.run("""
        return [".axis-shade", ".axis-fault"]
          .map(name => document.querySelector(`.axis-plot ${name}`).getBBox())
          .map(({x, width}) => [x, width]);
    """)
    assert shade == pytest.approx(bar, abs=0.1)


def test_dragging_selects_times(report_page: Page) -> None:
    (x, y), (until, _) = (
        offset_of_time(report_page, 1.5, "partition"),
        offset_of_time(report_page, 4.5, "partition"),
    )
    mouse = ActionChains(report_page.browser)
    mouse.move_to_element_with_offset(plot_element(report_page), x, y).click_and_hold()
    mouse.move_by_offset(until - x, 5).release().perform()
    assert visible_range_s(report_page) == pytest.approx((1.5, 4.5), abs=0.02)
    assert report_page.run("return document.querySelector('.axis-range').textContent") == (
        "1.50 s to 4.50 s"
    )


def test_the_wheel_zooms_with_ctrl_only(report_page: Page) -> None:
    report_page.run("""
        const plot = document.querySelector(".axis-plot"), canvas = plot.querySelector("canvas");
        const {left, width, top} = canvas.getBoundingClientRect();
        window.turned = [false, true].map(ctrlKey => plot.dispatchEvent(new WheelEvent("wheel",
          {ctrlKey, deltaY: -200, clientX: left + width / 3, clientY: top, cancelable: true})));
    """)
    assert report_page.run("return window.turned") == [True, False], (
        "only a plain wheel event scrolls"
    )
    begin, end = visible_range_s(report_page)
    assert end - begin == pytest.approx(6 / 2.718, abs=0.02)
    assert (2 - begin) / (end - begin) == pytest.approx(1 / 3, abs=0.01)


def test_keys_and_buttons_zoom(report_page: Page) -> None:
    report_page.run("document.querySelector('.axis-plot').focus()")
    report_page.press("+", "+")
    assert visible_range_s(report_page) == (2.25, 3.75)
    report_page.press(Keys.ARROW_RIGHT)
    assert visible_range_s(report_page) == (2.4, 3.9)
    assert axis_status_text(report_page).endswith("n1 was partitioned from n2; n1 is the primary")
    report_page.press("-")
    assert visible_range_s(report_page) == (1.65, 4.65)
    report_page.press(Keys.HOME)
    assert visible_range_s(report_page) == (0, 6)
    for name, expected in (("zoom in", (1.575, 4.575)), ("zoom out", (0, 6)), ("show all", (0, 6))):
        report_page.browser.find_element(By.CSS_SELECTOR, f"[aria-label='{name}']").click()
        assert visible_range_s(report_page) == pytest.approx(expected, abs=0.01), name


def test_hovering_describes_the_item_under_the_pointer(report_page: Page) -> None:
    def hover(time_s: float, row: str) -> str:
        x, y = offset_of_time(report_page, time_s, row)
        ActionChains(report_page.browser).move_to_element_with_offset(
            plot_element(report_page), x, y
        ).perform()
        return axis_status_text(report_page)

    assert hover(3.0, "partition") == "2.000 s to 4.000 s: n1 was partitioned from n2"
    assert hover(5.0, "n2").endswith("n2 is the primary")
    assert hover(2.0, "lost writes") == "2.001 s to 2.011 s: 2 acknowledged writes were lost"


def test_an_operation_is_reached_by_keys_and_a_click(report_page: Page) -> None:
    report_page.run("document.querySelector('.axis-plot').focus()")
    report_page.press("+", Keys.ARROW_DOWN, Keys.ARROW_DOWN)
    assert (
        axis_status_text(report_page)
        == "3.011 s: write 301, key 1, client 1, failed at n1 after 1 ms"
    )
    report_page.press(Keys.ARROW_UP, Keys.ENTER)
    index = new_events(report_page, "jump")[-1]["index"]
    assert index == 2 * 300 + 2
    y = report_page.run("return document.querySelector('circle.axis-mark').getAttribute('cy')")
    x, _ = offset_of_time(report_page, 3.0, "latency")
    height = plot_element(report_page).size["height"]
    mouse = ActionChains(report_page.browser)
    mouse.move_to_element_with_offset(
        plot_element(report_page), x, round(float(y) - height / 2)
    ).click()
    mouse.perform()
    assert abs(new_events(report_page, "jump")[-1]["index"] - index) <= 10


def test_a_jump_event_centres_the_axis_and_marks_the_time(report_page: Page) -> None:
    for detail, moment in (({"index": 300}, 1.501), ({"time": 4_200_000}, 4.2)):
        report_page.run("dispatchEvent(new CustomEvent('jump', {detail: arguments[0]}))", detail)
        begin, end = visible_range_s(report_page)
        assert (begin + end) / 2 == pytest.approx(moment, abs=0.01)
        assert end - begin < 1
        assert report_page.run("return document.querySelectorAll('line.axis-mark').length") == 1


def test_series_are_switched_off_by_their_legend(report_page: Page) -> None:
    def count_drawn_pixels() -> int:
        report_page.settle()
        return report_page.run("""
            const canvas = document.querySelector(".axis-plot canvas");
            const {data} = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
            return data.filter((value, i) => i % 4 === 3 && value).length;
        """)

    pixel_counts = [count_drawn_pixels()]
    for name in ("succeeded", "failed"):
        button = report_page.browser.find_element(By.XPATH, f"//button[normalize-space()='{name}']")
        button.click()
        assert button.get_dom_attribute("aria-pressed") == "false"
        pixel_counts.append(count_drawn_pixels())
    assert pixel_counts[0] > pixel_counts[1] > pixel_counts[2] == 0


RANGE = "document.querySelector('.axis-range')?.textContent"
COUNT = "document.querySelector('.table-count')?.textContent"
HIDDEN = "[...document.querySelectorAll('[aria-pressed=false]')].map(each => each.textContent)"


def test_the_url_restores_zoom_series_and_filters(report_page: Page, run: Path) -> None:
    whole = report_page.value(RANGE)
    report_page.click(".axis-series-1")
    report_page.click("[aria-label='zoom in']")
    report_page.until("return location.hash.includes('from=')")
    report_page.click(".table-filters input")
    report_page.press("3")
    report_page.click(".table-check:last-of-type input")
    report_page.until(f"return {COUNT} === '60 of 600 rows'")
    report_page.click("nav a[href='#faults']")
    report_page.until("return location.hash.startsWith('#faults&')")
    fragment = "#faults&hide=failed&from=1.5&to=4.5&client=3&follow=1"
    assert report_page.value("location.hash") == fragment, "a link to a section keeps the view"

    report_page.open("about:blank")
    report_page.open(run.as_uri() + fragment)
    report_page.until(f"return {RANGE} === '1.50 s to 4.50 s' && {COUNT} === '60 of 600 rows'")
    assert report_page.value(HIDDEN) == ["failed"]
    report_page.until("return scrollY > 0")

    report_page.run("location.hash = 'client=4'")
    report_page.until(f"return {RANGE} === arguments[0] && {COUNT} === '120 of 600 rows'", whole)
    assert report_page.value(HIDDEN) == []


@pytest.mark.parametrize(
    "fragment",
    [
        soak("%"),
        "from=x&to=2&hide=%ff",
        soak("from=3&to=1&type=none"),
        "from=9&to=Infinity&outcome=1&follow=x",
    ],
)
def test_a_bad_fragment_is_ignored(page: Page, run: Path, fragment: str) -> None:
    page.open("about:blank")
    page.open(f"{run.as_uri()}#{fragment}")
    page.until(f"return {RANGE} === '0.00 s to 6.00 s' && {COUNT} === '600 rows'")
    assert page.console_messages() == []


def test_a_narrow_screen_shows_all_rows(page: Page, run: Path) -> None:
    names = "return [...document.querySelectorAll('.axis-name')].map(each => each.textContent)"
    open_report(page, run)
    wide = page.run(names)
    open_report(page, run, NARROW)
    assert page.run(names) == wide
    assert {"latency", "lost writes", "partition", "n1", "n2"} <= set(wide)


ZOOM_20_FRAMES_JS = """
const plot = document.querySelector(".axis-plot"), [done] = arguments;
const next = frame => {
  if (frame === 20) return done();
  plot.dispatchEvent(new KeyboardEvent("keydown", {key: frame < 10 ? "+" : "-"}));
  requestAnimationFrame(() => setTimeout(next, 0, frame + 1));
};
next(0);
"""


@pytest.mark.soak
def test_zooming_100000_operations_creates_few_elements(page: Page, tmp_path: Path) -> None:
    """An element for each operation would make every frame slow."""
    open_report(page, write_report(make_write_history(100_000, MS // 10), tmp_path, [402, 2]))
    page.browser.execute_async_script(ZOOM_20_FRAMES_JS)
    shown = new_events(page, "range")
    assert len(shown) == 20
    assert shown[9]["to"] - shown[9]["from"] == pytest.approx(10e6 / 1024, rel=0.01)
    assert 0 < page.run("return document.querySelectorAll('.axis-plot *').length") < 1000


def test_a_static_chart_is_shown_in_print_and_without_scripts(page: Page, run: Path) -> None:
    def visible() -> list[str]:
        return page.run("""
            return [...document.querySelectorAll(".axis-view, .axis-still")]
              .filter(each => each.checkVisibility()).map(each => each.className);
        """)

    open_report(page, run)
    assert visible() == ["axis-view"]
    page.emulate_display(media="print")
    assert visible() == ["axis-still"]
    page.emulate_display()
    with page.without_scripts():
        page.browser.get(run.as_uri())
        picture = page.browser.find_element(By.CSS_SELECTOR, ".axis-still svg")
        assert picture.size["height"] > 200
    assert {"succeeded", "failed", "partition", "n2"} <= set(static_chart_labels(run))


def static_chart_labels(run: Path) -> list[str]:
    svg = run.read_text().partition('<svg class="still"')[2].partition("</svg>")[0]
    return re.findall(r"<text[^>]*>([^<]*)<", svg)


def random_lane(rng: random.Random, name: str) -> Lane:
    """Return a time axis row for a 6 s run, with overlapping periods and a replica's lag."""
    periods = []
    for begin in sorted(rng.randrange(5_000_000) for _ in range(rng.randint(1, 4))):
        end = begin + rng.choice([10_000, 200_000, 1_000_000])
        labels = ["reports primary", "n1"]
        periods.append(Period(begin=begin, end=end, kind="fault", sentence="", labels=labels))
    peak = rng.randrange(5_000_000)
    lag = Lag(unit="bytes", times=[peak, peak + 50_000], behind=[1000, 0])
    return Lane(name=name, periods=periods, lag=lag)


def test_the_longest_period_of_a_lane_has_a_label(page: Page, tmp_path: Path) -> None:
    """The longest period is too narrow for a label, and another period follows it closely."""
    periods = [
        Period(begin=begin, end=end, kind="outage", sentence="", labels=[label])
        for begin, end, label in [(10**6, 1_200_000, "the longest"), (1_210_000, 1_300_000, "next")]
    ]
    lanes = [Lane(name="outages", periods=periods)]
    path = write_report(make_write_history(600), tmp_path, [], lanes)
    labels = "[...document.querySelectorAll('.axis-label')].map(each => each.textContent)"
    for width in (WIDE, NARROW):
        assert "the longest" in open_report(page, path, width).value(labels)


def test_labels_of_a_lane_never_overlap(page: Page, tmp_path: Path) -> None:
    rng = random.Random(1)
    open_report(
        page,
        write_report(
            make_write_history(600), tmp_path, [], [random_lane(rng, f"n{i}") for i in range(60)]
        ),
    )
    boxes = page.run("""
        return [...document.querySelectorAll(".axis-plot text")]
          .filter(each => /primary$|behind$|^n1$/.test(each.textContent))
          .map(each => [each.getAttribute("y"), each.getBBox().x, each.getBBox().width]);
    """)
    assert len(boxes) > 100
    for (y, x, width), (next_y, next_x, _) in pairwise(sorted(boxes)):
        assert y != next_y or x + width <= next_x
