"""Finds the earlier state to which a group of keys was rolled back, and the writes that were lost.

With asynchronous replication, a new primary has the writes up to some point, the *cut*, and none
after it. The latest cut that explains the later replies is chosen, so that no write is reported as
lost that may have survived. If a further reply refutes that cut, the search resumes from there.

Unlike `failovers`, this needs no knowledge of the primaries, so it also covers restarts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation

MAX_SURVIVORS: Final = 2  # concurrent writes after a cut that may have survived
SURVIVOR_WINDOW: Final = 16  # writes after a cut among which survivors are sought
MAX_CUTS_WITH_SURVIVORS: Final = 1_000
# The model steps spent on one rollback point before falling back on a full search.
MAX_STEPS_PER_CUT: Final = 40
MAX_SEARCHES: Final = 20
MAX_STEPS: Final = 20_000  # The budget of model steps for all candidate rollback points together.

Explains = Callable[[Any, Iterable[AppOperation]], bool]  # whether operations can follow a state


class _RollbackPoint(NamedTuple):
    """A candidate for the writes that survived.

    Attributes:
        prefix: The number of surviving writes at the beginning.
        survivors: Later writes that survived too, as they may have been executed earlier.
        with_unanswered: Whether unanswered operations may have been executed after the rollback.
    """

    prefix: int
    survivors: tuple[AppOperation, ...] = ()
    with_unanswered: bool = False


class Rollback:
    """The search for one rollback, and its result so far.

    Attributes:
        before: The state just before the rollback.
        state: The state after it.
        lost: The writes that it undid.
        retained: The writes that survived it.
    """

    def __init__(self, model: ServerModel, writes: Sequence[AppOperation], state: Any) -> None:
        """`writes`: those that were executed from `state` until the rollback, in order."""
        self.state: Any = None
        self.lost: list[AppOperation] = []
        self.retained: list[AppOperation] = []
        self._step = model.step
        self._writes = writes
        self._states = [state]
        for op in writes:
            self._states.append(self._step(self._states[-1], op.f, op.value, op.known))
            # Without the reads, the model lacks a value that this write depends on.
            if self._states[-1] is INCONSISTENT:
                self._writes = ()
                break
        self._cut_steps_left, self._searches_left, self._steps_left = 0, MAX_SEARCHES, MAX_STEPS
        self._refuted: set[Any] = set()  # states that the later operations cannot follow
        self._indexes = {id(op): i for i, op in enumerate(self._writes)}
        self.before = self._states[-1]
        # Unknown keys before a flush would explain every reply, so such a cut proves nothing.
        earliest = 1 + max(
            (i for i, op in enumerate(self._writes) if op.whole and model.is_open(self._states[i])),
            default=-1,
        )
        self._cuts = (
            cut for cut in _candidate_rollback_points(self._writes) if cut.prefix >= earliest
        )
        self._cut = next(self._cuts, None)

    def explains(
        self,
        later: Sequence[AppOperation],
        unanswered: Sequence[AppOperation],
        until: int,
        search: Explains,
    ) -> bool:
        """Find the latest cut that explains the replies up to `until`; return whether there is one.

        Args:
            later: The operations after the rollback, including those in flight at `until` and
                those of earlier calls of this method.
            unanswered: The operations that may have been executed before or after the rollback.
            until: A position in the history.
            search: The full search.
        """
        completed = [op for op in later if op.ret <= until]
        in_flight = [op for op in later if op.ret > until]
        while self._cut is not None and self._steps_left > 0:
            prefix, survivors, with_unanswered = self._cut
            state = self._states[prefix]
            for op in survivors:
                if state is not INCONSISTENT:
                    state = self._step(state, op.f, op.value, op.known)
            if state is not INCONSISTENT and (with_unanswered or state not in self._refuted):
                optional = [
                    op
                    for op in (unanswered if with_unanswered else ())
                    if self._indexes.get(id(op), prefix) >= prefix and op not in survivors
                ]
                self._cut_steps_left = MAX_STEPS_PER_CUT
                follows = self._can_follow(state, completed, [*in_flight, *optional])
                self._steps_left -= MAX_STEPS_PER_CUT - self._cut_steps_left
                if self._cut_steps_left <= 0 and not follows and self._searches_left > 0:
                    self._searches_left -= 1
                    follows = search(state, [*later, *optional])
                if follows:
                    self.state, self.retained = state, [*self._writes[:prefix], *survivors]
                    self.lost = [op for op in self._writes[prefix:] if op not in survivors]
                    return True
                self._refuted.add(state)
            self._cut = next(self._cuts, None)
        return False

    def _can_follow(
        self, state: Any, required: Sequence[AppOperation], optional: Sequence[AppOperation]
    ) -> bool:
        """Return whether operations can follow a state, within the steps for one cut. Most cuts
        fail at the first operation, and a full search for each would take minutes."""
        if not required:
            return True
        end = min(op.ret for op in required)
        for op in (*required, *optional):
            if op.call < end and self._cut_steps_left > 0:
                self._cut_steps_left -= 1
                after = self._step(state, op.f, op.value, op.known)
                if after is not INCONSISTENT and self._can_follow(
                    after,
                    [each for each in required if each is not op],
                    [each for each in optional if each is not op],
                ):
                    return True
        return False


def _candidate_rollback_points(writes: Sequence[AppOperation]) -> Iterator[_RollbackPoint]:
    """Yield the candidate rollback points, likeliest first.

    Plain prefixes of the writes come first, then prefixes plus surviving concurrent writes, then
    prefixes plus unanswered operations. Each kind starts with the smallest loss.
    """
    prefixes = range(len(writes) - 1, -1, -1)
    for prefix in prefixes:
        yield _RollbackPoint(prefix)
    first_replies: list[AppOperation] = []  # the writes after the cut that were acknowledged first
    for prefix in prefixes[:MAX_CUTS_WITH_SURVIVORS]:
        first_replies = sorted([*first_replies, writes[prefix]], key=lambda op: op.ret)
        del first_replies[MAX_SURVIVORS + 1 :]
        end = first_replies[-1].ret
        window = writes[prefix + 1 : prefix + 1 + SURVIVOR_WINDOW]
        concurrent = [op for op in window if op.call < end < OPEN]
        for count in range(1, MAX_SURVIVORS + 1):
            for survivors in combinations(concurrent, count):
                first_lost = next((op.ret for op in first_replies if op not in survivors), OPEN)
                if all(op.call < first_lost for op in survivors):
                    yield _RollbackPoint(prefix, survivors)
    for prefix in prefixes:
        yield _RollbackPoint(prefix, with_unanswered=True)
