"""Draws a dependency cycle: what each transaction read and wrote, and why it precedes the next."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from markupsafe import Markup

from harness.checkers.witness import Edge
from harness.printing import escape_unprintable
from harness.report.drawings.bars import Operation
from harness.report.drawings.picture import (
    BAR_PADDING_PX,
    LINE_HEIGHT_PX,
    NARROW_PAGE_PX,
    WIDE_PAGE_PX,
    Drawing,
    DrawingStyle,
    TextLine,
    draw_text,
    responsive,
    text_lines,
    wrap_operation,
)
from harness.report.drawings.text_metrics import escape, shortened, width

MAX_NODES: Final = 8
MAX_LABEL_PX: Final = 190
MAX_COMMAND_PX: Final = 340  # replaces MAX_LABEL_PX in a ring of at most two columns
ROW_GAP_PX: Final = 46  # leaves space for an arrow's label
ARROWHEAD_HALF_WIDTH_PX: Final = 5
NAMES: Final = {"realtime": "real time"}


class Box(NamedTuple):
    """The rectangle of a transaction."""

    x: float
    y: float
    wide: float
    tall: float

    @property
    def middle(self) -> tuple[float, float]:
        return self.x + self.wide / 2, self.y + self.tall / 2

    def border(self, to: tuple[float, float]) -> tuple[float, float]:
        """Return where the line from the centre to an outside point crosses the border."""
        (x, y), (dx, dy) = self.middle, (to[0] - self.middle[0], to[1] - self.middle[1])
        share = min(self.wide / 2 / abs(dx) if dx else 2, self.tall / 2 / abs(dy) if dy else 2)
        return x + dx * share, y + dy * share


def edge_label(edge: Edge) -> str:
    """Return the name of an edge: `rw x`, `real time`."""
    return label_on_key(NAMES.get(edge.kind, edge.kind), edge.key)


def label_on_key(kind: str, key: object) -> str:
    return kind if key is None else f"{kind} {escape_unprintable(str(key))}"


def draw(edges: Sequence[Edge], operations: Sequence[Operation], style: DrawingStyle) -> Markup:
    """Draw a cycle twice: as a ring for wide pages and as a column for narrow pages.

    The result is empty if the cycle is large, or its edges do not name their operations.
    """
    wide = ring(edges, operations, style)
    if wide is None:
        return Markup()
    column = _draw_column(*_transactions_and_edge_labels(edges, operations), style)
    return responsive(wide if wide.needed <= WIDE_PAGE_PX else None, column)


def _transactions_and_edge_labels(
    edges: Sequence[Edge], operations: Sequence[Operation]
) -> tuple[list[Operation], list[str]]:
    """Return the transactions of a cycle and the label of each one's outgoing edge.

    There are no transactions if the edges do not name their operations.
    """
    by_index = {o.index: o for o in operations}
    nodes = [by_index[edge.operations[0]] for edge in edges if edge.operations]
    return nodes, [shortened(edge_label(edge), 110) for edge in edges]


def ring(
    edges: Sequence[Edge], operations: Sequence[Operation], style: DrawingStyle
) -> Drawing | None:
    """Draw a cycle as a ring: two transactions in one row, or more in two rows, clockwise.

    Return None for a large cycle, or if the edges do not name their operations.
    """
    nodes, names = _transactions_and_edge_labels(edges, operations)
    if not 2 <= len(nodes) == len(edges) <= MAX_NODES:
        return None
    max_px = MAX_COMMAND_PX if len(nodes) <= 4 and nodes[0].meaning else MAX_LABEL_PX
    wide = max(line.width for o in nodes for line in box_lines(o, max_px)) + 2 * BAR_PADDING_PX
    tall = max(len(box_lines(o, max_px)) for o in nodes) * LINE_HEIGHT_PX + 8
    gap = max(map(width, names)) + 40
    top_row_count = len(nodes) if len(nodes) == 2 else -(-len(nodes) // 2)
    boxes = []
    for i in range(len(nodes)):
        column, row = (i, 0) if i < top_row_count else (2 * top_row_count - 1 - i, 1)
        if len(nodes) == 3 and row:
            column = 0.5  # type: ignore[assignment]
        boxes.append(Box(column * (wide + gap) + 1, row * (tall + ROW_GAP_PX) + 1, wide, tall))
    parts = []
    for i, name in enumerate(names):
        one, other = boxes[i], boxes[(i + 1) % len(boxes)]
        (x, y), (to_x, to_y) = one.border(other.middle), other.border(one.middle)
        if len(nodes) == 2:  # offset the two opposite arrows
            y = to_y = y + (-tall / 5 if i == 0 else tall / 5)
        parts.append(_draw_arrow(i, [(x, y), (to_x, to_y)], name))
    parts += [draw_transaction(o, box, max_px, style) for o, box in zip(nodes, boxes, strict=True)]
    high = max(box.y + box.tall for box in boxes) + 2
    needed = int(max(box.x + box.wide for box in boxes)) + 2
    return Drawing(needed, int(high), _wrap_in_svg("across", parts, needed, high))


def _draw_column(nodes: Sequence[Operation], names: Sequence[str], style: DrawingStyle) -> Markup:
    wide, y, boxes = NARROW_PAGE_PX - 30, 1.0, []
    for o in nodes:
        tall = len(box_lines(o, wide - 2 * BAR_PADDING_PX)) * LINE_HEIGHT_PX + 8
        boxes.append(Box(1, y, wide, tall))
        y += tall + ROW_GAP_PX
    parts = []
    for i, name in enumerate(names[:-1]):
        one, other = boxes[i], boxes[i + 1]
        parts.append(
            _draw_arrow(i, [(50, one.y + one.tall), (50, other.y)], name, label_right=True)
        )
    right, first, last = wide + 1, boxes[0].middle[1], boxes[-1].middle[1]
    points = [(right, last), (right + 18, last), (right + 18, first), (right, first)]
    parts.append(
        _draw_arrow(
            len(names) - 1, points, names[-1], at=(right + 12, boxes[-1].y - ROW_GAP_PX / 2)
        )
    )
    parts += [
        draw_transaction(o, box, wide - 2 * BAR_PADDING_PX, style)
        for o, box in zip(nodes, boxes, strict=True)
    ]
    return _wrap_in_svg("down", parts, NARROW_PAGE_PX, y - ROW_GAP_PX + 2)


def _wrap_in_svg(name: str, parts: Sequence[str], wide: float, high: float) -> Markup:
    return Markup(
        f'<svg class="{name} cycle" width="{wide:.0f}" height="{high:.0f}" role="group" '
        f'aria-label="A cycle of transactions">{"".join(parts)}</svg>'
    )


def box_lines(o: Operation, max_px: float) -> list[TextLine]:
    """Return the lines in a transaction's box: its name, and then its reads and writes."""
    who = f"{o.name if o.is_numbered else o.lane} {o.at}".rstrip()
    heading = text_lines(", ".join(filter(None, [who, o.ending])), max_px, "note")
    return [*heading, *(line for text in o.lines for line in text_lines(text, max_px, "did"))]


def draw_transaction(o: Operation, box: Box, max_px: float, style: DrawingStyle) -> str:
    x, y = round(box.x + BAR_PADDING_PX, 1), round(box.y + LINE_HEIGHT_PX + 1, 1)
    text = draw_text(box_lines(o, max_px), x, y, style.values)
    rect = (
        f'<rect x="{box.x:.1f}" y="{box.y:.1f}" width="{box.wide:.1f}" height="{box.tall:.1f}" '
        'rx="4"/>'
    )
    return wrap_operation(o, rect + text, style)


def _draw_arrow(
    number: int,
    points: Sequence[tuple[float, float]],
    name: str,
    *,
    label_right: bool = False,
    at: tuple[float, float] | None = None,
) -> str:
    """Draw a labelled arrow through `points`. By default the label is on the last segment.

    Args:
        number: The edge's position in the cycle.
        name: The label.
        label_right: Whether to put the label to the right of the arrow.
        at: The point at which the label ends.
    """
    (from_x, from_y), (x, y) = points[-2:]
    length = ((x - from_x) ** 2 + (y - from_y) ** 2) ** 0.5 or 1
    dx, dy = (x - from_x) / length, (y - from_y) / length
    back_x, back_y = x - 2 * ARROWHEAD_HALF_WIDTH_PX * dx, y - 2 * ARROWHEAD_HALF_WIDTH_PX * dy
    tip = (
        f"M{x:.1f} {y:.1f} L{back_x - ARROWHEAD_HALF_WIDTH_PX * dy:.1f} "
        f"{back_y + ARROWHEAD_HALF_WIDTH_PX * dx:.1f} "
        f"L{back_x + ARROWHEAD_HALF_WIDTH_PX * dy:.1f} "
        f"{back_y - ARROWHEAD_HALF_WIDTH_PX * dx:.1f} z"
    )
    line = " L".join(f"{px:.1f} {py:.1f}" for px, py in points)
    text_x, text_y, anchor = (from_x + x) / 2, (from_y + y) / 2 + 4, "middle"
    if label_right:
        text_x, anchor = x + 8, "start"
    if at is not None:
        (text_x, text_y), anchor = at, "end"
    elif dy == 0:  # on the outside of the ring, where no opposite arrow can cross it
        text_y += -10 if dx > 0 else 8
    return (
        f'<g class="edge" data-edge="{number}"><path class="way" d="M{line}"/>'
        f'<path class="tip" d="{tip}"/><text x="{text_x:.1f}" y="{text_y:.1f}" '
        f'text-anchor="{anchor}">{escape(name)}</text></g>'
    )
