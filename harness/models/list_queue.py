"""A list used as a queue, and the analysis that prunes its search.

A search that pushes elements in the wrong order notices only when they are popped, many steps
later. So if each element is pushed once, the whole history is analyzed first. That bounds when each
element entered and left the queue, and a push that contradicts the bounds is rejected immediately.

Elements leave in the order in which they entered, and the length that a push returns shows how many
had left by then. So the bounds of one element narrow those of others: see `tighten_bounds`.

For example, with positions in the history as [invocation, completion]:

    push a  [0, 3]      pop -> b  [4, 5]
    push b  [1, 2]      pop -> a  [6, 7]

The pushes overlap, so a plain search may try a first. But b left by position 5 and a left after
position 6, so b has rank 1 and a has rank 2. Pushing a first is rejected at once.
"""

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import accumulate
from typing import Any, Final

from harness.history.columns import OPEN
from harness.models.base import (
    INCONSISTENT,
    REMOVED,
    Model,
    Operation,
    last_read,
    require_list,
    require_number,
    unknown_operation,
)
from harness.models.signatures import OBSERVES, RETURNS, Signature, Signatures

# Limits the rounds of `tighten_bounds`. Stopping early is safe: looser bounds only prune less.
MAX_ROUNDS: Final = 16


class ElementBounds:
    """Bounds on an element's time in the queue, assuming that it entered.

    Attributes:
        in_lo, in_hi: The positions in the history between which it entered.
        out_lo, out_hi: The positions between which it left.
        at_lo, at_hi: The bounds of its rank among all elements that entered, counted from 1.
        length: The length of the queue after it entered, or None if that is unknown.
        sure: Whether it certainly entered. If not, its upper bounds are infinite (`OPEN`), so that
            it does not constrain other elements.
    """

    __slots__ = ("at_hi", "at_lo", "in_hi", "in_lo", "length", "out_hi", "out_lo", "sure")

    def __init__(self, call: int, ret: int, length: int | None) -> None:
        self.sure = ret != OPEN
        self.length = length
        self.in_lo, self.in_hi = call, ret
        self.out_lo, self.out_hi = call, OPEN
        self.at_lo, self.at_hi = 1, OPEN

    def bounds(self) -> tuple[int, ...]:
        return self.in_lo, self.in_hi, self.out_lo, self.out_hi, self.at_lo, self.at_hi

    def record_returned(self, call: int, ret: int, *, left: bool) -> None:
        """Record that an operation returned the element, and also removed it if `left`."""
        self.sure = True
        self.in_hi = min(self.in_hi, ret)
        self.out_lo = max(self.out_lo, call)
        if left:
            self.out_hi = min(self.out_hi, ret)


Bound = Callable[[ElementBounds], int]
# Pairs of (upper, lower) bounds on an element's time of entry, time of removal, and rank in the
# order of entry. Element a entered the queue before b if upper(a) < lower(b) for any pair.
ORDERS: Final[Sequence[tuple[Bound, Bound]]] = (
    (lambda s: s.in_hi, lambda s: s.in_lo),
    (lambda s: s.out_hi, lambda s: s.out_lo),
    (lambda s: s.at_hi, lambda s: s.at_lo),
)


class _PrefixMax:
    """Answers queries for the greatest value whose key is below a bound."""

    def __init__(self, pairs: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(pairs)
        self._keys = [key for key, _ in ordered]
        self._values = [0, *accumulate((value for _, value in ordered), max)]

    def below(self, bound: int) -> int:
        return self._values[bisect_left(self._keys, bound)]


class _SuffixMin:
    """Answers queries for the least value whose key is above a bound."""

    def __init__(self, pairs: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(pairs, reverse=True)
        self._keys = [-key for key, _ in ordered]
        self._values = [OPEN, *accumulate((value for _, value in ordered), min)]

    def above(self, bound: int) -> int:
        return self._values[bisect_left(self._keys, -bound)]


def tighten_bounds(stays: Sequence[ElementBounds]) -> None:
    """Narrow the bounds on when, and in which order, each element entered and left the queue.

    This repeats until a fixed point is reached, or for at most `MAX_ROUNDS` rounds.
    """
    for s in stays:
        if s.sure:
            s.at_hi = min(s.at_hi, len(stays))
    for _ in range(MAX_ROUNDS):
        previous = [s.bounds() for s in stays]
        _tighten_by_counting(stays)
        for hi, lo in ORDERS:
            _tighten_by_fifo_order(stays, hi, lo)
        _tighten_by_lengths(stays)
        _tighten_by_ranks(stays)
        if previous == [s.bounds() for s in stays]:
            return


def _tighten_by_counting(stays: Sequence[ElementBounds]) -> None:
    """Bound each element's rank in push order by counting those that must, or may, precede it.

    For a push that returned a length, rank = length + the number of elements that had left.
    """
    in_lo, in_hi = sorted(s.in_lo for s in stays), sorted(s.in_hi for s in stays)
    out_lo, out_hi = sorted(s.out_lo for s in stays), sorted(s.out_hi for s in stays)
    for s in stays:
        s.out_lo = max(s.out_lo, s.in_lo)
        s.at_lo = max(s.at_lo, 1 + bisect_left(in_hi, s.in_lo), 1 + bisect_left(out_hi, s.out_lo))
        if not s.sure:
            continue
        s.in_hi = min(s.in_hi, s.out_hi)
        s.at_hi = min(s.at_hi, bisect_right(in_lo, s.in_hi), bisect_right(out_lo, s.out_hi))
        if s.length is not None:
            may_have_left = bisect_right(out_lo, s.in_hi) - (s.out_lo <= s.in_hi)
            s.at_lo = max(s.at_lo, s.length + bisect_left(out_hi, s.in_lo))
            s.at_hi = min(s.at_hi, s.length + may_have_left)


def _tighten_by_fifo_order(stays: Sequence[ElementBounds], hi: Bound, lo: Bound) -> None:
    """Apply FIFO order: an element that entered before another also left before it."""
    in_before = _PrefixMax((hi(s), s.in_lo) for s in stays)
    out_before = _PrefixMax((hi(s), s.out_lo) for s in stays)
    in_after = _SuffixMin((lo(s), s.in_hi) for s in stays)
    out_after = _SuffixMin((lo(s), s.out_hi) for s in stays)
    for s in stays:
        s.in_lo = max(s.in_lo, in_before.below(lo(s)))
        s.out_lo = max(s.out_lo, out_before.below(lo(s)))
        if s.sure:
            s.in_hi = min(s.in_hi, in_after.above(hi(s)))
            s.out_hi = min(s.out_hi, out_after.above(hi(s)))


def _tighten_by_lengths(stays: Sequence[ElementBounds]) -> None:
    """Order pushes against pops, using the queue lengths that pushes returned.

    An element's rank is its position in the order of pushes. When an element was pushed, exactly
    the elements with ranks up to (its rank - length) had left.
    """
    # (element, minimum and maximum number of elements that had left when it was pushed)
    with_length = [
        (s, s.at_lo - s.length, s.at_hi - s.length) for s in stays if s.length is not None
    ]
    gone = _PrefixMax((s.at_hi, s.out_lo) for s in stays)
    there = _SuffixMin((s.at_lo, s.out_hi) for s in stays)
    after = _SuffixMin((min_popped, s.in_hi) for s, min_popped, _ in with_length)
    before = _PrefixMax((max_popped, s.in_lo) for s, _, max_popped in with_length)
    late = _PrefixMax((s.in_hi, min_popped) for s, min_popped, _ in with_length)
    early = _SuffixMin((s.in_lo, max_popped) for s, _, max_popped in with_length)
    # Number the elements in push order. A push happened after the elements up to number
    # `min_popped` left the queue, and before any element above number `max_popped` left.
    for s, min_popped, max_popped in with_length:
        s.in_lo = max(s.in_lo, gone.below(min_popped + 1))
        s.in_hi = min(s.in_hi, there.above(max_popped))
    # Conversely, an element left the queue after every push whose returned length still counted it,
    # and before every push whose length no longer did.
    for s in stays:
        s.out_lo = max(s.out_lo, before.below(s.at_lo))
        s.at_lo = max(s.at_lo, 1 + late.below(s.out_lo))
        if s.sure:
            s.out_hi = min(s.out_hi, after.above(s.at_hi - 1))
            s.at_hi = min(s.at_hi, early.above(s.out_hi))


def _tighten_by_ranks(stays: Sequence[ElementBounds]) -> None:
    """Apply the pigeonhole principle to the elements' ranks (their positions in push order).

    If n elements must have ranks up to n, no other element has such a rank. If only n elements can
    have those ranks, they must take them.
    """
    at_lo, at_hi = sorted(s.at_lo for s in stays), sorted(s.at_hi for s in stays)
    sure = sum(s.sure for s in stays)
    taken = [n for n in range(1, len(stays) + 1) if bisect_right(at_hi, n) >= n]
    alone = [n for n in range(1, sure + 1) if bisect_right(at_lo, n) <= n]
    for s in stays:
        i = bisect_left(taken, s.at_hi)
        if i > 0:
            s.at_lo = max(s.at_lo, taken[i - 1] + 1)
        i = bisect_left(alone, s.at_lo)
        if s.sure and i < len(alone):
            s.at_hi = min(s.at_hi, alone[i])


class ListQueue:
    """A list used as a FIFO queue, which can also be read in full. `push` appends v, and completes
    with v or (v, new length). `pop` removes and returns the first element, or returns None if the
    list is empty. `read` returns all elements. The list starts empty."""

    signatures: Signatures = {
        "push": Signature(1, (int,), "write"),
        "pop": RETURNS,
        "read": OBSERVES,
    }
    recurs = True
    removals = frozenset({"pop"})

    def init(self) -> tuple[Any, ...]:
        return ()

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "push":
            element, length = parse_push(value)
            if known and length is not None and length != len(state) + 1:
                return INCONSISTENT
            return (*state, element)
        if f == "pop":
            if known and (state[0] if state else None) != value:
                return INCONSISTENT
            return state[1:]
        if f == "read":
            return state if not known or tuple(value) == state else INCONSISTENT
        raise unknown_operation("list-queue", f, "push, pop and read")

    def validate(self, f: str, value: Any, known: bool) -> None:
        """Raise ValueError for a value of the wrong type."""
        if f == "push" and isinstance(value, tuple):
            require_list(value, "an element, or [element, length]", 2)
            if value[1] is not None:
                require_number(value[1], "length")
        elif f == "read" and known:
            require_list(value, "a list of elements")

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        if f == "push":
            return frozenset({parse_push(value)[0]})
        if not known or value is None:
            return frozenset()
        return frozenset(value if f == "read" else {value})

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Drop the length from a push's value.

        An element that is itself a list stays wrapped, or it would be read as [element, length].
        """
        if f != "push":
            return value
        element = parse_push(value)[0]
        return (element, None) if isinstance(element, tuple) else element

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Remove the dropped values. Also remove the reported lengths, which counted those
        values."""
        if f == "read":
            return tuple(v for v in value if v not in dropped) if known else value
        if not dropped.isdisjoint(self.mentions(f, value, known)):
            return REMOVED
        return self.forget(f, value, known)

    def constrained(self, operations: Sequence[Operation]) -> Model:
        """Return a model that prunes impossible push orders, if the elements are unique.

        The order of pops constrains the order of pushes (see `tighten_bounds`), and a pop of
        unknown outcome can only have removed an element that no other operation accounts for.
        """
        elements = [parse_push(e.value)[0] for e in operations if e.f == "push"]
        if len(set(elements)) != len(elements):
            return self
        return _PruningQueue(_PushConstraints(operations))


def parse_push(value: Any) -> tuple[Any, int | None]:
    """Return (element, queue length after the push or None) from a push's value."""
    return value if isinstance(value, tuple) else (value, None)


class _PushConstraints:
    """The constraints that a history with unique elements puts on the order of its pushes.

    Attributes:
        stays: For each element, bounds on when it entered and left the queue.
        bits: The bit that represents each element in the bit sets.
        before: For each element, the elements that must have entered before it.
        ahead: For each element, the elements that must not have entered before it.
        returned: The elements that no pop of unknown outcome can have removed.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        certain = [e for e in operations if e.known and e.ret != OPEN]
        # A pop of unknown outcome that takes effect after the final read explains nothing, so the
        # elements of that read count as returned.
        last = last_read(certain)
        self.stays = _element_bounds(operations, certain, last)
        self.bits = {v: 1 << i for i, v in enumerate(self.stays)}
        self.returned = {e.value for e in certain if e.f == "pop"}
        self.returned.update(last.value if last is not None else ())
        self.before = self._compute_predecessors(certain)
        self.ahead = dict.fromkeys(self.stays, 0)
        self._order_unobserved_pushes(operations, last)

    def _compute_predecessors(self, certain: Sequence[Operation]) -> dict[Any, int]:
        """Return, for each element, the bit set of the elements that must have entered before
        it."""
        before = dict.fromkeys(self.stays, 0)
        for hi, lo in ORDERS:
            ending = sorted((hi(s), self.bits[v]) for v, s in self.stays.items())
            entered, i = 0, 0
            for v, s in sorted(self.stays.items(), key=lambda item: lo(item[1])):
                while i < len(ending) and ending[i][0] < lo(s):
                    entered |= ending[i][1]
                    i += 1
                before[v] |= entered
        # A read lists the elements in the order in which they entered.
        for read in (e for e in certain if e.f == "read"):
            entered = 0
            for v in read.value:
                if v in before:
                    before[v] |= entered
                    entered |= self.bits[v]
        return {v: earlier & ~self.bits[v] for v, earlier in before.items()}

    def _order_unobserved_pushes(
        self, operations: Sequence[Operation], last: Operation | None
    ) -> None:
        """Break the symmetry between unobserved pushes of unknown outcome.

        They are interchangeable, so they enter in order of invocation. If a final read lacks them,
        each needs a pop of unknown outcome, and must precede the elements that the read returned.
        """
        seen = {v for e in operations if e.known for v in _returned_elements(e)}
        seen.update(parse_push(e.value)[0] for e in operations if e.f == "push" and e.known)
        unseen = sorted(
            (s.in_lo, self.bits[v], v)
            for v, s in self.stays.items()
            if not s.sure and v not in seen
        )
        unknown_pops = sum(e.f == "pop" and not (e.known and e.ret != OPEN) for e in operations)
        left = sum(self.bits[v] for v in last.value if v in self.bits) if last is not None else 0
        earlier = 0
        for i, (_, bit, v) in enumerate(unseen):
            self.before[v] |= earlier
            self.ahead[v] = left
            if last is not None and i >= unknown_pops:
                # no element has this bit, so this push is never allowed
                self.before[v] |= 1 << len(self.bits)
            earlier = bit


def _returned_elements(e: Operation) -> tuple[Any, ...]:
    return e.value if e.f == "read" else (e.value,) if e.f == "pop" and e.value is not None else ()


def _element_bounds(
    operations: Sequence[Operation], certain: Sequence[Operation], last: Operation | None
) -> dict[Any, ElementBounds]:
    """Return for each pushed element the bounds on when it entered and left the queue.

    Args:
        certain: The operations whose outcome is known.
        last: The final read, if there is one.
    """
    stays: dict[Any, ElementBounds] = {}
    for e in operations:
        if e.f == "push":
            element, length = parse_push(e.value)
            stays[element] = ElementBounds(e.call, e.ret, length if e.ret != OPEN else None)
    for e in certain:
        for v in _returned_elements(e):
            if v in stays:
                stays[v].record_returned(e.call, e.ret, left=e.f == "pop")
    if last is not None:
        for v, s in stays.items():
            if v in last.value:
                s.out_lo = OPEN
            elif s.sure:
                s.out_hi = min(s.out_hi, last.ret)
    tighten_bounds(list(stays.values()))
    return stays


class _PruningQueue:
    """A `ListQueue` with unique elements that rejects push orders which the history rules out.

    A state is (the id of the sequence of all pushed elements, the number of popped elements).

    Attributes:
        bytes_kept: An estimate of the memory that the stored sequences use.
    """

    recurs = True

    def __init__(self, constraints: _PushConstraints) -> None:
        self._constraints = constraints
        self._sequences: list[tuple[Any, ...]] = [()]
        self._entered = [0]  # for each sequence of pushed elements, the bit set of its elements
        self._sequence_ids: dict[tuple[int, Any], int] = {}
        self.bytes_kept = 0

    def init(self) -> tuple[int, int]:
        return 0, 0

    def step(self, state: tuple[int, int], f: str, value: Any, known: bool) -> Any:
        sequence_id, popped = state
        sequence = self._sequences[sequence_id]
        if f == "push":
            element, length = parse_push(value)
            if known and length is not None and length != len(sequence) - popped + 1:
                return INCONSISTENT
            entered, constraints, bounds = (
                self._entered[sequence_id],
                self._constraints,
                self._constraints.stays[element],
            )
            if constraints.before[element] & ~entered or constraints.ahead[element] & entered:
                return INCONSISTENT
            if not bounds.at_lo <= len(sequence) + 1 <= bounds.at_hi:
                return INCONSISTENT
            return self._intern_extended_sequence(
                sequence_id, element, constraints.bits[element]
            ), popped
        if f == "pop":
            empty = popped == len(sequence)
            if known and (None if empty else sequence[popped]) != value:
                return INCONSISTENT
            if not known and not empty and sequence[popped] in self._constraints.returned:
                return INCONSISTENT
            return state if empty else (sequence_id, popped + 1)
        if f == "read":
            return state if not known or tuple(value) == sequence[popped:] else INCONSISTENT
        raise unknown_operation("list-queue", f, "push, pop and read")

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

    def _intern_extended_sequence(self, sequence_id: int, element: Any, bit: int) -> int:
        """Return the id of a sequence of pushed elements plus one more, storing it on first use."""
        extended_id = self._sequence_ids.get((sequence_id, element))
        if extended_id is None:
            extended_id = self._sequence_ids[sequence_id, element] = len(self._sequences)
            self._sequences.append((*self._sequences[sequence_id], element))
            self.bytes_kept += sys.getsizeof(self._sequences[-1]) + 200
            self._entered.append(self._entered[sequence_id] | bit)
        return extended_id
