"""Draws the dependencies among transactions that are more than one small cycle.

An edge of a cycle may be inferred from further edges, and a read of a repeated value has several
possible writers. The text cites all of these, so the drawing has them too. The transactions form a
column in the order of their invocations, and each arrow runs along a lane to its right.
"""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

import msgspec
from markupsafe import Markup

from harness.checkers.witness import Edge, UnexplainedRead
from harness.report.drawings import cycle
from harness.report.drawings.bars import Operation
from harness.report.drawings.picture import BAR_PADDING_PX, LINE_HEIGHT_PX, DrawingStyle
from harness.report.drawings.text_metrics import escape, shortened, width

MAX_ARROWS: Final = 60  # more arrows cannot be followed by eye
MAX_LABEL_PX: Final = 170  # of a line in a box
MAX_NAME_PX: Final = 130  # of an arrow's label
PORT_GAP_PX: Final = 19  # between the ends of two arrows at one box; it has room for a label
LANE_GAP_PX: Final = 8
BOX_GAP_PX: Final = 14

Role = Literal["cycle", "premise", "supposed"]


class Arrow(msgspec.Struct, frozen=True, kw_only=True):
    """A dependency between two transactions, which are given by their invocation indices.

    Attributes:
        role: `cycle`, `premise` if an edge of the cycle was inferred from it, or `supposed` if it
            exists only in a case that the explanation refutes.
        steps: The numbers of the steps that cite it; see `Step.edge`.
    """

    before: int
    after: int
    label: str
    role: Role
    steps: tuple[int, ...]


def arrows_of(edges: Sequence[Edge], reads: Sequence[UnexplainedRead]) -> list[Arrow]:
    """Return the arrows of a counterexample, or none if a ring shows all of its edges."""
    if not reads and len(edges) <= cycle.MAX_NODES and not any(edge.because for edge in edges):
        return []
    merged: dict[tuple[int, int, str], Arrow] = {}
    for arrow in (*_cycle_arrows(edges), *_writer_arrows(reads)):
        identity = arrow.before, arrow.after, arrow.label
        first = merged.setdefault(identity, arrow)
        steps = tuple(sorted({*first.steps, *arrow.steps}))
        merged[identity] = msgspec.structs.replace(first, steps=steps)
    return list(merged.values())


def _cycle_arrows(edges: Sequence[Edge]) -> Iterator[Arrow]:
    def arrow(edge: Edge, role: Role, step: int) -> Arrow:
        (before, after), label = edge.operations, cycle.edge_label(edge)
        return Arrow(before=before, after=after, label=label, role=role, steps=(step,))

    named = [(step, edge) for step, edge in enumerate(edges) if edge.operations]
    yield from (arrow(edge, "cycle", step) for step, edge in named)
    for step, edge in named:
        yield from (arrow(each, "premise", step) for each in edge.premises())
        if (reader := edge.reader) is not None:
            label, writer = cycle.label_on_key("rw", edge.key), edge.operations[0]
            yield Arrow(before=reader, after=writer, label=label, role="supposed", steps=(step,))


def _writer_arrows(reads: Sequence[UnexplainedRead]) -> Iterator[Arrow]:
    cases = [case for read in reads for case in read.cases()]
    for step, (read, writer) in enumerate(cases):
        if writer.operation is not None:
            yield Arrow(
                before=writer.operation,
                after=read.operation,
                label=cycle.label_on_key("wr", read.key),
                role="supposed",
                steps=(step,),
            )


def draw(arrows: Sequence[Arrow], operations: Sequence[Operation], style: DrawingStyle) -> Markup:
    """Draw all operations as boxes, and the arrows between them. Too many arrows give nothing."""
    nodes = sorted(operations, key=lambda o: o.index)
    known = {o.index for o in nodes}  # the initial state has no box
    arrows = [each for each in arrows if {each.before, each.after} <= known]
    if not 0 < len(arrows) <= MAX_ARROWS:
        return Markup()
    lanes = _assign_lanes(arrows)
    lines = {o.index: cycle.box_lines(o, MAX_LABEL_PX) for o in nodes}
    wide = max(line.width for each in lines.values() for line in each) + 2 * BAR_PADDING_PX
    boxes, y = [], 1.0
    ports: dict[tuple[int, Arrow], float] = {}
    for o in nodes:
        own = _arrows_at(o.index, lanes)
        tall = max(len(lines[o.index]) * LINE_HEIGHT_PX, len(own) * PORT_GAP_PX) + 8
        ports |= {(o.index, each): y + PORT_GAP_PX * (i + 1) - 2 for i, each in enumerate(own)}
        boxes.append(cycle.draw_transaction(o, cycle.Box(1, y, wide, tall), MAX_LABEL_PX, style))
        y += tall + BOX_GAP_PX
    left = wide + 1
    first_lane = left + min(MAX_NAME_PX, max(width(each.label) for each in arrows)) + 20
    drawn = [
        _draw_arrow(
            each,
            left,
            first_lane + LANE_GAP_PX * lane,
            ports[each.before, each],
            ports[each.after, each],
        )
        for each, lane in lanes.items()
    ]
    right, bottom = first_lane + LANE_GAP_PX * max(lanes.values()) + 2, y - BOX_GAP_PX + 2
    return Markup(
        f'<div class="picture"><svg class="graph" width="{right:.0f}" height="{bottom:.0f}" '
        f'viewBox="0 0 {right:.0f} {bottom:.0f}" role="group" '
        f'aria-label="Dependencies between transactions">{"".join([*drawn, *boxes])}</svg></div>'
    )


def _assign_lanes(arrows: Sequence[Arrow]) -> dict[Arrow, int]:
    """Give each arrow the innermost lane that is free along its length, short arrows first."""
    lanes: dict[Arrow, int] = {}
    for arrow in sorted(arrows, key=lambda each: abs(each.after - each.before)):
        top, bottom = sorted((arrow.before, arrow.after))
        taken = {
            lane
            for other, lane in lanes.items()
            if min(other.before, other.after) <= bottom and top <= max(other.before, other.after)
        }
        lanes[arrow] = next(lane for lane in range(len(arrows)) if lane not in taken)
    return lanes


def _arrows_at(index: int, lanes: dict[Arrow, int]) -> list[Arrow]:
    """Return the arrows that touch a box, from top to bottom, so that they do not cross there."""
    upwards = [each for each in lanes if index == max(each.before, each.after)]
    downwards = [each for each in lanes if index == min(each.before, each.after)]
    return [
        *sorted(upwards, key=lanes.__getitem__),
        *sorted(downwards, key=lanes.__getitem__, reverse=True),
    ]


def _draw_arrow(arrow: Arrow, left: float, lane: float, start: float, end: float) -> str:
    """Draw an arrow that leaves the boxes at the height `start`, and returns at `end`."""
    return (
        f'<g class="edge {arrow.role}" data-edge="{" ".join(map(str, arrow.steps))}">'
        f'<path class="way" d="M{left:.1f} {start:.1f} H{lane:.1f} V{end:.1f} H{left + 6:.1f}"/>'
        f'<path class="tip" d="M{left:.1f} {end:.1f} l9 -4 v8 z"/>'
        f'<text x="{left + 12:.1f}" y="{start - 4:.1f}">'
        f"{escape(shortened(arrow.label, MAX_NAME_PX))}</text></g>"
    )
