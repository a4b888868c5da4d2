"""Lists that are used as queues, whose elements are pushed once: most need no search.

Without the lengths that pushes were answered, such a list is a FIFO queue, and four conditions
suffice (Henzinger, Sezgin & Vafeiadis 2013, see native/linearizability/fifo.hpp): what they refute
is refuted. With the lengths no such conditions are known. Then an order of all operations is
constructed, by what the lengths imply for it, and is checked by itself: it is a linearization if
every operation fits. Which element is best next is a guess. An early wrong one is seldom undone by
trying the others in turn, so the construction soon starts again with other guesses, and with those
elements earlier that came too late. Where no order is found, only a search can tell.
"""

from __future__ import annotations

import random
from array import array
from bisect import bisect_right, insort
from collections import deque
from collections.abc import Hashable, Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple, cast

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Outcome
from harness.checkers.linearizability.search import outcome_of
from harness.history.columns import OPEN
from harness.models.base import FIRST, INSERT, REMOVE, last_read
from harness.models.list_queue import pushed
from harness.native import _core

ELEMENTS_MAX: Final = 1_000  # of which an order is constructed
TRIES: Final = 1.4  # for each element, before the construction starts again
GUESSED: Final = 16  # positions by which a guess may differ from the first one
EARLIER: Final = 3  # positions by which an element is tried earlier that came too late
ATTEMPTS: Final = 120  # to construct the order of a key
WORK: Final = 700_000  # elements looked at by all constructions after the first ones: about 1 s


def decided(keys: Sequence[Sequence[Entry]]) -> list[Outcome | None]:
    """Return the outcome of each key of a `ListQueue`, or None where only a search can tell. The
    keys share the time for constructions after the first one of each."""
    found: list[Outcome | None] = []
    hard: dict[int, _Order] = {}
    work = WORK
    for k, entries in enumerate(keys):
        outcome = _soon_decided(entries)
        if isinstance(outcome, _Order):
            work += outcome.work
            if outcome.constructed(0):
                outcome = Outcome(True, "construction")
            else:
                hard[k], outcome = outcome, None
        found.append(outcome)
    for attempt in range(1, ATTEMPTS):
        for k, order in list(hard.items()):
            work -= order.work
            if work > 0 and order.constructed(attempt):
                found[k] = Outcome(True, "construction")
                del hard[k]
    return found


def _soon_decided(entries: Sequence[Entry]) -> Outcome | _Order | None:
    """Return the outcome of one key, or what an order is to be constructed of."""
    names = [pushed(e.value)[0] for e in entries if e.f == "push"]
    if len(set(names)) != len(names):
        return None
    certain = [e for e in entries if e.known and e.ret != OPEN]
    last = cast(Entry | None, last_read(certain))
    whole = not any(
        (e.f == "push" and pushed(e.value)[1] is not None)
        or (e.f == "read" and e.known and e is not last)
        or (e.known and e.ret == OPEN)
        for e in entries
    )
    outcome = _as_container(entries, last)
    if outcome.valid is False:
        return outcome if whole and last is None else Outcome(False, "fifo")
    if outcome.valid and whole:
        return outcome
    if len(names) > ELEMENTS_MAX or any(e.f == "read" and e.known and e is not last
                                        for e in entries):  # fmt: skip
        return None
    # A construction indexes its tables by length, so an impossible one is left to the search.
    lengths = (pushed(e.value)[1] for e in entries if e.f == "push")
    if any(n is not None and not (0 < n <= len(names) and type(n) is int) for n in lengths):
        return None
    return _Order(entries, last)


def read_of(last: Entry | None) -> tuple[Hashable, ...]:
    """Return what the last read returned; nothing if there was none."""
    return cast(tuple[Hashable, ...], last.value) if last is not None else ()


class _Order:
    """An order of all operations of one key, which has no other read than the last one. `work`: how
    many elements one construction looks at."""

    def __init__(self, entries: Sequence[Entry], last: Entry | None) -> None:
        self._entries = entries
        self._last = [last] if last is not None else []
        self._empty = [e for e in entries if e.f == "pop" and e.ret != OPEN and e.value is None]
        self._takers = [e for e in entries if e.f == "pop" and e.ret == OPEN]
        pops = {e.value: e for e in entries if e.f == "pop" and e.ret != OPEN}
        left = {name: i for i, name in enumerate(read_of(last))}
        # Where nobody read what is left, it is what nobody can have taken.
        unread = 0 if last is None and not self._takers else None
        end = OPEN if last is None else last.ret
        self._elements = [
            _Element(e, pops.get(name), left.get(name, unread), end)
            for e in entries
            if e.f == "push"
            for name in pushed(e.value)[:1]
            if e.ret != OPEN or name in pops or name in left
        ]
        self.work = len(self._elements) ** 2

    def constructed(self, attempt: int) -> bool:
        """Return whether an order is found. Each attempt makes other guesses."""
        made = _Construction(self._elements, self._empty, self._takers, attempt)
        if not made.succeeds(int(TRIES * len(self._elements))):
            return False
        return is_linearization([*made.order(), *self._last], self._entries)


def is_linearization(order: Sequence[Entry], entries: Sequence[Entry]) -> bool:
    """Return whether an order of operations has all that completed, respects real time, and gives
    every answer."""
    if sum(e.ret != OPEN for e in order) != sum(e.ret != OPEN and e.known for e in entries):
        return False
    inside: deque[Hashable] = deque()
    now = -1
    for e in order:
        now = max(now, e.call)
        if now > e.ret:
            return False
        if e.f == "push":
            element, length = pushed(e.value)
            inside.append(element)
            if e.known and length not in (None, len(inside)):
                return False
        elif e.f == "pop":
            removed = inside.popleft() if inside else None
            if e.known and removed != e.value:
                return False
        elif tuple(inside) != e.value:
            return False
    return True


def _as_container(entries: Sequence[Entry], last: Entry | None) -> Outcome:
    """Judge the operations as those of a FIFO queue: what the last read returned is removed after
    it, and then there is nothing left. Other reads, and lengths, are left out."""
    left = read_of(last)
    room = 2 * len(left) + 3  # between two positions
    numbers: dict[Hashable, int] = {}
    call, ret, kind, value = array("q"), array("q"), array("i"), array("i")

    def add(begin: int, end: int, what: int, element: Any) -> None:
        call.append(begin)
        ret.append(end)
        kind.append(what)
        value.append(-1 if element is None else numbers.setdefault(element, len(numbers)))

    for e in entries:
        end = OPEN if e.ret == OPEN else e.ret * room
        if e.f == "push":
            add(e.call * room, end, INSERT, pushed(e.value)[0])
        elif e.f == "pop":
            add(e.call * room, end, REMOVE, e.value if e.ret != OPEN else None)
    if last is not None:
        for i, element in enumerate((*left, None)):
            add(last.ret * room + 2 * i + 1, last.ret * room + 2 * i + 2, REMOVE, element)
    (found,) = _core.containers(FIRST, call, ret, None, kind, value, 1)
    return outcome_of(*found)


class _Element:
    """An element that entered: the positions between which it did and between which it left, and
    the length of the queue after it entered, None if that is not known. `taken`: it left by a pop
    of unknown outcome. `earlier`: positions by which it is to enter earlier than it seems."""

    __slots__ = (
        "earlier", "in_call", "in_ret", "latest", "length", "out_call", "out_ret", "pop", "push",
        "taken",
    )  # fmt: skip

    def __init__(self, push: Entry, pop: Entry | None, place: int | None, last: int) -> None:
        self.push, self.pop = push, pop
        self.in_call, self.in_ret = push.call, push.ret
        self.latest: float = OPEN
        self.earlier = 0
        self.length = pushed(push.value)[1] if push.ret != OPEN else None
        self.taken = pop is None and place is None
        self.out_call, self.out_ret = push.call, last
        if pop is not None:
            self.out_call, self.out_ret = pop.call, pop.ret
        elif place is not None:
            self.out_call = self.out_ret = OPEN + place  # in the order of the last read
        self.in_ret = min(self.in_ret, self.out_ret, last)


class _Step(NamedTuple):
    """The construction after an element entered: `now` is the earliest position at which it can
    have, `gone` the number of those that had left. `others`: what could have entered instead, with
    the same of each, the best one last."""

    element: _Element
    now: int
    gone: int
    others: list[tuple[_Element, int, int]]


class _Construction:
    """Puts the elements of one key in the order in which they entered. The lengths tell how many
    had left when one entered, so that this orders all operations. First goes the element that must
    enter first by its number: the length, and how many can have left before its push returned.
    """

    def __init__(
        self,
        elements: Sequence[_Element],
        empty: Sequence[Entry],
        takers: Sequence[Entry],
        attempt: int,
    ) -> None:
        """`empty`: the pops that found nothing. `takers`: those of unknown outcome. `attempt`: 0
        for the best guesses, each other number for others."""
        self._left = sorted(elements, key=lambda e: e.in_call)  # those that have not entered
        self._empty = empty
        self._takers = sorted(takers, key=lambda e: e.call)
        calls = [e.out_call for e in elements if not e.taken] + [e.call for e in takers]
        calls.sort()
        rng = random.Random(attempt)
        for e in elements:
            if e.length is not None:
                e.latest = e.length + bisect_right(calls, e.in_ret)
                e.latest += rng.uniform(-GUESSED, GUESSED) - e.earlier if attempt else 0
        self._steps: list[_Step] = []

    def succeeds(self, tries: int) -> bool:
        """Return whether an order was found by as many tries."""
        late: set[_Element] = set()
        while self._left:
            tries -= 1
            now, gone = self._steps[-1][1:3] if self._steps else (-1, 0)
            found = self._candidates(now, gone) if tries >= 0 else []
            if not found and tries >= 0:
                late.add(min(self._left, key=lambda e: e.in_ret))
            while not found:
                if not self._steps or tries < 0:
                    for e in late:
                        e.earlier += EARLIER
                    return False
                undone = self._steps.pop()
                insort(self._left, undone.element, key=lambda e: e.in_call)
                found = undone.others
            element, now, gone = found.pop()
            self._left.remove(element)
            self._steps.append(_Step(element, now, gone, found))
        return True

    def _leaving(self, now: int, gone: int) -> list[int]:
        """Return the earliest positions at which none, one, two … more elements can have left."""
        times = [now]
        taken = sum(step.element.taken for step in self._steps[:gone])
        for step in self._steps[gone:]:
            e = step.element
            if e.taken:
                taken += 1
                if taken > len(self._takers):
                    break
                now = max(now, self._takers[taken - 1].call)
            now = max(now, e.out_call)
            if now > e.out_ret or now >= OPEN:
                break
            times.append(now)
        return times

    def _candidates(self, now: int, gone: int) -> list[tuple[_Element, int, int]]:
        """Return the elements that can enter next, the one that can earliest last."""
        times = self._leaving(now, gone)
        inside = [step.element.out_ret for step in self._steps[gone:]]
        due = [*accumulate(reversed(inside), min, initial=OPEN)][::-1]  # if so many more have left
        deadline = min(e.in_ret for e in self._left)
        (first, *_), second = self._left, 2 * OPEN
        for e in self._left:
            if e.out_ret < first.out_ret:
                first, second = e, first.out_ret
            elif e.out_ret < second and e is not first:
                second = e.out_ret
        least, early = self._levels()
        found = []
        for e in self._left:
            if e.in_call > deadline:
                break
            more = 0 if e.length is None else len(self._steps) + 1 - e.length - gone
            if not 0 <= more < len(times) or (e.length or least) < least or e.length in early:
                continue
            at = max(times[more], e.in_call)
            before = second if e is first else first.out_ret
            if at <= min(deadline, due[more]) and before >= e.out_call:
                found.append((e, at, gone + more))
        found.sort(key=lambda each: (-each[0].latest, -each[1], -each[0].in_ret))
        return found

    def _levels(self) -> tuple[int, set[int]]:
        """Return (the length below which the queue must not fall, lengths that it must not have
        yet). It would grow again too late for a push that was answered a greater length, or never:
        to grow past a length takes a push that was answered just that."""
        most = max((e.length or 0 for e in self._left), default=0)
        calls, returns = [OPEN] * (most + 2), [OPEN] * (most + 2)
        count = [0] * (most + 2)
        leaves, goes_in, comes_out = [2 * OPEN] * (most + 2), [-1] * (most + 2), [-1] * (most + 2)
        free = OPEN
        for e in self._left:
            if e.length is None:
                free = min(free, e.in_call)
                continue
            n = e.length
            count[n] += 1  # and comparisons, as min() and max() take most of a construction
            if e.in_call < calls[n]:
                calls[n] = e.in_call
            if e.in_ret < returns[n]:
                returns[n] = e.in_ret
            if e.out_ret < leaves[n]:
                leaves[n] = e.out_ret
            if e.in_call > goes_in[n]:
                goes_in[n] = e.in_call
            if e.out_call > comes_out[n]:
                comes_out[n] = e.out_call
        early = set()
        if free == OPEN:
            entered = [OPEN, *accumulate(returns, min)]  # of lower lengths
            left = [2 * OPEN, *accumulate(leaves, min)]
            called = out = -1
            for n in range(most, 0, -1):
                if count[n] == 1 and (entered[n] < called or left[n] < out):
                    early.add(n)
                called, out = max(called, goes_in[n]), max(out, comes_out[n])
        due = OPEN
        for n in range(most, 0, -1):
            if due < min(free, calls[n]):
                return n, early
            due = min(due, returns[n])
        return 0, early

    def order(self) -> list[Entry]:
        """Return all operations in the order that was found, if the rest can leave, too."""
        now, gone = self._steps[-1][1:3] if self._steps else (-1, 0)
        leave = gone + len(self._leaving(now, gone)) - 1
        takers = iter(self._takers)
        returns = [*accumulate((step.element.in_ret for step in self._steps[::-1]), min,
                               initial=OPEN)][::-1]  # fmt: skip
        hungry = sorted(self._empty, key=lambda e: -e.call)
        found: list[Entry] = []
        gone = 0
        for i, until in enumerate(returns):
            for step in self._steps[gone : leave if i == len(self._steps) else self._steps[i].gone]:
                found.append(step.element.pop or next(takers))
                gone += 1
            while gone == i and hungry and hungry[-1].call <= until:
                found.append(hungry.pop())
            if i < len(self._steps):
                found.append(self._steps[i].element.push)
        return found
