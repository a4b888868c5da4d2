"""Whether a database went back to an earlier state, and which writes it lost with that.

The next primary of an asynchronous replication has all writes up to some moment, and none after it.
So there is one question: which moment? The latest one is taken from which what came after the loss
can go on, so that no write is called lost that may be there. A later reply may show that it was
earlier still; the search goes on from where it was then.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final

from harness.application.checking.model import ServerModel
from harness.application.checking.operations import Done
from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT

BESIDE: Final = 2  # writes that stayed although one before them in the order is lost
NEXT: Final = 16  # writes after one that is lost, among which these are looked for
TRIES: Final = 40  # steps after a moment before it takes a search,
SEARCHES: Final = 20  # of which there are so many at most
STEPS: Final = 20_000  # after all moments
REORDERED: Final = 1_000  # writes before the loss of which other orders are tried

Explains = Callable[[Any, Iterable[Done]], bool]  # whether some order does, from a state on


class GoneBack:
    """A database that went back. `state`: to this one; `lost`, `stayed`: the writes before.
    `last`: the state that it had until then."""

    def __init__(self, model: ServerModel, done: Sequence[Done], state: Any) -> None:
        """`done`: what was executed before the loss, from `state` on, in order; without reads."""
        self.state: Any = None
        self.lost: list[Done] = []
        self.stayed: list[Done] = []
        self._step = model.step
        self._done = done
        self._states = [state]
        for op in done:
            self._states.append(self._step(self._states[-1], op.f, op.value, op.known))
            if self._states[-1] is INCONSISTENT:  # a read had told what is left out here
                self._done = ()
                break
        self._tries, self._searches, self._steps = 0, SEARCHES, STEPS
        self._refuted: set[Any] = set()  # states from which it can't have gone on
        self._places = {id(op): i for i, op in enumerate(self._done)}
        self.last = self._states[-1]
        # Before a flush, keys may have held anything: that explains all replies, and shows nothing.
        open_until = 1 + max(
            (i for i, op in enumerate(self._done) if op.whole and model.is_open(self._states[i])),
            default=-1,
        )
        self._endings = (each for each in _endings(self._done) if each[0] >= open_until)
        self._ending = next(self._endings, None)

    def explains(
        self, new: Sequence[Done], unknown: Sequence[Done], until: int, explained: Explains
    ) -> bool:
        """Find the moment from which operations can go on `until` a position; return whether there
        is one. `new`: at least those of the last call, with those that are under way then.
        `unknown`: those of unknown outcome, which may have happened before or after."""
        ended = [op for op in new if op.ret <= until]
        under_way = [op for op in new if op.ret > until]
        while self._ending is not None and self._steps > 0:
            at, some, helped = self._ending
            state = self._states[at]
            for op in some:
                if state is not INCONSISTENT:
                    state = self._step(state, op.f, op.value, op.known)
            if state is not INCONSISTENT and (helped or state not in self._refuted):
                left = [
                    op
                    for op in (unknown if helped else ())
                    if self._places.get(id(op), at) >= at and op not in some
                ]
                self._tries = TRIES
                follows = self._follow(state, ended, [*under_way, *left])
                self._steps -= TRIES - self._tries
                if self._tries <= 0 and not follows and self._searches > 0:
                    self._searches -= 1
                    follows = explained(state, [*new, *left])
                if follows:
                    self.state, self.stayed = state, [*self._done[:at], *some]
                    self.lost = [op for op in self._done[at:] if op not in some]
                    return True
                self._refuted.add(state)
            self._ending = next(self._endings, None)
        return False

    def _follow(self, state: Any, ended: Sequence[Done], others: Sequence[Done]) -> bool:
        """Return whether operations can follow a state, perhaps with some of the others. Most
        moments fail at the first operation: a search for each would take minutes. Gives up when its
        tries are used up."""
        if not ended:
            return True
        end = min(op.ret for op in ended)
        for op in (*ended, *others):
            if op.call < end and self._tries > 0:
                self._tries -= 1
                after = self._step(state, op.f, op.value, op.known)
                if after is not INCONSISTENT and self._follow(
                    after,
                    [each for each in ended if each is not op],
                    [each for each in others if each is not op],
                ):
                    return True
        return False


def _endings(done: Sequence[Done]) -> Iterator[tuple[int, tuple[Done, ...], bool]]:
    """Yield (how many writes stayed, later ones that stayed, too, whether operations of unknown
    outcome may have followed), the fewest lost first. Writes that were under way together may have
    been executed in another order than in `done`. What is unlikely comes last, as it may be tried
    at thousands of moments."""
    for first in range(len(done) - 1, -1, -1):
        yield first, (), False
    soonest: list[Done] = []  # of those after a place, by return
    for first in range(len(done) - 1, max(-1, len(done) - 1 - REORDERED), -1):
        soonest = sorted([*soonest, done[first]], key=lambda op: op.ret)[: BESIDE + 1]
        end = soonest[-1].ret
        beside = [op for op in done[first + 1 : first + 1 + NEXT] if op.call < end < OPEN]
        for count in range(1, BESIDE + 1):
            for some in combinations(beside, count):
                lost = next((op.ret for op in soonest if op not in some), OPEN)
                if all(op.call < lost for op in some):
                    yield first, some, False
    for first in range(len(done) - 1, -1, -1):
        yield first, (), True
