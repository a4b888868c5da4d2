"""Every drawing shades a fault for as long as it lasted."""

import random
import re
from xml.etree import ElementTree

import pytest

from harness.report import event_tables
from harness.report.downtime import down_intervals
from harness.report.drawings import charts, picture
from harness.report.drawings.bars import operation
from harness.report.drawings.fault_markers import FaultMarks
from harness.report.timeline import timeline
from harness.report.timeline_lanes import _fault_lanes
from tests.support.fault_histories import END_MS, MS, ScriptedFault, with_faults


def extents(svg: ElementTree.Element, kind: str) -> list[tuple[float, float]]:
    """Return where the rectangles of one class begin and end on a drawing's time axis."""
    names = ("x", "width") if svg.get("class") == "across" else ("y", "height")
    boxes = svg.iterfind(f".//g[@class='{kind}']/rect")
    sizes = ([float(box.attrib[name].rstrip("%")) for name in names] for box in boxes)
    return [(start, start + length) for start, length in sizes]


@pytest.mark.parametrize("seed", range(40))
def test_a_band_covers_exactly_the_operations_during_its_fault(seed: int) -> None:
    rng, writes = random.Random(seed), [205, 405, 605, 805]
    starts, ends = rng.sample(range(10, 600, 10), 2), rng.sample(range(610, 990, 10), 2)
    script = [
        ScriptedFault(rng.choice(["kill", "pause", "restart"]), began, rng.choice([end, end, None]))
        for began, end in zip(sorted(starts), ends, strict=True)
    ]
    recorded = with_faults(*script, writes=writes)
    shown = [operation(pair) for pair in recorded.pairs[:-1]]
    marks = FaultMarks(recorded).between(shown)
    drawn = picture.draw(shown, marks, picture.style_of(shown, marks, timed=True))
    across, down = ElementTree.fromstring(drawn)
    for svg in (across, down):
        for fault, (begin, end) in zip(script, extents(svg, "mark"), strict=True):
            until = fault.began if fault.name == "restart" else fault.healing or END_MS
            covered = [begin <= a and b <= end for a, b in extents(svg, "op write")]
            assert covered == [fault.began < at < until for at in writes]


@pytest.mark.parametrize(
    ("fault", "end_ms"),
    [
        (ScriptedFault("kill", 100, 698), 700),
        (ScriptedFault("meteor", 100, 698), 700),
        (ScriptedFault("kill", 100), END_MS),
        (ScriptedFault("restart", 100, 698), 102),
        (ScriptedFault("rewrite", 100, 200, effect={"lingers_ms": 398}), 500),
        (ScriptedFault("rewrite", 100, 200, effect={"lingers_ms": 5000}), END_MS),
    ],
)
def test_all_timelines_show_the_same_duration(fault: ScriptedFault, end_ms: int) -> None:
    recorded = with_faults(fault)
    lanes = _fault_lanes(recorded)
    assert [(p.begin, p.end) for p in lanes[0].periods] == [(100_000, end_ms * 1000)]
    assert event_tables.faults(recorded)[0].end_s == end_ms / 1000
    (piece,) = timeline(recorded, None).lines[0].pieces
    assert piece.left + piece.width == pytest.approx(end_ms / 10, abs=0.5)
    chart = charts.static_chart({"width_s": 1, "buckets": 1, "latency": {}, "rate": {}}, lanes)
    (edges,) = re.findall(r'"axis-shade" d="M([\d.]+) 0H([\d.]+)', chart)
    px_per_ms = (charts.WIDTH - charts.LEFT - charts.RIGHT) / END_MS
    shaded = [(float(x) - charts.LEFT) / px_per_ms for x in edges]
    assert shaded == pytest.approx([100, end_ms], abs=1)


def test_downtime_joins_nested_faults_and_omits_a_kill_that_missed() -> None:
    missed = ScriptedFault("kill", 10, 20, "n2", effective=False)
    recorded = with_faults(missed, ScriptedFault("kill", 30, 98), ScriptedFault("power", 40, 50))
    assert down_intervals(recorded) == {"n1": [(30 * MS, 100 * MS)]}
