"""Decides most histories of a list used as a queue, with unique elements, without a search.

If pushes return no lengths, the list is a FIFO queue, and four conditions decide it (Henzinger,
Sezgin & Vafeiadis 2013; see native/linearizability/fifo.hpp). A history that violates these
conditions is also invalid with lengths. But no sufficient conditions are known for lengths, so this
module constructs an order of all operations and verifies it against the queue's semantics.

Example: `push a` returned length 1, `push b` returned 2, `push c` returned 2, and `pop` returned a.
The nth push, with length k, comes after exactly n - k pops. So the push order a, b, c puts the pop
between b and c. It remains to check that real time allows this.

The choice of the next element is a heuristic. Backtracking seldom repairs an early mistake, so the
construction restarts soon, with random perturbations and with a higher priority for elements that
were pushed too late. If no order is found, the key is left to the general search.
"""

import random
from array import array
from bisect import bisect_left, bisect_right, insort
from collections import deque
from collections.abc import Hashable, Sequence
from itertools import accumulate, pairwise, product
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import KeyOutcome
from harness.checkers.linearizability.search import outcome_from_native
from harness.history.columns import OPEN
from harness.models.base import FIRST, INSERT, REMOVE, last_read
from harness.models.list_queue import parse_push
from harness.native import _core

MAX_ELEMENTS: Final = 1_000  # keys with more pushes are left to the general search
TRIES_PER_ELEMENT: Final = 1.4  # steps per element before an attempt to order the pushes restarts
RANK_JITTER: Final = 16  # maximum random shift of an element in the order of pushes, per restart
RANK_BOOST: Final = 3  # positions by which a restart moves up an element that was pushed too late
MAX_ATTEMPTS: Final = 120  # attempts to construct a linearization, per key
MAX_RESTART_WORK: Final = 700_000  # elements inspected by all restarts together: about 1 s

Chains = Sequence[Sequence[Hashable]]


def decide(
    keys: Sequence[Sequence[Entry]], chains: Sequence[Chains] = (), *, restart: bool = True
) -> list[KeyOutcome | None]:
    """Return the outcome of each `ListQueue` key, or None for a key that needs the search.

    Every key gets one attempt to construct a linearization. The keys share one budget for further
    attempts.

    Args:
        chains: For each key, disjoint lists of popped elements that must be pushed in list order.
        restart: Whether to make the further attempts.
    """
    found: list[KeyOutcome | None] = []
    unresolved: dict[int, _OrderFinder] = {}
    work_left = MAX_RESTART_WORK
    for k, entries in enumerate(keys):
        required = chains[k] if chains else ()
        narrowed = narrow_to_chains(entries, required) if required else entries
        outcome = None if narrowed is None else _decide_or_prepare(narrowed, required)
        if isinstance(outcome, _OrderFinder):
            work_left += outcome.work
            if outcome.try_construct(0):
                outcome = KeyOutcome(True, "construction")
            else:
                unresolved[k], outcome = outcome, None
        found.append(outcome)
    for attempt in range(1, MAX_ATTEMPTS if restart else 1):
        for k, finder in list(unresolved.items()):
            work_left -= finder.work
            if work_left > 0 and finder.try_construct(attempt):
                found[k] = KeyOutcome(True, "construction")
                del unresolved[k]
    return found


def narrow_to_chains(entries: Sequence[Entry], chains: Chains) -> list[Entry] | None:
    """Narrow the intervals of each chain's pushes, and of its pops, so that both ends increase.

    Without lengths, that enforces the chain: two of its elements that a linearization has in the
    wrong order can swap places. Returns None if an element is listed twice, an operation is
    missing, or an interval is empty.
    """
    listed = [v for chain in chains for v in chain]
    if len(set(listed)) != len(listed):
        return None
    narrowed = list(entries)
    pushes = {parse_push(e.value)[0]: i for i, e in enumerate(entries) if e.f == "push"}
    pops = {e.value: i for i, e in enumerate(entries) if e.f == "pop" and e.known}
    for chain, rows in product(chains, (pushes, pops)):
        if any(v not in rows for v in chain):
            return None
        calls = accumulate((entries[rows[v]].call for v in chain), max)
        rets = [*accumulate((entries[rows[v]].ret for v in reversed(chain)), min)]
        for v, call, ret in zip(chain, calls, reversed(rets), strict=True):
            if call > ret:
                return None
            known = entries[rows[v]].known or ret != OPEN
            narrowed[rows[v]] = replace(entries[rows[v]], call=call, ret=ret, known=known)
    return sorted(narrowed, key=lambda e: e.call)


def _decide_or_prepare(
    entries: Sequence[Entry], chains: Chains = ()
) -> KeyOutcome | _OrderFinder | None:
    """Decide one key as a plain FIFO queue, or prepare to construct a linearization.

    Returns the outcome, an `_OrderFinder` if the check of a plain queue does not suffice, or None
    if the key needs the general search.
    """
    elements = [parse_push(e.value)[0] for e in entries if e.f == "push"]
    if len(set(elements)) != len(elements):  # both methods identify a push by its element
        return None
    certain = [e for e in entries if e.known and e.ret != OPEN]
    last = cast(Entry | None, last_read(certain))
    is_plain_fifo = _is_plain_fifo(entries, last)
    outcome = _check_as_fifo(entries, last)
    # The FIFO check only ignores constraints, so a violation that it finds is always real.
    if outcome.valid is False:
        # Its counterexample refers to `entries` only if it checked these operations unchanged.
        return outcome if is_plain_fifo and last is None else KeyOutcome(False, "fifo")
    if outcome.valid is True and is_plain_fifo:
        return outcome
    if not _can_construct_order(entries, last, pushes=len(elements)):
        return None
    return _OrderFinder(entries, last, chains)


def _is_plain_fifo(entries: Sequence[Entry], last: Entry | None) -> bool:
    """Return whether `_check_as_fifo` covers every result, so that passing it proves validity.

    That check ignores the lengths that pushes returned, all reads but the final read `last`, and
    the results of operations without a completion.
    """
    for e in entries:
        if e.f == "push" and parse_push(e.value)[1] is not None:
            return False
        if e.f == "read" and e.known and e is not last:
            return False
        if e.known and e.ret == OPEN:
            return False
    return True


def _can_construct_order(entries: Sequence[Entry], last: Entry | None, pushes: int) -> bool:
    """Return whether `_OrderFinder` supports a key whose final read, if any, is `last`."""
    if pushes > MAX_ELEMENTS:  # the work of a construction is quadratic
        return False
    # A construction orders only pushes and pops, and appends the final read.
    if any(e.f == "read" and e.known and e is not last for e in entries):
        return False
    # `_PushOrderAttempt` indexes tables by queue length, so each length must be a possible one.
    lengths = (parse_push(e.value)[1] for e in entries if e.f == "push")
    return all(n is None or (0 < n <= pushes and type(n) is int) for n in lengths)


def final_elements(last: Entry | None) -> tuple[Hashable, ...]:
    """Return the elements that the final read `last` returned, or () if there is no such read."""
    return cast(tuple[Hashable, ...], last.value) if last is not None else ()


class _OrderFinder:
    """Tries to construct a linearization of one key, whose only read, if any, is the final one.

    Attributes:
        work: The number of elements that one construction inspects.
    """

    def __init__(self, entries: Sequence[Entry], last: Entry | None, chains: Chains = ()) -> None:
        self._entries = entries
        self._final_read = [last] if last is not None else []
        self._empty_pops = [
            e for e in entries if e.f == "pop" and e.ret != OPEN and e.value is None
        ]
        self._unknown_pops = [e for e in entries if e.f == "pop" and e.ret == OPEN]
        pops = {e.value: e for e in entries if e.f == "pop" and e.ret != OPEN}
        final_positions = {name: i for i, name in enumerate(final_elements(last))}
        # With no final read and no pop of unknown outcome, every unpopped element stays queued.
        unread = 0 if last is None and not self._unknown_pops else None
        end = OPEN if last is None else last.ret
        self._elements = [
            _QueueElement(e, pops.get(name), final_positions.get(name, unread), end)
            for e in entries
            if e.f == "push"
            for name in parse_push(e.value)[:1]
            # A push of unknown outcome whose element was never observed is assumed not to have
            # happened.
            if e.ret != OPEN or name in pops or name in final_positions
        ]
        by_name = {parse_push(e.push.value)[0]: e for e in self._elements}
        for chain in chains:
            for a, b in pairwise(chain):
                by_name[b].after = by_name[a]
        self.work = len(self._elements) ** 2

    def try_construct(self, attempt: int) -> bool:
        """Return whether this attempt finds a linearization. `attempt` seeds the heuristic."""
        construction = _PushOrderAttempt(
            self._elements, self._empty_pops, self._unknown_pops, attempt
        )
        if not construction.try_order_pushes(int(TRIES_PER_ELEMENT * len(self._elements))):
            return False
        return is_linearization([*construction.linearization(), *self._final_read], self._entries)


def is_linearization(order: Sequence[Entry], entries: Sequence[Entry]) -> bool:
    """Return whether an order is complete, respects real time, and is legal for a queue."""
    if sum(e.ret != OPEN for e in order) != sum(e.ret != OPEN and e.known for e in entries):
        return False
    queue: deque[Hashable] = deque()
    now = -1
    for e in order:
        now = max(now, e.call)
        if now > e.ret:
            return False
        if e.f == "push":
            element, length = parse_push(e.value)
            queue.append(element)
            if e.known and length not in (None, len(queue)):
                return False
        elif e.f == "pop":
            removed = queue.popleft() if queue else None
            if e.known and removed != e.value:
                return False
        elif tuple(queue) != e.value:
            return False
    return True


def _check_as_fifo(entries: Sequence[Entry], last: Entry | None) -> KeyOutcome:
    """Check the operations as a plain FIFO queue, ignoring lengths and all but the final read.

    The final read becomes one pop for each of its elements, and then a pop of the empty queue.
    """
    remaining = final_elements(last)
    scale = 2 * len(remaining) + 3  # spread the positions, to fit the final read's pops in between
    numbers: dict[Hashable, int] = {}
    call, ret, kind, value = array("q"), array("q"), array("i"), array("i")

    def add(begin: int, end: int, role: int, element: Any) -> None:
        call.append(begin)
        ret.append(end)
        kind.append(role)
        value.append(-1 if element is None else numbers.setdefault(element, len(numbers)))

    for e in entries:
        end = OPEN if e.ret == OPEN else e.ret * scale
        if e.f == "push":
            add(e.call * scale, end, INSERT, parse_push(e.value)[0])
        elif e.f == "pop":
            add(e.call * scale, end, REMOVE, e.value if e.ret != OPEN else None)
    if last is not None:
        for i, element in enumerate((*remaining, None)):
            add(last.ret * scale + 2 * i + 1, last.ret * scale + 2 * i + 2, REMOVE, element)
    (found,) = _core.containers(FIRST, call, ret, None, kind, value, 1)
    return outcome_from_native(*found)


class _QueueElement:
    """A pushed element, with the intervals in which it entered and left the queue.

    Attributes:
        in_call, in_ret: The positions in the history between which the element entered.
        out_call, out_ret: The positions in the history between which the element left.
        length: The length of the queue after the push, or None if it is unknown.
        taken: Whether only a pop of unknown outcome can have removed the element.
        latest: The element's latest possible position in the order of pushes, perturbed on
            restarts.
        earlier: The number of positions by which failed attempts have moved the element forward.
        after: An element that must be pushed first, if any.
    """

    __slots__ = (
        "after",
        "earlier",
        "in_call",
        "in_ret",
        "latest",
        "length",
        "out_call",
        "out_ret",
        "pop",
        "push",
        "taken",
    )

    def __init__(self, push: Entry, pop: Entry | None, final_index: int | None, last: int) -> None:
        self.push, self.pop = push, pop
        self.in_call, self.in_ret = push.call, push.ret
        self.latest: float = OPEN
        self.earlier = 0
        self.after: _QueueElement | None = None
        self.length = parse_push(push.value)[1] if push.ret != OPEN else None
        self.taken = pop is None and final_index is None
        self.out_call, self.out_ret = push.call, last
        if pop is not None:
            self.out_call, self.out_ret = pop.call, pop.ret
        elif final_index is not None:
            # The element stays queued past the end of the history, in the order of the final read.
            self.out_call = self.out_ret = OPEN + final_index
        self.in_ret = min(self.in_ret, self.out_ret, last)


class _PushStep(NamedTuple):
    """The state of an attempt to order the pushes, after one more push.

    Attributes:
        element: The element that was pushed.
        now: The earliest position in the history at which the push can have taken effect.
        gone: The number of elements popped before this push.
        others: The untried alternatives, as (element, now, gone), with the best alternative last.
    """

    element: _QueueElement
    now: int
    gone: int
    others: list[tuple[_QueueElement, int, int]]


class _PendingLengths:
    """The elements that are not pushed yet, summarized by the length that their push returned.

    Each table is indexed by that length. Index 0 stands for the pushes that returned no length.
    """

    def __init__(self, elements: Sequence[_QueueElement]) -> None:
        size = max((e.length or 0 for e in elements), default=0) + 1
        self._groups: list[list[_QueueElement]] = [[] for _ in range(size)]
        self._first_push_call, self._first_push_return = [OPEN] * size, [OPEN] * size
        self._last_push_call, self._last_pop_call = [-1] * size, [-1] * size
        self._first_pop_return = [2 * OPEN] * size
        for e in elements:
            self._groups[e.length or 0].append(e)
        for length in range(size):
            self._summarize(length)

    def add(self, element: _QueueElement) -> None:
        self._groups[element.length or 0].append(element)
        self._summarize(element.length or 0)

    def remove(self, element: _QueueElement) -> None:
        self._groups[element.length or 0].remove(element)
        self._summarize(element.length or 0)

    def _summarize(self, length: int) -> None:
        first_call, first_return, first_pop_return = OPEN, OPEN, 2 * OPEN
        last_call = last_pop_call = -1
        # Plain comparisons, because calls of min() and max() would dominate the run time.
        for e in self._groups[length]:
            if e.in_call < first_call:
                first_call = e.in_call
            if e.in_ret < first_return:
                first_return = e.in_ret
            if e.out_ret < first_pop_return:
                first_pop_return = e.out_ret
            if e.in_call > last_call:
                last_call = e.in_call
            if e.out_call > last_pop_call:
                last_pop_call = e.out_call
        self._first_push_call[length], self._first_push_return[length] = first_call, first_return
        self._last_push_call[length], self._last_pop_call[length] = last_call, last_pop_call
        self._first_pop_return[length] = first_pop_return

    def limits(self) -> tuple[int, set[int]]:
        """Return the least length that the next push may return, and the lengths to postpone.

        The queue grows past length n only by a push that returned n. If it shrinks too far, or uses
        the only such push too early, a pending push with a greater length becomes impossible.
        """
        premature = set() if self._groups[0] else self._premature_lengths()
        calls, returns, due = self._first_push_call, self._first_push_return, OPEN
        for n in range(len(calls) - 1, 0, -1):
            if due < calls[n] and due < calls[0]:
                return n, premature
            if returns[n] < due:
                due = returns[n]
        return 0, premature

    def _premature_lengths(self) -> set[int]:
        # Indexed by n: the earliest push and pop completions of the elements with a length up to n.
        entered = [*accumulate(self._first_push_return, min)]
        left = [*accumulate(self._first_pop_return, min)]
        premature = set()
        called = out = -1
        for n in range(len(self._groups) - 1, 0, -1):
            if group := self._groups[n]:
                if len(group) == 1 and (entered[n - 1] < called or left[n - 1] < out):
                    premature.add(n)
                if self._last_push_call[n] > called:
                    called = self._last_push_call[n]
                if self._last_pop_call[n] > out:
                    out = self._last_pop_call[n]
        return premature


class _PushOrderAttempt:
    """One attempt to order the pushes of a key, with limited backtracking.

    The length that a push returned implies how many pops preceded it, so the order of the pushes
    orders all operations. The element whose latest possible rank is lowest goes first. That rank is
    the returned length plus the number of pops that can have happened before the push returned.
    """

    def __init__(
        self,
        elements: Sequence[_QueueElement],
        empty_pops: Sequence[Entry],
        unknown_pops: Sequence[Entry],
        attempt: int,
    ) -> None:
        """Rank the elements for this attempt.

        Args:
            empty_pops: The pops that found the queue empty.
            unknown_pops: The pops of unknown outcome.
            attempt: 0 follows the heuristic exactly. Any other number seeds a random perturbation.
        """
        self._pending = sorted(elements, key=lambda e: e.in_call)  # elements not pushed yet
        self._lengths = _PendingLengths(elements)
        self._empty_pops = empty_pops
        self._unknown_pops = sorted(unknown_pops, key=lambda e: e.call)
        calls = [e.out_call for e in elements if not e.taken] + [e.call for e in unknown_pops]
        calls.sort()
        rng = random.Random(attempt)
        for e in elements:
            e.latest = OPEN
            if e.length is not None:
                e.latest = e.length + bisect_right(calls, e.in_ret)
                e.latest += rng.uniform(-RANK_JITTER, RANK_JITTER) - e.earlier if attempt else 0
        for e in elements:  # an element is as urgent as the elements that wait for it
            later = e
            while later.after is not None and later.after.latest >= later.latest:
                later.after.latest, later = later.latest - 1, later.after
        self._steps: list[_PushStep] = []

    def try_order_pushes(self, tries: int) -> bool:
        """Return whether all pushes can be ordered within `tries` steps."""
        late: set[_QueueElement] = set()
        while self._pending:
            tries -= 1
            now, gone = self._steps[-1][1:3] if self._steps else (-1, 0)
            found = self._next_push_candidates(now, gone) if tries >= 0 else []
            if not found and tries >= 0:
                late.add(self._first_returned_push())
            while not found:
                if not self._steps or tries < 0:
                    # The elements are shared between attempts, so the next attempt pushes the late
                    # elements earlier.
                    for e in late:
                        e.earlier += RANK_BOOST
                    return False
                undone = self._steps.pop()
                insort(self._pending, undone.element, key=lambda e: e.in_call)
                self._lengths.add(undone.element)
                found = undone.others
            element, now, gone = found.pop()
            self._pending.remove(element)
            self._lengths.remove(element)
            self._steps.append(_PushStep(element, now, gone, found))
        return True

    def _first_returned_push(self) -> _QueueElement:
        """Return the pending element whose push returned first."""
        first = self._pending[0]
        for e in self._pending:
            if e.in_call > first.in_ret:  # all further pushes were called even later
                break
            if e.in_ret < first.in_ret:
                first = e
        return first

    def _earliest_pop_times(self, now: int, gone: int) -> list[int]:
        """Return the earliest history positions by which 0, 1, 2, … more pops can happen."""
        times = [now]
        taken = sum(step.element.taken for step in self._steps[:gone])
        for step in self._steps[gone:]:
            e = step.element
            if e.taken:
                taken += 1
                if taken > len(self._unknown_pops):
                    break
                now = max(now, self._unknown_pops[taken - 1].call)
            now = max(now, e.out_call)
            if now > e.out_ret or now >= OPEN:
                break
            times.append(now)
        return times

    def _next_push_candidates(self, now: int, gone: int) -> list[tuple[_QueueElement, int, int]]:
        """Return the elements that can be pushed next, with the most urgent element last."""
        times = self._earliest_pop_times(now, gone)
        queue = [step.element.out_ret for step in self._steps[gone:]]
        # `due[n]` is the history position by which the next pop must happen, once n more elements
        # are popped.
        due = [*accumulate(reversed(queue), min, initial=OPEN)][::-1]
        deadline = self._first_returned_push().in_ret
        # Find the two earliest pop completions among the pending elements. In FIFO order, an
        # element cannot be pushed next if another pending element was popped before its own pop
        # began.
        (first, *_), second = self._pending, 2 * OPEN
        for e in self._pending:
            if e.in_call > second:  # an element cannot leave before its push was called
                break
            if e.out_ret < first.out_ret:
                first, second = e, first.out_ret
            elif e.out_ret < second and e is not first:
                second = e.out_ret
        min_length, premature_lengths = self._lengths.limits()
        found = []
        for e in self._pending:
            if e.in_call > deadline:
                break
            if e.length is None:  # only the pops that returned before the push was called
                extra_pops = bisect_left(due, e.in_call)
            else:
                extra_pops = len(self._steps) + 1 - e.length - gone
            if (
                not 0 <= extra_pops < len(times)
                or (e.length or min_length) < min_length
                or e.length in premature_lengths
                or (e.after is not None and e.after in self._pending)
            ):
                continue
            at = max(times[extra_pops], e.in_call)
            before = second if e is first else first.out_ret
            if at <= min(deadline, due[extra_pops]) and before >= e.out_call:
                found.append((e, at, gone + extra_pops))
        found.sort(key=lambda each: (-each[0].latest, -each[1], -each[0].in_ret))
        return found

    def linearization(self) -> list[Entry]:
        """Return the pushes in their constructed order, interleaved with the pops."""
        now, gone = self._steps[-1][1:3] if self._steps else (-1, 0)
        leave = gone + len(self._earliest_pop_times(now, gone)) - 1
        unknown_pops = iter(self._unknown_pops)
        pops = [step.element.pop or next(unknown_pops) for step in self._steps[:leave]]
        # A push without a length follows as many pops as possible, so that the queue becomes empty
        # whenever it can. The next returned length limits their number.
        fixed = (step.gone if step.element.length else leave for step in self._steps[::-1])
        limits = [*accumulate(fixed, min, initial=leave)][::-1]
        returns = [
            *accumulate((step.element.in_ret for step in self._steps[::-1]), min, initial=OPEN)
        ][::-1]
        empty_pops = sorted(self._empty_pops, key=lambda e: -e.call)
        found: list[Entry] = []
        gone = 0
        for i, until in enumerate(returns):
            while gone < min(i, limits[i]) and pops[gone].call <= until:
                found.append(pops[gone])
                gone += 1
            while gone == i and empty_pops and empty_pops[-1].call <= until:
                found.append(empty_pops.pop())
            if i < len(self._steps):
                found.append(self._steps[i].element.push)
        return found
