"""Draws the operations of a witness: a lane for each process, time to the right, and a bar from the
call to the return of each.

All labels fit: how far two events are apart follows from what must stand between them, and what is
too long loses its middle. Time is therefore not to scale; the axis has the moments. Places are
shares of the width, so that a picture fills what it stands in, and no text is ever scaled. Where
there is less room than the labels need, the page shows the other drawing, with time downwards.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec
from markupsafe import Markup

from harness.history.names import client_name
from harness.history.wording import decimals
from harness.printing import as_shown
from harness.report.drawings.bars import Operation, Values
from harness.report.drawings.lettering import escape, shortened, width
from harness.report.drawings.marks import Mark

LINE, PAD, GAP = 16, 7, 12  # px: a line of text, inside of a bar, between bars
APART: Final = 16  # px between two events, at least
ROOMS: Final = (400, 260, 190, 130)  # px for a label, the first with which all fits
WIDEST, NARROWEST = 1000, 330  # px of a drawing that pages have room for, at least
LEAST: Final = 560  # px of a drawing with time to the right
LANE: Final = 14  # px of a bar whose time runs downwards


class Look(msgspec.Struct, frozen=True, kw_only=True):
    """`timed`: times are those of a clock, else positions in the history. `digits`: of a second.
    `link`: where an operation is found, with `{}` for its position; none where there is no file.
    `values`: those that are lit up together."""

    timed: bool
    digits: int
    values: Values
    link: str = ""

    def moment(self, time: int, position: int) -> str:
        return f"{time / 1e9:.{self.digits}f} s" if self.timed else f"event {position}"


def draw(operations: Sequence[Operation], marks: Sequence[Mark], look: Look) -> Markup:
    """Return both drawings. `marks`: what happened to the nodes meanwhile."""
    return placed(across(operations, marks, look), downwards(operations, marks, look))


def placed(wide: Drawing | None, narrow: Markup) -> Markup:
    """Return two drawings of the same, of which a page shows the wide one if it has the room."""
    if wide is None:
        return Markup('<div class="picture">{}</div>').format(narrow)
    least = -(-wide.needed // 100)
    return Markup('<div class="picture from-{}">{}{}</div>').format(least, wide.svg, narrow)


def look_of(
    operations: Sequence[Operation], marks: Sequence[Mark] = (), *, timed: bool, link: str = ""
) -> Look:
    times = [t for o in operations for t in (o.call, o.ret) if t is not None]
    return Look(timed=timed, digits=decimals([*times, *(m.time for m in marks)]), link=link,
                values=Values.of(operations))  # fmt: skip


class Drawing(NamedTuple):
    """`needed`: how wide its place must be, in px."""

    needed: int
    high: int
    svg: Markup


class _Moment(msgspec.Struct, frozen=True, order=True):
    """A place on the axis of time: `position` in the history, and `after` it for a mark."""

    position: int
    after: int
    time: int = msgspec.field(default=0)


END: Final = _Moment(1 << 62, 0)


def _moments(
    operations: Sequence[Operation], marks: Sequence[Mark]
) -> tuple[list[_Moment], dict[int, _Moment]]:
    """Return all moments in order, and those of the marks by their place in `marks`. A mark has a
    time alone: it stands behind the last event before it."""
    events = set(map(_begin, operations))
    events |= {_Moment(o.end, 0, o.ret or 0) for o in operations if o.end is not None}
    known = sorted(events)
    times = [each.time for each in known]
    placed = {}
    for i, mark in enumerate(marks):
        at = bisect_right(times, mark.time)
        placed[i] = _Moment(known[at - 1].position if at else -1, i + 1, mark.time)
    return sorted([*known, *placed.values()]), placed


def across(
    operations: Sequence[Operation], marks: Sequence[Mark], look: Look, widest: int = WIDEST
) -> Drawing | None:
    """Return the drawing with time to the right; None if it needs more than the widest."""
    moments, placed = _moments(operations, marks)
    lanes: dict[str, list[Operation]] = {}
    for o in operations:
        lanes.setdefault(o.process, []).append(o)
    left = max(width(_client(name)) for name in lanes) + GAP
    for room in ROOMS:
        spans = _spans(lanes.values(), marks, placed, room)
        x = _places(moments, spans)
        needed = int(left + x[END] + 2)
        if needed <= widest:
            wide = max(LEAST, needed)
            stretched = {each: px * (wide - left - 2) / x[END] for each, px in x.items()}
            return _Across(marks, look, lanes, room, stretched, left, wide).drawn(placed)
    return None


def _begin(o: Operation) -> _Moment:
    return _Moment(o.index, 0, o.call)


def _bars(lane: Sequence[Operation]) -> Iterator[tuple[Operation, _Moment, int]]:
    """Yield each operation of a client, the moment that its bar ends before, and how far: one that
    did not end goes on until the next."""
    for o, after in zip(lane, [*map(_begin, lane[1:]), END], strict=True):
        if o.end is None:
            yield o, after, GAP
        else:
            yield o, _Moment(o.end, 0, o.ret or 0), 0


def _spans(
    lanes: Iterable[Sequence[Operation]],
    marks: Sequence[Mark],
    placed: Mapping[int, _Moment],
    room: int,
) -> list[tuple[_Moment, _Moment, float]]:
    """Return what must stand between two moments: (from, to, px)."""
    spans = []
    for lane in lanes:
        for o, until, gap in _bars(lane):
            wide = max(min(room, width(line)) for line, _ in _told(o))
            spans.append((_begin(o), until, wide + 2 * PAD + gap))
    ends = [*sorted(placed.items(), key=lambda its: its[1]), (None, END)]
    for (i, begin), (_, until) in pairwise(ends):
        if i is not None:
            spans.append((begin, until, min(2 * room, width(as_shown(marks[i].label))) + GAP))
    return spans


def _places(
    moments: Sequence[_Moment], spans: Sequence[tuple[_Moment, _Moment, float]]
) -> dict[_Moment, float]:
    """Return where each moment is, in px: as far left as all that must stand before it lets it."""
    before: dict[_Moment, list[tuple[_Moment, float]]] = {}
    for begin, until, px in spans:
        before.setdefault(until, []).append((begin, px))
    x: dict[_Moment, float] = {}
    last = -float(APART)
    for each in (*moments, END):
        last = max(last + APART, *(x[begin] + px for begin, px in before.get(each, [])), 0)
        x[each] = last
    return x


class _Across:
    """Time to the right. `x`: of each moment, in px of a drawing that is `needed` px wide."""

    def __init__(
        self,
        marks: Sequence[Mark],
        look: Look,
        lanes: Mapping[str, Sequence[Operation]],
        room: int,
        x: Mapping[_Moment, float],
        left: float,
        needed: int,
    ) -> None:
        self._marks, self._look, self._lanes, self._room = marks, look, lanes, room
        self._x, self._left, self._needed = x, left, needed

    def _at(self, px: float) -> str:
        return f"{100 * px / self._needed:.2f}%"

    def drawn(self, placed: Mapping[int, _Moment]) -> Drawing:
        top = y = LINE + 6 if self._marks else 2
        parts = []
        for name, its in self._lanes.items():
            tall = max(_height(o) for o in its)
            parts.append(
                f'<text class="client" x="{-self._left:.0f}" y="{y + LINE + 1}">'
                f"{escape(_client(name))}</text>"
            )
            for o, until, gap in _bars(its):
                parts.append(self._bar(o, self._x[_begin(o)], self._x[until] - gap, y))
            y += tall + GAP
        behind = [*self._flags(placed, y), *self._axis(top, y)]
        svg = (
            f'<svg class="across" width="100%" height="{y + LINE}" role="group" '
            f'aria-label="Operations by client; time runs from left to right">'
            f'<g transform="translate({self._left:.0f})">{"".join([*behind, *parts])}</g></svg>'
        )
        return Drawing(self._needed, y + LINE, Markup(svg))

    def _flags(self, placed: Mapping[int, _Moment], bottom: int) -> list[str]:
        parts = []
        for i, moment in placed.items():
            x, label = self._at(self._x[moment]), self._marks[i].label
            parts.append(
                f'<g class="mark" data-op="{moment.time}-ns">'
                f'<line x1="{x}" x2="{x}" y1="2" y2="{bottom}"/><text x="{x}" dx="4" y="12">'
                f"{escape(shortened(as_shown(label), 2 * self._room))}</text></g>"
            )
        return parts

    def _axis(self, top: int, bottom: int) -> list[str]:
        """Draw a line for each event, and the moments that fit."""
        parts, free, last = [], -float(GAP), ""
        if not self._look.timed:
            left = f'x="{-self._left:.0f}" y="{bottom + 12}"'
            parts.append(f'<text class="moment" {left}>event</text>')
        for moment, px in self._x.items():
            if moment == END or moment.after:
                continue
            x, label = self._at(px), str(moment.position)
            if self._look.timed:
                label = self._look.moment(moment.time, moment.position)
            parts.append(f'<line class="grid" x1="{x}" x2="{x}" y1="{top}" y2="{bottom}"/>')
            if label == last:
                continue
            begin, anchor = px, "start"
            if px + width(label) > self._needed - self._left:
                begin, anchor = px - width(label), "end"
            if begin >= free:
                its = f'x="{x}" y="{bottom + 12}" text-anchor="{anchor}"'
                parts.append(f'<text class="moment" {its}>{label}</text>')
                free, last = begin + width(label) + GAP, label
        return parts

    def _bar(self, o: Operation, begin: float, end: float, y: int) -> str:
        x = self._at(begin)
        lines = [
            f'<text x="{x}" dx="{PAD}" y="{y + LINE * (i + 1) + 1}"{note}>'
            f"{self._look.values.marked(shortened(text, self._room), 'tspan')}</text>"
            for i, (text, note) in enumerate(_told(o))
        ]
        rect = (
            f'<rect x="{x}" y="{y}" width="{self._at(end - begin)}" height="{_height(o)}" rx="4"/>'
        )
        return wrapped(o, rect + "".join(lines), self._look)


def _client(process: str) -> str:
    return shortened(client_name(as_shown(process)), 110)


def _told(o: Operation) -> list[tuple[str, str]]:
    """Return each line of a bar, with its class as an attribute."""
    lines = [(line, "") for line in o.told]
    lines += [(note, ' class="note"') for note in o.notes]
    return [(as_shown(line), its) for line, its in lines]


def _height(o: Operation) -> int:
    return LINE * len(_told(o)) + 8


def wrapped(o: Operation, inside: str, look: Look) -> str:
    """Return an operation of a drawing, which is a link if there is a file that has it."""
    its = " ".join(map(str, look.values.of_operation(o)))
    about = f'class="op {o.kind}" data-op="{o.index}" data-values="{its}"'
    title = f"<title>{escape(as_shown(o.whole))}</title>"
    if not look.link:
        return f"<g {about}>{title}{inside}</g>"
    href = escape(look.link.format(o.index))
    return f'<a {about} href="{href}" tabindex="-1">{title}{inside}</a>'


def downwards(operations: Sequence[Operation], marks: Sequence[Mark], look: Look) -> Markup:
    """Return a narrow drawing: time runs downwards, and what an operation did stands beside its
    bar. A bar stands where no other one is at that time, so that few are beside each other."""
    moments, placed = _moments(operations, marks)
    by_call = {o.index: o for o in operations}
    flags = {moment: marks[i] for i, moment in placed.items()}
    column, columns = _columns(operations)
    left = columns * LANE + 8
    room = NARROWEST - left
    y, top, texts, ends = 4, {}, [], {}
    for moment in moments:
        if moment in flags:
            text = f"{as_shown(flags[moment].label)}, {look.moment(moment.time, moment.position)}"
            texts.append(
                f'<g class="mark" data-op="{moment.time}-ns">'
                f'<line x1="0" x2="{left - 4}" y1="{y + 8}" y2="{y + 8}"/>'
                f'<text x="{left}" y="{y + 12}">{escape(shortened(text, room))}</text></g>'
            )
            y += LINE + 6
        elif moment.position in by_call:
            o = by_call[moment.position]
            top[o.index] = y
            y += LINE * (len(o.lines) + 1) + 6
        if moment not in flags:
            ends[moment.position] = y - 6
    for o in operations:
        begin, end = top[o.index], y - 6 if o.end is None else ends[o.end]
        x = column[o.index] * LANE
        when = look.moment(o.call, o.index)
        note = ", ".join(filter(None, [f"{_client(o.process)} {o.at}".rstrip(), o.ending, when]))
        told = [*((as_shown(line), "") for line in o.told), (note, ' class="note"')]
        lines = [
            f'<text x="{left}" y="{begin + 12 + LINE * i}"{its}>'
            f"{look.values.marked(shortened(text, room), 'tspan')}</text>"
            for i, (text, its) in enumerate(told)
        ]
        bar = f'<rect x="{x}" y="{begin}" width="{LANE - 4}" height="{end - begin}" rx="4"/>'
        texts.append(wrapped(o, bar + "".join(lines), look))
    return Markup(
        f'<svg class="down" width="100%" height="{y}" role="group" '
        f'aria-label="Operations; time runs from top to bottom">{"".join(texts)}</svg>'
    )


def _columns(operations: Sequence[Operation]) -> tuple[dict[int, int], int]:
    """Return the column of each operation, and how many there are."""
    free: list[float] = []  # until when each column is taken
    column = {}
    for o in sorted(operations, key=lambda o: o.index):
        at = next((i for i, until in enumerate(free) if until < o.index), len(free))
        free[at : at + 1] = [float("inf") if o.end is None else o.end]
        column[o.index] = at
    return column, len(free)
