"""Decides histories of a set in which each element is added and removed at most once.

The keys of a server are such a set. Each element is an independent register that goes from absent
to present to removed, and a read of all members is a *snapshot* of these registers. A linearization
is constructed in three steps, even with many concurrent clients:

1. Order the snapshots. Their times and members nearly always leave only one choice.
2. Place each change between the two snapshots that it separates. Place each *query* (about one
   element, or the size) where its result matches.
3. If a query matches nowhere, reorder the changes around it. This is a search, but only of a short
   segment, whose first and last states stay fixed.

Example: `add a`, `add b`, `remove a`, `size 2` and the snapshots {a} and {b} all overlap. Steps 1
and 2 may give `add a, {a}, remove a, add b, {b}`, in which the size is never 2. Step 3 changes the
middle to `add b, size 2, remove a`.

The resulting order is verified against the semantics of a set. A history is refuted by
contradictory observations of one element, by a few elements that allow no order of the snapshots,
or by an impossible size. All other histories are left to the general search.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import accumulate
from typing import Any, Final, NamedTuple, cast

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.checkers.linearizability.set_observations import (
    SIZE,
    Lifetime,
    SetObservations,
    Snapshot,
    UnsupportedHistory,
    as_query,
    result_matches,
)
from harness.checkers.linearizability.set_segments import linearize_segment
from harness.checkers.linearizability.snapshot_order import order_snapshots
from harness.history.columns import OPEN
from harness.models.presence import split_element_and_result

SHORT_SEGMENT_OPS: Final = 12  # length of the short ranges of operations that are reordered first
SEGMENT_MARGINS: Final = (8, 32, 128)  # operations added on each side, to reorder longer ranges


def decide(entries: Sequence[Entry]) -> KeyOutcome | None:
    """Return the outcome of one `Set` key, or None if it needs the general search."""
    try:
        observations = SetObservations(entries)
    except UnsupportedHistory:
        return None
    contradicted = observations.find_contradictory_element()
    if contradicted:
        return KeyOutcome(False, "element", about=contradicted)
    size_violation = observations.find_impossible_size()
    if size_violation:
        core = [entries.index(e) for e in size_violation]
        return KeyOutcome(False, "size", core=core, stuck=core[-1], counted=len(core) > 1)
    lifetimes = {
        element: lifetime
        for element, lifetime in observations.lifetimes.items()
        if lifetime.begun != OPEN
    }
    order = order_snapshots(
        _guess_snapshot_order(observations.snapshots, observations.lifetimes), lifetimes
    )
    if order.snapshots is None:
        return KeyOutcome(False, "snapshots", about=order.about) if order.about else None
    linearization = _Linearization(_interleave_changes(order.snapshots, lifetimes))
    unplaced_queries = linearization.place_queries(observations.queries, observations.lifetimes)
    if all(map(linearization.insert, unplaced_queries)) and is_linearization(
        linearization.order, entries
    ):
        return KeyOutcome(True, "snapshots")
    return None


def _guess_snapshot_order(
    snapshots: Sequence[Snapshot], lifetimes: Mapping[Hashable, Lifetime]
) -> list[Snapshot]:
    """Sort the reads of all members by an estimate of how often the set had changed."""
    begun = sorted(lifetime.begun for lifetime in lifetimes.values())

    def estimate_changes(s: Snapshot) -> tuple[int, int]:
        call = s.entry.call
        gone = bisect_left(begun, call) - sum(lifetimes[e].begun < call for e in s.members)
        # Each member took one change (its addition), and each element that is gone took two.
        return len(s.members) + 2 * gone, call + s.entry.ret

    return sorted(snapshots, key=estimate_changes)


def _interleave_changes(
    ordered_snapshots: Sequence[tuple[Snapshot, list[Hashable]]],
    lifetimes: Mapping[Hashable, Lifetime],
) -> list[Entry]:
    """Return the reads of all members, with the additions and removals between them."""
    order: list[Entry] = []
    begun: set[Hashable] = set()
    members: frozenset[Hashable] = frozenset()
    for s, began in ordered_snapshots:
        changes = [_timed_addition(lifetimes[element]) for element in began]
        gone = [*(members - s.members), *(e for e in began if e not in s.members)]
        changes += [_timed_removal(lifetimes[element]) for element in gone]
        order += _sort_changes_by_time(changes)
        order.append(s.entry)
        begun.update(began)
        members = s.members
    left = [lifetime for element, lifetime in lifetimes.items() if element not in begun]
    changes = [*map(_timed_addition, left)]
    left += [lifetimes[element] for element in members]
    changes += [_timed_removal(lifetime) for lifetime in left if lifetime.ended != OPEN]
    return order + _sort_changes_by_time(changes)


class _TimedChange(NamedTuple):
    """An addition or a removal, sortable by the midpoint of the interval in which it took effect.

    `order` breaks ties, so that an element's addition precedes its removal.
    """

    middle: int
    order: int
    call: int
    entry: Entry


def _sort_changes_by_time(changes: Iterable[_TimedChange]) -> list[Entry]:
    return [change.entry for change in sorted(changes, key=lambda change: change[:3])]


def _timed_addition(lifetime: Lifetime) -> _TimedChange:
    return _TimedChange(lifetime.begins + lifetime.begun, 0, lifetime.add.call, lifetime.add)


def _timed_removal(lifetime: Lifetime) -> _TimedChange:
    assert lifetime.remove is not None
    begin = max(lifetime.ending, lifetime.begins)
    end = max(lifetime.ended, begin) if lifetime.ended != OPEN else begin
    return _TimedChange(begin + end, 1, lifetime.remove.call, lifetime.remove)


class _Linearization:
    """A linearization of a set's operations, into which queries are inserted.

    Index i is the gap before operation i, or the end. `_latest_call_before[i]` is the latest
    invocation before that gap, and `_earliest_return_after[i]` is the earliest completion after it.
    """

    def __init__(self, order: list[Entry]) -> None:
        self.order = order
        self._update_bounds()

    def _update_bounds(self) -> None:
        self._latest_call_before = [*accumulate((e.call for e in self.order), max, initial=-1)]
        backwards = accumulate((e.ret for e in reversed(self.order)), min, initial=OPEN)
        self._earliest_return_after = [*backwards][::-1]

    def place_queries(
        self, queries: Sequence[tuple[Entry, Hashable, Any]], lifetimes: Mapping[Hashable, Lifetime]
    ) -> list[Entry]:
        """Insert each query where its result matches. Return the queries that match nowhere."""
        sizes, change_indices = [0], dict[Hashable, list[int]]()
        for i, e in enumerate(self.order):
            size_change = 0
            if as_query(e) is None:
                size_change = 1 if e.f == "add" else -1
                change_indices.setdefault(split_element_and_result(e.value)[0], []).append(i)
            sizes.append(sizes[-1] + size_change)
        indices_by_size: dict[int, list[int]] = {}
        for i, size in enumerate(sizes):
            indices_by_size.setdefault(size, []).append(i)
        queries_by_gap: list[list[Entry]] = [[] for _ in sizes]
        placed: list[tuple[int, int]] = []  # a heap of (completion, index) of placed queries
        min_gap, unplaced = 0, []
        for e, subject, result in queries:
            # A query cannot be placed before another query that completed before it was invoked.
            while placed and placed[0][0] < e.call:
                min_gap = max(min_gap, heappop(placed)[1])
            first = max(min_gap, bisect_left(self._earliest_return_after, e.call))
            if subject is SIZE:
                fitting = indices_by_size.get(result, [])
                at = next(iter(fitting[bisect_left(fitting, first) :][:1]), OPEN)
            else:
                at = _first_index_with_presence(
                    first, change_indices.get(subject, [OPEN]), present=bool(result)
                )
            if at < len(queries_by_gap) and self._latest_call_before[at] <= e.ret:
                queries_by_gap[at].append(e)
                heappush(placed, (e.ret, at))
            else:
                unplaced.append(e)
        self.order = [
            e for i, at_gap in enumerate(queries_by_gap) for e in (*at_gap, *self.order[i : i + 1])
        ]
        self._update_bounds()
        return unplaced

    def insert(self, e: Entry) -> bool:
        """Insert a query by reordering the operations around it. Return whether that succeeded."""
        first = bisect_left(self._earliest_return_after, e.call)
        last = bisect_right(self._latest_call_before, e.ret) - 1
        for begin, end in _candidate_segments(first, last, len(self.order)):
            members = self._members_at(begin)
            segment = self.order[begin:end]
            if e.f == "size" and not _can_reach_size(segment, len(members), cast(int, e.value)):
                continue
            found = linearize_segment([*segment, e], members)
            if found is not None:
                self.order[begin:end] = found
                self._update_bounds()
                return True
        return False

    def _members_at(self, index: int) -> frozenset[Any]:
        """Return the members of the set before the operation at `index`."""
        begin = index
        while begin and self.order[begin - 1].f != "read":
            begin -= 1
        members: set[Any] = set(self.order[begin - 1].value) if begin else set()  # type: ignore[call-overload]
        for e in self.order[begin:index]:
            if as_query(e) is None:
                members ^= {split_element_and_result(e.value)[0]}
        return frozenset(members)


def _candidate_segments(first: int, last: int, length: int) -> Iterator[tuple[int, int]]:
    """Yield index ranges to reorder so that a query fits between `first` and `last`.

    The shortest ranges come first.
    """
    for begin in range(
        first, max(first, last - SHORT_SEGMENT_OPS // 2) + 1, SHORT_SEGMENT_OPS // 2
    ):
        yield begin, min(begin + SHORT_SEGMENT_OPS, last)
    for margin in SEGMENT_MARGINS:
        yield max(0, first - margin), min(length, last + margin)


def _can_reach_size(segment: Sequence[Entry], size: int, wanted: int) -> bool:
    """Return whether some additions and removals can take a set from `size` to `wanted`."""
    changes = [e.f == "add" for e in segment if as_query(e) is None]
    return size - changes.count(False) <= wanted <= size + changes.count(True)


def _first_index_with_presence(first: int, lifetime: Sequence[int], *, present: bool) -> int:
    """Return the first index from `first` on at which an element's presence equals `present`.

    `lifetime` holds the indices of the element's addition and removal. Returns OPEN, which exceeds
    every index, if there is no such index.
    """
    begin, end = lifetime[0], lifetime[1] if len(lifetime) > 1 else OPEN
    if present:
        first = max(first, begin + 1)
        return first if first <= end else OPEN
    return first if first <= begin or first > end else end + 1


def is_linearization(order: Sequence[Entry], entries: Sequence[Entry]) -> bool:
    """Return whether an order is complete, respects real time, and is legal for a set."""
    if sum(e.ret != OPEN for e in order) != sum(e.ret != OPEN for e in entries):
        return False
    members: set[Any] = set()
    now = -1
    for e in order:
        now = max(now, e.call)
        if now > e.ret:
            return False
        query = as_query(e)
        if query is None:
            element = split_element_and_result(e.value)[0]
            if (element in members) == (e.f == "add"):
                return False
            members ^= {element}
        elif query[1] is not None and not result_matches(*query, members):
            return False
    return True
