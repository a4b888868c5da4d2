"""Draws a counterexample: a lane per process, and a bar from each call to its return.

The distance between two events is set by the labels that must fit between them, so time is not to
scale; the axis shows the timestamps. Long labels are wrapped. Positions are
percentages of the width, so a drawing fills its container without scaling any text. If the
container is too narrow for the labels, the page shows a second drawing in which time runs
downwards.
"""

import math
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec
from markupsafe import Markup

from harness.printing import escape_unprintable
from harness.report.drawings.bars import Operation, ValueHighlighter
from harness.report.drawings.fault_markers import Mark
from harness.report.drawings.text_metrics import escape, shortened, width, wrapped
from harness.wording.details import timestamp_decimals

# The padding is inside a bar, and the gap is between bars.
LINE_HEIGHT_PX, BAR_PADDING_PX, BAR_GAP_PX = (16, 7, 12)
MIN_EVENT_GAP_PX: Final = 16
# Maximum label widths, tried in order until the drawing fits.
LABEL_WIDTHS_PX: Final = (400, 260, 190, 130)
WIDE_PAGE_PX, NARROW_PAGE_PX = 1000, 330  # px available to a drawing on wide and on narrow pages
MIN_WIDTH_PX: Final = 560  # minimum width of a horizontal drawing
COLUMN_WIDTH_PX: Final = 14  # width of one column of bars in the vertical drawing
RULE_GAP_PX: Final = 5  # between the lines that distinguish overlapping faults


class DrawingStyle(msgspec.Struct, frozen=True, kw_only=True):
    """The settings shared by the drawings of one counterexample.

    Attributes:
        timed: Whether to show timestamps rather than history indices.
        digits: The decimal places of a timestamp in seconds.
        values: Gives each read or written value an id, so that equal values are highlighted
            together.
        link: An operation's URL, with `{}` for its index; empty for no links.
    """

    timed: bool
    digits: int
    values: ValueHighlighter
    link: str = ""

    def moment(self, time: int, position: int) -> str:
        """Format a point on the time axis: its timestamp, or its history index if untimed."""
        return f"{time / 1e9:.{self.digits}f} s" if self.timed else f"event {position}"

    def extent(self, mark: Mark) -> str:
        """Format the first and last moment of a fault; empty without timestamps."""
        if not self.timed:
            return ""
        begin = self.moment(mark.time, 0)
        if mark.until is None and mark.is_unhealed:
            return f"from {begin}"
        end = self.moment(mark.until or mark.end or mark.time, 0)
        return begin if begin == end else f"{begin} to {end}"

    def period(self, mark: Mark, *, brief: bool = False) -> str:
        """Format when a fault began and ended; empty without timestamps.

        Args:
            brief: Omit the end of the injection if the fault outlasted it.
        """
        if not self.timed:
            return ""
        begin, end = (self.moment(time, 0) for time in (mark.time, mark.end or mark.time))
        is_point = begin == end or (brief and mark.outlasts_injection)
        onset = begin if is_point else f"onset {begin} to {end}"
        if mark.until is not None:
            return f"{onset}, until {self.moment(mark.until, 0)}"
        return f"{onset}, not healed" if mark.is_unhealed else onset


def draw(operations: Sequence[Operation], marks: Sequence[Mark], style: DrawingStyle) -> Markup:
    """Return the horizontal and the vertical drawing, with `marks` for faults and promotions."""
    return responsive(
        draw_horizontal(operations, marks, style), draw_vertical(operations, marks, style)
    )


def responsive(wide: Drawing | None, narrow: Markup) -> Markup:
    """Wrap two layouts of a drawing. The page shows the wide one if there is enough space."""
    if wide is None:
        return Markup('<div class="picture">{}</div>').format(narrow)
    # The CSS class names the required width in hundreds of px, rounded up.
    hundreds_of_px = -(-wide.needed // 100)
    return Markup('<div class="picture from-{}">{}{}</div>').format(
        hundreds_of_px, wide.svg, narrow
    )


def style_of(
    operations: Sequence[Operation], marks: Sequence[Mark] = (), *, timed: bool, link: str = ""
) -> DrawingStyle:
    """Return the style for drawing these operations, and the faults and promotions `marks`."""
    times = [t for o in operations for t in (o.call, o.ret) if t is not None]
    return DrawingStyle(
        timed=timed,
        digits=timestamp_decimals([*times, *(m.time for m in marks)]),
        link=link,
        values=ValueHighlighter.of(operations),
    )


class Drawing(NamedTuple):
    """An SVG drawing and its size.

    Attributes:
        needed: The minimum width of its container, in px.
        high: Its height in px.
    """

    needed: int
    high: int
    svg: Markup


class _Moment(msgspec.Struct, frozen=True, order=True):
    """A point on the time axis of a drawing: an invocation, a completion or a mark.

    A mark is a fault or a promotion that the drawing shows.

    Attributes:
        position: The history index of the event, or of the last event before a mark.
        after: 0 for an event. Positive for a mark, so that the mark sorts after that event.
        time: The timestamp in nanoseconds.
    """

    position: int
    after: int
    time: int = msgspec.field(default=0)


END: Final = _Moment(1 << 62, 0)


def _ordered_moments(
    operations: Sequence[Operation], marks: Sequence[Mark]
) -> tuple[list[_Moment], dict[int, _Moment]]:
    """Return the times of all invocations, completions and `marks` of a drawing, in order.

    Also return the time of each mark (a fault or promotion) by its index in `marks`. A mark has no
    history index, so it is placed after the last event that precedes it.
    """
    events = set(map(_call_moment, operations))
    events |= {_Moment(o.end, 0, o.ret or 0) for o in operations if o.end is not None}
    known = sorted(events)
    times = [each.time for each in known]
    mark_moments = {}
    for i, mark in enumerate(marks):
        at = bisect_right(times, mark.time)
        mark_moments[i] = _Moment(known[at - 1].position if at else -1, i + 1, mark.time)
    return sorted([*known, *mark_moments.values()]), mark_moments


def _band_ends(mark: Mark, start: _Moment, moments: Collection[_Moment]) -> tuple[_Moment, _Moment]:
    """Return the last points of the time axis within a fault's injection, and within the fault."""
    injected = -1 if mark.end is None else mark.end
    until = math.inf if mark.is_unhealed else mark.until or injected
    onset, last = (
        max([start, *(each for each in moments if each != END and each.time <= time)])
        for time in (injected, until)
    )
    return onset, last


def draw_horizontal(
    operations: Sequence[Operation],
    marks: Sequence[Mark],
    style: DrawingStyle,
    widest: int = WIDE_PAGE_PX,
) -> Drawing | None:
    """Draw with time running to the right. Return None if that needs more than `widest` px."""
    moments, mark_moments = _ordered_moments(operations, marks)
    lanes: dict[str, list[Operation]] = {}
    for o in operations:
        lanes.setdefault(o.process, []).append(o)
    left = max(width(_client_label(lane[0])) for lane in lanes.values()) + BAR_GAP_PX
    for max_label_px in LABEL_WIDTHS_PX:
        spans = _min_distances(lanes.values(), marks, mark_moments, max_label_px)
        x = _x_positions(moments, spans)
        needed = int(left + x[END] + 2)
        if needed <= widest:
            wide = max(MIN_WIDTH_PX, needed)
            stretched = {each: px * (wide - left - 2) / x[END] for each, px in x.items()}
            return _HorizontalLayout(
                marks, style, lanes, max_label_px, stretched, left, wide
            ).drawn(mark_moments)
    return None


def _call_moment(o: Operation) -> _Moment:
    return _Moment(o.index, 0, o.call)


def _bar_extents(lane: Sequence[Operation]) -> Iterator[tuple[Operation, _Moment, int]]:
    """Yield each operation of a client, the moment at which its bar ends, and a margin in px.

    The bar of an operation that never completed extends to the client's next operation, minus the
    margin.
    """
    for o, after in zip(lane, [*map(_call_moment, lane[1:]), END], strict=True):
        if o.end is None:
            yield o, after, BAR_GAP_PX
        else:
            yield o, _Moment(o.end, 0, o.ret or 0), 0


def _min_distances(
    lanes: Iterable[Sequence[Operation]],
    marks: Sequence[Mark],
    mark_moments: Mapping[int, _Moment],
    max_label_px: int,
) -> list[tuple[_Moment, _Moment, float]]:
    """Return (from, to, px): the distances on the time axis that the labels need to fit."""
    spans = []
    for lane in lanes:
        for o, until, gap in _bar_extents(lane):
            wide = max(line.width for line in _label_lines(o, max_label_px))
            spans.append((_call_moment(o), until, wide + 2 * BAR_PADDING_PX + gap))
    ends = [*sorted(mark_moments.items(), key=lambda item: item[1]), (None, END)]
    for (i, begin), (_, until) in pairwise(ends):
        if i is not None:
            wide = max(line.width for line in text_lines(marks[i].label, max_label_px))
            spans.append((begin, until, wide + BAR_GAP_PX))
    return spans


def _x_positions(
    moments: Sequence[_Moment], spans: Sequence[tuple[_Moment, _Moment, float]]
) -> dict[_Moment, float]:
    """Return the leftmost x in px of each point in time, given minimum distances `spans`."""
    before: dict[_Moment, list[tuple[_Moment, float]]] = {}
    for begin, until, px in spans:
        before.setdefault(until, []).append((begin, px))
    x: dict[_Moment, float] = {}
    last = -float(MIN_EVENT_GAP_PX)
    for each in (*moments, END):
        last = max(
            last + MIN_EVENT_GAP_PX, *(x[begin] + px for begin, px in before.get(each, [])), 0
        )
        x[each] = last
    return x


class _HorizontalLayout:
    """Renders the drawing in which time runs from left to right.

    Args:
        lanes: The operations of each client.
        x: The position of each point of the time axis in px, if the drawing is `needed` px wide.
        left: The width of the client names, in px.
    """

    def __init__(
        self,
        marks: Sequence[Mark],
        style: DrawingStyle,
        lanes: Mapping[str, Sequence[Operation]],
        max_label_px: int,
        x: Mapping[_Moment, float],
        left: float,
        needed: int,
    ) -> None:
        self._marks, self._style, self._lanes, self._max_label_px = (
            marks,
            style,
            lanes,
            max_label_px,
        )
        self._x, self._left, self._needed = x, left, needed
        self._mark_labels = [text_lines(mark.label, max_label_px) for mark in marks]
        self._mark_labels_px = LINE_HEIGHT_PX * max(map(len, self._mark_labels), default=0)

    def _as_percent(self, px: float) -> str:
        return f"{100 * px / self._needed:.2f}%"

    def drawn(self, mark_moments: Mapping[int, _Moment]) -> Drawing:
        top = y = self._mark_labels_px + 4 + RULE_GAP_PX * len(self._marks) if self._marks else 2
        parts = []
        for lane in self._lanes.values():
            tall = max(_bar_height(o, self._max_label_px) for o in lane)
            parts.append(
                f'<text class="client" x="{-self._left:.0f}" y="{y + LINE_HEIGHT_PX + 1}">'
                f"{escape(_client_label(lane[0]))}</text>"
            )
            for o, until, gap in _bar_extents(lane):
                parts.append(self._draw_bar(o, self._x[_call_moment(o)], self._x[until] - gap, y))
            y += tall + BAR_GAP_PX
        behind = [*self._draw_marks(mark_moments, y), *self._draw_axis(top, y)]
        svg = (
            f'<svg class="across" width="100%" height="{y + LINE_HEIGHT_PX}" role="group" '
            f'aria-label="Operations by client; time runs from left to right">'
            f'<g transform="translate({self._left:.0f})">{"".join([*behind, *parts])}</g></svg>'
        )
        return Drawing(self._needed, y + LINE_HEIGHT_PX, Markup(svg))

    def _draw_marks(self, mark_moments: Mapping[int, _Moment], bottom: int) -> list[str]:
        parts = []
        for i, moment in mark_moments.items():
            mark, begin = self._marks[i], self._x[moment]
            onset, last = _band_ends(mark, moment, self._x)
            injected = end = self._x[onset] + MIN_EVENT_GAP_PX / 2
            if mark.outlasts_injection:
                after = min(each for each in self._x if each > last)
                end = self._x[END] if after == END else (self._x[last] + self._x[after]) / 2
            x, middle, right = map(self._as_percent, (begin, injected, end))
            y = self._mark_labels_px + 2 + RULE_GAP_PX * i
            parts.append(
                f'<g class="mark" data-op="{moment.time}-ns">'
                f'<rect x="{x}" y="{y}" width="{self._as_percent(end - begin)}" '
                f'height="{bottom - y}"/>'
                f'<line class="onset" x1="{x}" x2="{middle}" y1="{y}" y2="{y}"/>'
                f'<line class="active" x1="{middle}" x2="{right}" y1="{y}" y2="{y}"/>'
                f'<line x1="{x}" x2="{x}" y1="2" y2="{bottom}"/>'
                f"{draw_text(self._mark_labels[i], x, 12, padding=4)}</g>"
            )
        return parts

    def _draw_axis(self, top: int, bottom: int) -> list[str]:
        """Draw a grid line for each event, and as many time labels as fit.

        Without timestamps, invocations are labelled first, because they identify the operations.
        """
        parts: list[str] = []
        events = [each for each in self._x if each != END and not each.after]
        if not self._style.timed:
            left = f'x="{-self._left:.0f}" y="{bottom + 12}"'
            parts.append(f'<text class="moment" {left}>event</text>')
            invocations = {o.index for lane in self._lanes.values() for o in lane}
            events.sort(key=lambda each: each.position not in invocations)
        placed: dict[str, tuple[float, float]] = {}  # the extent of each label
        for moment in events:
            px = self._x[moment]
            x, label = self._as_percent(px), str(moment.position)
            if self._style.timed:
                label = self._style.moment(moment.time, moment.position)
            parts.append(f'<line class="grid" x1="{x}" x2="{x}" y1="{top}" y2="{bottom}"/>')
            begin, anchor = px, "start"
            if px + width(label) > self._needed - self._left:
                begin, anchor = px - width(label), "end"
            end = begin + width(label) + BAR_GAP_PX
            if label not in placed and all(end <= a or b <= begin for a, b in placed.values()):
                attributes = f'x="{x}" y="{bottom + 12}" text-anchor="{anchor}"'
                parts.append(f'<text class="moment" {attributes}>{label}</text>')
                placed[label] = begin, end
        return parts

    def _draw_bar(self, o: Operation, begin: float, end: float, y: int) -> str:
        x = self._as_percent(begin)
        lines = _label_lines(o, self._max_label_px)
        text = draw_text(lines, x, y + LINE_HEIGHT_PX + 1, self._style.values, BAR_PADDING_PX)
        rect = (
            f'<rect x="{x}" y="{y}" width="{self._as_percent(end - begin)}" '
            f'height="{_bar_height(o, self._max_label_px)}" rx="4"/>'
        )
        return wrap_operation(o, rect + text, self._style)


def _client_label(o: Operation) -> str:
    return shortened(escape_unprintable(o.lane), 110)


class TextLine(NamedTuple):
    """A line of a label, with its indent in px and its CSS class."""

    text: str
    indent: int
    kind: str

    @property
    def width(self) -> float:
        return self.indent + width(self.text)


def text_lines(text: str, max_px: float, kind: str = "") -> list[TextLine]:
    return [TextLine(*each, kind) for each in wrapped(escape_unprintable(text), max_px)]


def draw_text(
    lines: Sequence[TextLine],
    x: float | str,
    y: float,
    values: ValueHighlighter | None = None,
    padding: int = 0,
) -> str:
    """Draw lines below each other. `y` is the baseline of the first."""
    parts = []
    for i, line in enumerate(lines):
        kind = f' class="{line.kind}"' if line.kind else ""
        text = escape(line.text) if values is None else values.marked(line.text, "tspan")
        parts.append(
            f'<text x="{x}" dx="{padding + line.indent}" y="{y + LINE_HEIGHT_PX * i:g}"{kind}>'
            f"{text}</text>"
        )
    return "".join(parts)


def _label_lines(o: Operation, max_px: float, notes: Sequence[str] = ()) -> list[TextLine]:
    """Return the lines of an operation's bar. `notes` replace the operation's own."""
    texts = [(text, "") for text in o.label_lines]
    texts += [(o.remark, "remark")] if o.remark else []
    texts += [(note, "note") for note in notes or o.notes]
    return [line for text, kind in texts for line in text_lines(text, max_px, kind)]


def _bar_height(o: Operation, max_px: float) -> int:
    return LINE_HEIGHT_PX * len(_label_lines(o, max_px)) + 8


def wrap_operation(o: Operation, inside: str, style: DrawingStyle) -> str:
    """Wrap an operation's SVG in a group with a tooltip, or in a link if `style` has one."""
    numbers = " ".join(map(str, style.values.of_operation(o)))
    about = f'class="op {o.kind}" data-op="{o.index}" data-values="{numbers}"'
    title = f"<title>{escape(escape_unprintable(o.whole))}</title>"
    if not style.link:
        return f"<g {about}>{title}{inside}</g>"
    href = escape(style.link.format(o.index))
    return f'<a {about} href="{href}" tabindex="-1">{title}{inside}</a>'


def draw_vertical(
    operations: Sequence[Operation], marks: Sequence[Mark], style: DrawingStyle
) -> Markup:
    """Draw for narrow pages: time runs downwards, and each label is next to its bar.

    Bars that do not overlap in time share a column, which keeps the drawing narrow.
    """
    moments, mark_moments = _ordered_moments(operations, marks)
    mark_at = {moment: marks[i] for i, moment in mark_moments.items()}
    column, columns = _assign_columns(operations)
    indent = RULE_GAP_PX * len(marks)
    left = indent + columns * COLUMN_WIDTH_PX + 8
    max_label_px = NARROW_PAGE_PX - left
    labels = {o.index: _label_lines(o, max_label_px, [_note(o, style)]) for o in operations}
    mark_labels = {
        moment: [
            line
            for text in filter(None, [mark.label, style.period(mark, brief=True)])
            for line in text_lines(text, max_label_px)
        ]
        for moment, mark in mark_at.items()
    }
    y, top, ends, extents = 4, {}, {}, {}
    for moment in moments:
        begin = y
        if moment in mark_at:
            y += LINE_HEIGHT_PX * len(mark_labels[moment]) + 6
        elif moment.position in labels:
            top[moment.position] = y
            y += LINE_HEIGHT_PX * len(labels[moment.position]) + 6
        if moment not in mark_at:
            ends[moment.position] = y - 6
        extents[moment] = begin, y - 4
    texts = []
    for i, (moment, mark) in enumerate(mark_at.items()):
        begin, x = extents[moment][0], 1 + RULE_GAP_PX * i
        injected, end = (extents[each][1] for each in _band_ends(mark, moment, moments))
        texts.append(
            f'<g class="mark" data-op="{moment.time}-ns">'
            f'<rect x="0" y="{begin - 1}" width="100%" height="{end - begin}"/>'
            f'<line class="onset" x1="{x}" x2="{x}" y1="{begin - 1}" y2="{injected - 1}"/>'
            f'<line class="active" x1="{x}" x2="{x}" y1="{injected - 1}" y2="{end - 1}"/>'
            f"{draw_text(mark_labels[moment], left, begin + 12)}</g>"
        )
    for o in operations:
        begin, end = top[o.index], y - 6 if o.end is None else ends[o.end]
        x = indent + column[o.index] * COLUMN_WIDTH_PX
        text = draw_text(labels[o.index], left, begin + 12, style.values)
        bar = (
            f'<rect x="{x}" y="{begin}" width="{COLUMN_WIDTH_PX - 4}" '
            f'height="{end - begin}" rx="4"/>'
        )
        texts.append(wrap_operation(o, bar + text, style))
    return Markup(
        f'<svg class="down" width="100%" height="{y}" role="group" '
        f'aria-label="Operations; time runs from top to bottom">{"".join(texts)}</svg>'
    )


def _note(o: Operation, style: DrawingStyle) -> str:
    """Return the note of a vertical drawing, which has no lanes and no axis to give these facts."""
    who, event = f"{_client_label(o)} {o.at}".rstrip(), o.event if style.timed else ""
    return ", ".join(filter(None, [o.key, who, o.ending, event, style.moment(o.call, o.index)]))


def _assign_columns(operations: Sequence[Operation]) -> tuple[dict[int, int], int]:
    """Return the column of each operation (by history index), and the number of columns."""
    free: list[float] = []  # the history index until which each column is occupied
    column = {}
    for o in sorted(operations, key=lambda o: o.index):
        at = next((i for i, until in enumerate(free) if until < o.index), len(free))
        free[at : at + 1] = [float("inf") if o.end is None else o.end]
        column[o.index] = at
    return column, len(free)
