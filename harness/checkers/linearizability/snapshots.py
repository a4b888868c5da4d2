"""Sets to which each element is added once, and from which it is removed once at most, such as the
keys of a server: many clients at once need no search of the whole.

Such a set is a product of independent registers, each of which is `not yet`, `inside` and `gone` in
turn, and a read of all members is a snapshot of them. Three steps make an order of all operations:

1. The snapshots are put in order, which times and members nearly always leave no choice in.
2. Whatever changed between two snapshots goes between them; questions about one element, or about
   the size, go where the answer fits.
3. For a question that fits nowhere yet, the changes around it are put in another order. That takes
   a search, but of a piece: the state before and after it stays as it was.

The order that results is checked by itself: it is a linearization if every operation fits. Where
there is none, the history is refuted by what was seen of one element, of a few that snapshots show
in different orders, or by a size that the set can't have had. Else only a search can tell.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import accumulate
from typing import Any, Final, NamedTuple, cast

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Outcome
from harness.checkers.linearizability.pieces import rearranged
from harness.checkers.linearizability.snapshot_order import ordered
from harness.checkers.linearizability.stays import (
    SIZE,
    Questions,
    Snapshot,
    Stay,
    Unfit,
    fits,
    question,
)
from harness.history.columns import OPEN
from harness.models.presence import split

SHORT: Final = 12  # operations of a piece that is tried first
MARGINS: Final = (8, 32, 128)  # operations around all places of a question, in longer pieces


def decided(entries: Sequence[Entry]) -> Outcome | None:
    """Return the outcome of one key of a `Set`, or None where only a search can tell."""
    try:
        asked = Questions(entries)
    except Unfit:
        return None
    contradicted = asked.contradicted()
    if contradicted:
        return Outcome(False, "element", about=contradicted)
    miscounted = asked.miscounted()
    if miscounted:
        core = [entries.index(e) for e in miscounted]
        return Outcome(False, "size", core=core, stuck=core[-1], counted=len(core) > 1)
    stays = {element: stay for element, stay in asked.stays.items() if stay.begun != OPEN}
    order = ordered(_guess(asked.snapshots, asked.stays), stays)
    if order.snapshots is None:
        return Outcome(False, "snapshots", about=order.about) if order.about else None
    line = _Line(_with_changes(order.snapshots, stays))
    left = line.answer(asked.questions, asked.stays)
    if all(map(line.insert, left)) and is_linearization(line.order, entries):
        return Outcome(True, "snapshots")
    return None


def _guess(snapshots: Sequence[Snapshot], stays: Mapping[Hashable, Stay]) -> list[Snapshot]:
    """Return the snapshots by about how often elements had come and gone."""
    begun = sorted(stay.begun for stay in stays.values())

    def changes(s: Snapshot) -> tuple[int, int]:
        call = s.entry.call
        gone = bisect_left(begun, call) - sum(stays[e].begun < call for e in s.members)
        return len(s.members) + 2 * gone, call + s.entry.ret

    return sorted(snapshots, key=changes)


def _with_changes(
    ordered: Sequence[tuple[Snapshot, list[Hashable]]], stays: Mapping[Hashable, Stay]
) -> list[Entry]:
    """Return the snapshots, and before each what had changed since the one before it."""
    order: list[Entry] = []
    begun: set[Hashable] = set()
    inside: frozenset[Hashable] = frozenset()
    for s, began in ordered:
        changes = [_addition(stays[element]) for element in began]
        gone = [*(inside - s.members), *(e for e in began if e not in s.members)]
        changes += [_removal(stays[element]) for element in gone]
        order += _by_time(changes)
        order.append(s.entry)
        begun.update(began)
        inside = s.members
    left = [stay for element, stay in stays.items() if element not in begun]
    changes = [*map(_addition, left)]
    left += [stays[element] for element in inside]
    changes += [_removal(stay) for stay in left if stay.ended != OPEN]
    return order + _by_time(changes)


class _Change(NamedTuple):
    """A change by about when it took effect. `order`: of the changes of an element."""

    middle: int
    order: int
    call: int
    entry: Entry


def _by_time(changes: Iterable[_Change]) -> list[Entry]:
    return [change.entry for change in sorted(changes, key=lambda change: change[:3])]


def _addition(stay: Stay) -> _Change:
    return _Change(stay.begins + stay.begun, 0, stay.add.call, stay.add)


def _removal(stay: Stay) -> _Change:
    assert stay.remove is not None
    begin = max(stay.ending, stay.begins)
    end = max(stay.ended, begin) if stay.ended != OPEN else begin
    return _Change(begin + end, 1, stay.remove.call, stay.remove)


class _Line:
    """An order of operations. For each place in it, before an operation or at the end, `_called` is
    the latest call before, and `_due` the earliest return after it."""

    def __init__(self, order: list[Entry]) -> None:
        self.order = order
        self._measure()

    def _measure(self) -> None:
        self._called = [*accumulate((e.call for e in self.order), max, initial=-1)]
        backwards = accumulate((e.ret for e in reversed(self.order)), min, initial=OPEN)
        self._due = [*backwards][::-1]

    def answer(
        self, questions: Sequence[tuple[Entry, Hashable, Any]], stays: Mapping[Hashable, Stay]
    ) -> list[Entry]:
        """Put questions where their answers fit; return those that fit nowhere."""
        sizes, ends = [0], dict[Hashable, list[int]]()
        for i, e in enumerate(self.order):
            by = 0
            if question(e) is None:
                by = 1 if e.f == "add" else -1
                ends.setdefault(split(e.value)[0], []).append(i)
            sizes.append(sizes[-1] + by)
        places: dict[int, list[int]] = {}
        for i, size in enumerate(sizes):
            places.setdefault(size, []).append(i)
        here: list[list[Entry]] = [[] for _ in sizes]
        answered: list[tuple[int, int]] = []  # a heap of the returns and places of questions
        least, left = 0, []
        for e, what, answer in questions:
            while answered and answered[0][0] < e.call:
                least = max(least, heappop(answered)[1])
            first = max(least, bisect_left(self._due, e.call))
            if what is SIZE:
                fitting = places.get(answer, [])
                at = next(iter(fitting[bisect_left(fitting, first) :][:1]), OPEN)
            else:
                at = _fitting(first, ends.get(what, [OPEN]), inside=bool(answer))
            if at < len(here) and self._called[at] <= e.ret:
                here[at].append(e)
                heappush(answered, (e.ret, at))
            else:
                left.append(e)
        self.order = [e for i, asked in enumerate(here) for e in (*asked, *self.order[i : i + 1])]
        self._measure()
        return left

    def insert(self, e: Entry) -> bool:
        """Put a question where its answer fits once a piece has another order; return whether there
        is such a piece."""
        first = bisect_left(self._due, e.call)
        last = bisect_right(self._called, e.ret) - 1
        for begin, end in _pieces(first, last, len(self.order)):
            inside = self._inside(begin)
            piece = self.order[begin:end]
            if e.f == "size" and not _possible(piece, len(inside), cast(int, e.value)):
                continue
            found = rearranged([*piece, e], inside)
            if found is not None:
                self.order[begin:end] = found
                self._measure()
                return True
        return False

    def _inside(self, place: int) -> frozenset[Any]:
        """Return the members at a place."""
        begin = place
        while begin and self.order[begin - 1].f != "read":
            begin -= 1
        members: set[Any] = set(self.order[begin - 1].value) if begin else set()  # type: ignore[call-overload]
        for e in self.order[begin:place]:
            if question(e) is None:
                members ^= {split(e.value)[0]}
        return frozenset(members)


def _pieces(first: int, last: int, most: int) -> Iterator[tuple[int, int]]:
    """Yield pieces of an order in which to look for a place from `first` to `last`, the shortest
    first."""
    for begin in range(first, max(first, last - SHORT // 2) + 1, SHORT // 2):
        yield begin, min(begin + SHORT, last)
    for margin in MARGINS:
        yield max(0, first - margin), min(most, last + margin)


def _possible(piece: Sequence[Entry], size: int, wanted: int) -> bool:
    """Return whether the changes of a piece may lead from one size to another."""
    changes = [e.f == "add" for e in piece if question(e) is None]
    return size - changes.count(False) <= wanted <= size + changes.count(True)


def _fitting(first: int, stay: Sequence[int], *, inside: bool) -> int:
    """Return the first place from `first` on at which an element is inside, or is not; OPEN if
    there is none. `stay`: the places of its addition and its removal."""
    begin, end = stay[0], stay[1] if len(stay) > 1 else OPEN
    if inside:
        first = max(first, begin + 1)
        return first if first <= end else OPEN
    return first if first <= begin or first > end else end + 1


def is_linearization(order: Sequence[Entry], entries: Sequence[Entry]) -> bool:
    """Return whether an order of operations has all that completed, respects real time, and gives
    every answer."""
    if sum(e.ret != OPEN for e in order) != sum(e.ret != OPEN for e in entries):
        return False
    members: set[Any] = set()
    now = -1
    for e in order:
        now = max(now, e.call)
        if now > e.ret:
            return False
        asked = question(e)
        if asked is None:
            element = split(e.value)[0]
            if (element in members) == (e.f == "add"):
                return False
            members ^= {element}
        elif asked[1] is not None and not fits(*asked, members):
            return False
    return True
