"""Orders the snapshots of a set in which each element is added and removed at most once.

A snapshot is a read of all members. An element that has disappeared never returns, so the snapshots
that contain it must be consecutive. For example, the concurrent snapshots {a}, {b} and {a, b} must
have {a, b} in the middle. Snapshots {a, b}, {b, c} and {a, c} have no such order.

The search appends one snapshot at a time, and places each change as late as possible. An order is
then feasible if and only if no remaining operation had to take effect before the latest invocation
placed so far. Among overlapping snapshots there is nearly always only one choice, so the search is
short for any number of clients. If it is exhausted, no order exists, and the elements that blocked
the deepest attempts explain why.

Without real-time constraints this is the consecutive-ones property of a matrix, which PQ-trees
decide without a search (Booth & Lueker 1976). They cannot express the times of the changes.
"""

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from harness.checkers.linearizability.set_observations import Lifetime, Snapshot

# The search gives up after this many failed attempts, on average, per read of the whole set, but
# not before MIN_FAILURE_LIMIT failures in total.
FAILURES_PER_SNAPSHOT: Final = 4
MIN_FAILURE_LIMIT: Final = 5_000
# After this many failed attempts, test whether the history restricted to the set elements that
# caused them already has no valid order.
FAILURES_BEFORE_TEST: Final = 50


class SnapshotOrder(NamedTuple):
    """The result of ordering a set's snapshots, which are the reads of all its members.

    Attributes:
        snapshots: The snapshots in order, each with the elements added since the previous snapshot.
            None if no order was found.
        about: Elements that prove that no order exists. Empty if the search gave up.
    """

    snapshots: list[tuple[Snapshot, list[Hashable]]] | None
    about: tuple[Hashable, ...] = ()


class _Cursors(NamedTuple):
    """For each of the search's sorted lists, the index of the first item not yet processed."""

    guess: int = 0
    by_call: int = 0
    by_ret: int = 0
    by_begun: int = 0
    by_ended: int = 0


class _PlacedSnapshot(NamedTuple):
    """A snapshot that was appended to the order, with the state to restore on backtracking."""

    snapshot: int
    others: Iterator[int]  # the snapshots not yet tried at this position
    members: frozenset[Hashable]
    now: int
    cursors: _Cursors
    # Elements that first appear in this snapshot, or were added and removed unobserved before it.
    begun: list[Hashable]


def order_snapshots(
    guess: Sequence[Snapshot], lifetimes: Mapping[Hashable, Lifetime]
) -> SnapshotOrder:
    """Order the reads of all members of a set, starting from a guess that is nearly right."""
    search = _SnapshotOrderSearch(guess, lifetimes)
    max_failures = max(MIN_FAILURE_LIMIT, FAILURES_PER_SNAPSHOT * len(guess))
    next_test = FAILURES_BEFORE_TEST
    while search.advance():
        if search.failures > max_failures:
            return SnapshotOrder(None)
        if search.failures > next_test:
            about = search.blocking_elements()
            if _has_no_order(guess, lifetimes, about):
                return SnapshotOrder(None, about)
            next_test *= 4
    if len(search.steps) < len(guess):
        return SnapshotOrder(None, search.blocking_elements())
    return SnapshotOrder([(guess[step.snapshot], step.begun) for step in search.steps])


def _has_no_order(
    guess: Sequence[Snapshot], lifetimes: Mapping[Hashable, Lifetime], about: Collection[Hashable]
) -> bool:
    """Return whether the history restricted to the elements in `about` has no order.

    This search is fast, because it branches only where these elements change.
    """
    elements = frozenset(about)
    search = _SnapshotOrderSearch(
        [Snapshot(s.entry, s.members & elements) for s in guess], {e: lifetimes[e] for e in about}
    )
    while search.advance():
        if search.failures > MIN_FAILURE_LIMIT:
            return False
    return len(search.steps) < len(guess)


class _SnapshotOrderSearch:
    """A backtracking search for the order of a set's snapshots (reads of all members)."""

    def __init__(self, guess: Sequence[Snapshot], lifetimes: Mapping[Hashable, Lifetime]) -> None:
        self._guess = guess
        self._lifetimes = lifetimes
        self._snapshots_containing: dict[Hashable, list[int]] = {}  # snapshot indices, by element
        for i, s in enumerate(guess):
            for element in s.members:
                self._snapshots_containing.setdefault(element, []).append(i)
        self._by_begun = sorted(lifetimes, key=lambda element: lifetimes[element].begun)
        self._by_ended = sorted(lifetimes, key=lambda element: lifetimes[element].ended)
        self._by_call = sorted(range(len(guess)), key=lambda i: guess[i].entry.call)
        self._by_ret = sorted(range(len(guess)), key=lambda i: guess[i].entry.ret)
        self._is_placed = bytearray(len(guess))
        self._begun: set[Hashable] = set()
        self._members: frozenset[Hashable] = frozenset()
        self._now = -1  # the latest invocation among the operations ordered so far
        self._cursors = _Cursors()
        self.steps: list[_PlacedSnapshot] = []
        self.failures = 0
        # By element: the search depth at which the element last prevented a snapshot from being
        # placed.
        self._blocking: dict[Hashable, int] = {}
        self._failed: set[tuple[int, bytes, int]] = set()  # memoized dead ends
        self._untried = self.candidates()

    def advance(self) -> bool:
        """Append a snapshot or backtrack. Return False when the search is complete or exhausted."""
        index = next(self._untried, None)
        if index is not None:
            step = self.append(index)
            if step is None:
                self.failures += 1
            elif self._failed and self.memo_key(index) in self._failed:
                self.undo(step)
            else:
                self.steps.append(step)
                self._untried = self.candidates()
        elif not self.steps or len(self.steps) == len(self._guess):
            return False
        else:
            step = self.steps.pop()
            self._failed.add(self.memo_key(step.snapshot))
            self._untried = step.others
            self.undo(step)
        return True

    def blocking_elements(self) -> tuple[Hashable, ...]:
        """Return the set elements that ruled out a snapshot at this search depth or deeper."""
        return tuple(e for e, depth in self._blocking.items() if depth >= len(self.steps))

    def memo_key(self, last: int) -> tuple[int, bytes, int]:
        """Return a key for the set of placed snapshots, of which `last` was placed last."""
        first = self._cursors.guess
        return first, bytes(self._is_placed[first:]).rstrip(b"\0"), last

    def candidates(self) -> Iterator[int]:
        """Yield the snapshots that may come next, the likeliest first."""
        cursors, is_placed, guess = self._cursors, self._is_placed, self._guess
        if cursors.guess == len(guess):
            return
        likely = cursors.guess
        yield likely
        due = guess[self._by_ret[cursors.by_ret]].entry.ret
        others = []
        for i in self._by_call[cursors.by_call :]:
            if guess[i].entry.call > due:
                break
            if not is_placed[i] and i != likely:
                others.append(i)
        yield from sorted(others)

    def append(self, index: int) -> _PlacedSnapshot | None:
        """Append a snapshot to the order, or return None if it cannot come next."""
        entry, members = self._guess[index]
        lifetimes, is_placed, cursors = self._lifetimes, self._is_placed, self._cursors
        now, cause = max(self._now, entry.call), None
        for element in self._members - members:
            # A removed element never returns, so all snapshots that contain it must be placed.
            if not all(map(is_placed.__getitem__, self._snapshots_containing[element])):
                return self._record_blockers(element)
            if lifetimes[element].ending > now:
                now, cause = lifetimes[element].ending, element
        begun = [*(members - self._members)]
        for element in begun:
            if not all(map(is_placed.__getitem__, self._snapshots_before_add(element))):
                return self._record_blockers(element)
            if lifetimes[element].begins > now:
                now, cause = lifetimes[element].begins, element
        # Every element whose addition had to take effect by `now` must be added before this
        # snapshot.
        by_begun, at_begun = self._by_begun, cursors.by_begun
        while at_begun < len(by_begun) and lifetimes[by_begun[at_begun]].begun < now <= entry.ret:
            element = by_begun[at_begun]
            at_begun += 1
            if element in self._begun or element in members:
                continue
            if element in self._snapshots_containing:
                return self._record_blockers(element, cause)
            begun.append(element)  # added and removed without any snapshot seeing it
            if lifetimes[element].ending > now:
                now, cause = lifetimes[element].ending, element
        if now > entry.ret:
            return self._record_blockers(cause)
        # The snapshot cannot contain an element whose removal had to take effect by `now`.
        by_ended, at_ended = self._by_ended, cursors.by_ended
        while at_ended < len(by_ended) and lifetimes[by_ended[at_ended]].ended < now:
            if by_ended[at_ended] in members:
                return self._record_blockers(by_ended[at_ended], cause)
            at_ended += 1
        is_placed[index] = True
        # No unplaced snapshot may have completed before `now`.
        at_ret = _next_unplaced(self._by_ret, cursors.by_ret, is_placed)
        if at_ret < len(is_placed) and self._guess[self._by_ret[at_ret]].entry.ret < now:
            is_placed[index] = False
            return self._record_blockers(cause)
        if members == self._members:
            # A snapshot that fits here and changes no member rules out no order of the others.
            self._untried = iter(())
        step = _PlacedSnapshot(index, self._untried, self._members, self._now, cursors, begun)
        at_guess = is_placed.find(0, cursors.guess)
        self._cursors = _Cursors(
            len(is_placed) if at_guess < 0 else at_guess,
            _next_unplaced(self._by_call, cursors.by_call, is_placed),
            at_ret,
            at_begun,
            at_ended,
        )
        self._begun.update(begun)
        self._members, self._now = members, now
        return step

    def _snapshots_before_add(self, element: Hashable) -> list[int]:
        """Return the snapshots that must precede an element's addition.

        These snapshots lack the element, and completed before the element can have been removed.
        """
        lifetime, found = self._lifetimes[element], []
        for i in self._by_call[self._cursors.by_call :]:
            entry, members = self._guess[i]
            if entry.call > lifetime.begun:
                break
            if entry.ret < lifetime.ending and element not in members:
                found.append(i)
        return found

    def _record_blockers(self, *elements: Hashable) -> _PlacedSnapshot | None:
        """Record the elements that prevent a snapshot from coming next, and return None."""
        for element in elements:
            if element is not None:
                self._blocking[element] = len(self.steps)
        return None

    def undo(self, step: _PlacedSnapshot) -> None:
        self._is_placed[step.snapshot] = False
        self._begun.difference_update(step.begun)
        self._members, self._now, self._cursors = step.members, step.now, step.cursors


def _next_unplaced(order: Sequence[int], first: int, is_placed: bytearray) -> int:
    while first < len(order) and is_placed[order[first]]:
        first += 1
    return first
