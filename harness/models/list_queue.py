"""A list that is used as a queue.

A search that pushes elements in a wrong order notices only when they are popped, many steps later.
So if each element is pushed once, the whole history is analyzed first. That bounds when each
element entered and left the queue, and a push that contradicts the bounds is rejected at once.

Elements leave in the order in which they entered, and the reply to a push shows how many had left
by then. So the bounds of one element narrow those of others: see `narrow`.
"""

from __future__ import annotations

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

ROUNDS_MAX: Final = 16


class Stay:
    """What is known of an element's stay, if it entered: the positions of the history between which
    it entered (`in_lo`, `in_hi`) and left (`out_lo`, `out_hi`), and its number among all that
    entered (`at_lo`, `at_hi`). `length`: that of the queue after it entered, or None.

    Of an element that may not have entered (`sure` is False) the upper bounds are OPEN: it implies
    nothing for others.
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

    def returned(self, call: int, ret: int, *, left: bool) -> None:
        """Note that an operation returned it; `left`: and removed it."""
        self.sure = True
        self.in_hi = min(self.in_hi, ret)
        self.out_lo = max(self.out_lo, call)
        if left:
            self.out_hi = min(self.out_hi, ret)


Bound = Callable[[Stay], int]
# One element entered before another if the first of these of it is below the second of the other.
ORDERS: Final[Sequence[tuple[Bound, Bound]]] = (
    (lambda s: s.in_hi, lambda s: s.in_lo),
    (lambda s: s.out_hi, lambda s: s.out_lo),
    (lambda s: s.at_hi, lambda s: s.at_lo),
)


class _Greatest:
    """The greatest value of those with a smaller key."""

    def __init__(self, pairs: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(pairs)
        self._keys = [key for key, _ in ordered]
        self._values = [0, *accumulate((value for _, value in ordered), max)]

    def below(self, bound: int) -> int:
        return self._values[bisect_left(self._keys, bound)]


class _Least:
    """The least value of those with a greater key."""

    def __init__(self, pairs: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(pairs, reverse=True)
        self._keys = [-key for key, _ in ordered]
        self._values = [OPEN, *accumulate((value for _, value in ordered), min)]

    def above(self, bound: int) -> int:
        return self._values[bisect_left(self._keys, -bound)]


def narrow(stays: Sequence[Stay]) -> None:
    """Narrow the bounds until nothing changes any more (or for `ROUNDS_MAX` rounds)."""
    for s in stays:
        if s.sure:
            s.at_hi = min(s.at_hi, len(stays))
    for _ in range(ROUNDS_MAX):
        known = [s.bounds() for s in stays]
        _by_counting(stays)
        for hi, lo in ORDERS:
            _by_order(stays, hi, lo)
        _by_lengths(stays)
        _by_numbers(stays)
        if known == [s.bounds() for s in stays]:
            return


def _by_counting(stays: Sequence[Stay]) -> None:
    """An element's number is greater than how many certainly entered, or left, before it; after an
    answered push as many had left as its number exceeds the length."""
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


def _by_order(stays: Sequence[Stay], hi: Bound, lo: Bound) -> None:
    """One that entered before another also left before it."""
    in_before = _Greatest((hi(s), s.in_lo) for s in stays)
    out_before = _Greatest((hi(s), s.out_lo) for s in stays)
    in_after = _Least((lo(s), s.in_hi) for s in stays)
    out_after = _Least((lo(s), s.out_hi) for s in stays)
    for s in stays:
        s.in_lo = max(s.in_lo, in_before.below(lo(s)))
        s.out_lo = max(s.out_lo, out_before.below(lo(s)))
        if s.sure:
            s.in_hi = min(s.in_hi, in_after.above(hi(s)))
            s.out_hi = min(s.out_hi, out_after.above(hi(s)))


def _by_lengths(stays: Sequence[Stay]) -> None:
    """When an answered push took effect, exactly the elements up to some number had left."""
    answered = [(s, s.at_lo - s.length, s.at_hi - s.length) for s in stays if s.length is not None]
    gone = _Greatest((s.at_hi, s.out_lo) for s in stays)
    there = _Least((s.at_lo, s.out_hi) for s in stays)
    after = _Least((least, s.in_hi) for s, least, _ in answered)
    before = _Greatest((most, s.in_lo) for s, _, most in answered)
    late = _Greatest((s.in_hi, least) for s, least, _ in answered)
    early = _Least((s.in_lo, most) for s, _, most in answered)
    for s, least, most in answered:
        s.in_lo = max(s.in_lo, gone.below(least + 1))
        s.in_hi = min(s.in_hi, there.above(most))
    for s in stays:
        s.out_lo = max(s.out_lo, before.below(s.at_lo))
        s.at_lo = max(s.at_lo, 1 + late.below(s.out_lo))
        if s.sure:
            s.out_hi = min(s.out_hi, after.above(s.at_hi - 1))
            s.at_hi = min(s.at_hi, early.above(s.out_hi))


def _by_numbers(stays: Sequence[Stay]) -> None:
    """As many elements as there are first numbers take them all, if no others can have them, or if
    they themselves can have no others."""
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

    recurs = True
    removals = frozenset({"pop"})

    def init(self) -> tuple[Any, ...]:
        return ()

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "push":
            element, length = pushed(value)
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
            return frozenset({pushed(value)[0]})
        if not known or value is None:
            return frozenset()
        return frozenset(value if f == "read" else {value})

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Drop the length of a push. A bare list would be read as [element, length]."""
        if f != "push":
            return value
        element = pushed(value)[0]
        return (element, None) if isinstance(element, tuple) else element

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """The others stay in their order, but lengths are not what they were."""
        if f == "read":
            return tuple(v for v in value if v not in dropped) if known else value
        if not dropped.isdisjoint(self.mentions(f, value, known)):
            return REMOVED
        return self.forget(f, value, known)

    def constrained(self, operations: Sequence[Operation]) -> Model:
        """Elements leave in the order in which they entered, which tells much of the order of their
        pushes, see `narrow`; and pops of unknown outcome took only what nobody else returned."""
        elements = [pushed(e.value)[0] for e in operations if e.f == "push"]
        if len(set(elements)) != len(elements):
            return self
        return _Ordered(_Known(operations))


def pushed(value: Any) -> tuple[Any, int | None]:
    """Return (element, length after it, if it is known) of a push."""
    return value if isinstance(value, tuple) else (value, None)


class _Known:
    """What a history with unique elements tells of them. By element: its `stays`, its own bit, the
    bits of those that must have entered before it (`before`) and of those that must not (`ahead`).
    `returned`: those that no pop of unknown outcome took."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        certain = [e for e in operations if e.known and e.ret != OPEN]
        # No pop of unknown outcome after the last read would explain anything.
        last = last_read(certain)
        self.stays = _stays(operations, certain, last)
        self.bits = {v: 1 << i for i, v in enumerate(self.stays)}
        self.returned = {e.value for e in certain if e.f == "pop"}
        self.returned.update(last.value if last is not None else ())
        self.before = self._before(certain)
        self.ahead = dict.fromkeys(self.stays, 0)
        self._order_unseen(operations, last)

    def _before(self, certain: Sequence[Operation]) -> dict[Any, int]:
        before = dict.fromkeys(self.stays, 0)
        for hi, lo in ORDERS:
            ending = sorted((hi(s), self.bits[v]) for v, s in self.stays.items())
            entered, i = 0, 0
            for v, s in sorted(self.stays.items(), key=lambda item: lo(item[1])):
                while i < len(ending) and ending[i][0] < lo(s):
                    entered |= ending[i][1]
                    i += 1
                before[v] |= entered
        for read in (e for e in certain if e.f == "read"):
            entered = 0
            for v in read.value:
                if v in before:
                    before[v] |= entered
                    entered |= self.bits[v]
        return {v: earlier & ~self.bits[v] for v, earlier in before.items()}

    def _order_unseen(self, operations: Sequence[Operation], last: Operation | None) -> None:
        """Elements that may not have entered, and that nobody saw, are alike: let them enter in the
        order of their calls. If the last read did not see them, each was taken by a pop of unknown
        outcome, before those that it saw."""
        seen = {v for e in operations if e.known for v in _returns(e)}
        seen.update(pushed(e.value)[0] for e in operations if e.f == "push" and e.known)
        unseen = sorted((s.in_lo, self.bits[v], v) for v, s in self.stays.items()
                        if not s.sure and v not in seen)  # fmt: skip
        takers = sum(e.f == "pop" and not (e.known and e.ret != OPEN) for e in operations)
        left = sum(self.bits[v] for v in last.value if v in self.bits) if last is not None else 0
        earlier = 0
        for i, (_, bit, v) in enumerate(unseen):
            self.before[v] |= earlier
            self.ahead[v] = left
            if last is not None and i >= takers:
                self.before[v] |= 1 << len(self.bits)  # never
            earlier = bit


def _returns(e: Operation) -> tuple[Any, ...]:
    return e.value if e.f == "read" else (e.value,) if e.f == "pop" and e.value is not None else ()


def _stays(
    operations: Sequence[Operation], certain: Sequence[Operation], last: Operation | None
) -> dict[Any, Stay]:
    stays: dict[Any, Stay] = {}
    for e in operations:
        if e.f == "push":
            element, length = pushed(e.value)
            stays[element] = Stay(e.call, e.ret, length if e.ret != OPEN else None)
    for e in certain:
        for v in _returns(e):
            if v in stays:
                stays[v].returned(e.call, e.ret, left=e.f == "pop")
    if last is not None:
        for v, s in stays.items():
            if v in last.value:
                s.out_lo = OPEN
            elif s.sure:
                s.out_hi = min(s.out_hi, last.ret)
    narrow(list(stays.values()))
    return stays


class _Ordered:
    """A `ListQueue` whose elements are pushed once. A state is (number of the sequence of all
    elements pushed so far, how many of them were popped). `bytes_kept`: of the sequences."""

    recurs = True

    def __init__(self, known: _Known) -> None:
        self._known = known
        self._sequences: list[tuple[Any, ...]] = [()]
        self._entered = [0]  # the elements of each sequence, as bits
        self._numbers: dict[tuple[int, Any], int] = {}
        self.bytes_kept = 0

    def init(self) -> tuple[int, int]:
        return 0, 0

    def step(self, state: tuple[int, int], f: str, value: Any, known: bool) -> Any:
        number, popped = state
        sequence = self._sequences[number]
        if f == "push":
            element, length = pushed(value)
            if known and length is not None and length != len(sequence) - popped + 1:
                return INCONSISTENT
            entered, all_, stay = self._entered[number], self._known, self._known.stays[element]
            if all_.before[element] & ~entered or all_.ahead[element] & entered:
                return INCONSISTENT
            if not stay.at_lo <= len(sequence) + 1 <= stay.at_hi:
                return INCONSISTENT
            return self._extended(number, element, all_.bits[element]), popped
        if f == "pop":
            empty = popped == len(sequence)
            if known and (None if empty else sequence[popped]) != value:
                return INCONSISTENT
            if not known and not empty and sequence[popped] in self._known.returned:
                return INCONSISTENT
            return state if empty else (number, popped + 1)
        if f == "read":
            return state if not known or tuple(value) == sequence[popped:] else INCONSISTENT
        raise unknown_operation("list-queue", f, "push, pop and read")

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

    def _extended(self, number: int, element: Any, bit: int) -> int:
        known = self._numbers.get((number, element))
        if known is None:
            known = self._numbers[number, element] = len(self._sequences)
            self._sequences.append((*self._sequences[number], element))
            self.bytes_kept += sys.getsizeof(self._sequences[-1]) + 200
            self._entered.append(self._entered[number] | bit)
        return known
