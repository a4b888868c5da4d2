"""A queue with no ordering guarantee, like most message brokers under faults.

Elements are independent unless an operation found the queue empty, which requires an instant at
which no element is certainly in the queue. With unique elements, this needs no search.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from itertools import zip_longest
from typing import Any

from harness.history.columns import OPEN, Marker
from harness.models.base import INCONSISTENT, REMOVED, Model, Operation, unknown_operation
from harness.models.semaphore import never_negative
from harness.models.signatures import RETURNS, STORES, Signatures

# When the history is partitioned by queue element (see `Partitionable`), the dequeues of unknown
# outcome are filed under this placeholder element.
UNOBSERVED = Marker("NOBODY SAW")
State = tuple[frozenset[tuple[Any, int]], int]


class UnorderedQueue:
    """A queue that may deliver its values in any order. `enqueue v` adds a value. `dequeue` returns
    any value in the queue, or None if the queue is empty. The queue starts empty.

    The state is ({(value, number of copies), ...}, number of dequeues of unknown outcome). Which
    values those dequeues removed is decided only when a dequeue finds the queue empty.
    """

    signatures: Signatures = {"enqueue": STORES, "dequeue": RETURNS}
    recurs = True
    removals = frozenset({"dequeue"})

    def __init__(self) -> None:
        self.part_model: Model = _SingleValueModel()

    def init(self) -> State:
        return frozenset(), 0

    def step(self, state: State, f: str, value: Any, known: bool) -> Any:
        inside, removed = state
        if f not in ("enqueue", "dequeue"):
            raise unknown_operation("unordered-queue", f, "enqueue and dequeue")
        if f == "dequeue" and not known:
            return inside, removed + 1
        if f == "dequeue" and value is None:
            left = removed - sum(count for _, count in inside)
            return (frozenset(), left) if left >= 0 else INCONSISTENT
        counts = dict(inside)
        counts[value] = counts.get(value, 0) + (1 if f == "enqueue" else -1)
        if counts[value] < 0:
            return INCONSISTENT
        return frozenset((v, count) for v, count in counts.items() if count), removed

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        """Return (element, None), to check each element separately; see `Partitionable`.

        Returns None for a dequeue that found the queue empty, which concerns all elements.
        """
        if f == "dequeue" and value is None:
            return None if known else (UNOBSERVED, None)
        return value, None

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, or None if that needs a search."""
        added: dict[Any, list[Operation]] = defaultdict(list)
        taken: dict[Any, list[Operation]] = defaultdict(list)
        for op in operations:
            if op.f == "enqueue":
                added[op.value].append(op)
            elif op.known:
                taken[op.value].append(op)
        found_empty = taken.pop(None, [])
        if not all(
            _enqueues_cover_dequeues(added[value], removals) for value, removals in taken.items()
        ):
            return False
        occupied, left = [], []
        for value, additions in added.items():
            additions.sort(key=lambda op: op.call)
            removals = sorted(taken[value], key=lambda op: op.ret)
            for add, removal in zip(additions, removals, strict=False):
                occupied.append((min(add.ret, removal.ret), max(add.call, removal.call)))
            left += [add.ret for add in additions[len(removals) :] if add.ret != OPEN]
        # Dequeues of unknown outcome remove the remaining elements, paired up in time order.
        unknown_dequeues = sorted(
            op.call for op in operations if op.f == "dequeue" and not op.known
        )
        occupied += zip_longest(sorted(left), unknown_dequeues[: len(left)], fillvalue=OPEN)
        if _may_be_empty(found_empty, occupied):
            return True
        # Pairing dequeues with elements in time order is exact only for unique values. With
        # duplicates, a search must decide.
        return False if len(added) == sum(map(len, added.values())) else None

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        """Return the element that an operation enqueues or dequeues as a set, which may be
        empty."""
        return frozenset() if value is None else frozenset({value})

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Return the value unchanged, because an enqueue has no result to remove."""
        return value

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Return REMOVED if the operation's element is in `dropped`, and otherwise its value."""
        return REMOVED if value in dropped else value


class _SingleValueModel:
    """The model of one value of an unordered queue. The state is its number of copies."""

    recurs = True

    def init(self) -> int:
        return 0

    def step(self, state: int, f: str, value: Any, known: bool) -> Any:
        if f == "enqueue":
            return state + 1
        return state - 1 if state else INCONSISTENT

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, without a search."""
        added = [op for op in operations if op.f == "enqueue"]
        return _enqueues_cover_dequeues(added, [op for op in operations if op.f == "dequeue"])


def _enqueues_cover_dequeues(added: Iterable[Operation], taken: Iterable[Operation]) -> bool:
    """Return whether each dequeue of a value can be matched with an enqueue that may precede it."""
    return never_negative(0, ((op.call, 1) for op in added), ((op.ret, 1) for op in taken))


def _may_be_empty(found_empty: Sequence[Operation], occupied: Iterable[tuple[int, int]]) -> bool:
    """Return whether each operation spans an instant at which the queue may have been empty.

    `occupied` has the intervals in which some element was certainly in the queue.
    """
    covered: list[tuple[int, int]] = []
    for start, end in sorted(occupied):
        if covered and start < covered[-1][1]:
            covered[-1] = covered[-1][0], max(covered[-1][1], end)
        elif start < end:
            covered.append((start, end))
    for op in found_empty:
        i = bisect_left(covered, (op.call,))  # the intervals before index i began earlier
        if i and covered[i - 1][1] > op.ret:
            return False
    return True
