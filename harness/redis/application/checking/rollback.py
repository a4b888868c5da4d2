"""Finds the earlier state to which a group of keys was rolled back, and the writes that were lost.

With asynchronous replication, a new primary has the writes up to some point, the *cut* or rollback
point, and none after it. The latest cut that explains the later replies is chosen, so that no write
is reported as lost that may have survived. If a further reply refutes that cut, the search resumes
with the next candidate.

For example, `SET x 1`, `SET x 2`, `SET x 1` and `SET x 3` are acknowledged in turn, and `GET x`
then returns 1. The cuts after the first and the third write both explain the read. The later cut is
chosen, so only `SET x 3` is reported as lost.

Unlike `failovers`, this module needs no knowledge of the primaries, so it also covers restarts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT
from harness.redis.application.checking.model import ServerModel
from harness.redis.application.checking.operations import AppOperation

# Concurrent writes may have been executed in another order than the assumed one, so a write after a
# rollback point may have survived. At most this many such survivors are tried.
MAX_SURVIVORS: Final = 2
# Only this many writes after a rollback point are considered as possibly surviving it.
SURVIVOR_WINDOW: Final = 16
MAX_CUTS_WITH_SURVIVORS: Final = 1_000
# How many operations the quick test of one candidate rollback point may execute in the model,
# before a full linearizability search takes over.
MAX_STEPS_PER_CUT: Final = 40
# The maximum number of full searches for one rollback.
MAX_SEARCHES: Final = 20
MAX_STEPS: Final = 20_000  # The budget of model steps for all candidate rollback points together.

# Tests whether operations have a valid order that begins in a given model state.
Explains = Callable[[Any, Iterable[AppOperation]], bool]


class _RollbackPoint(NamedTuple):
    """A candidate for the set of writes that survived a rollback.

    Attributes:
        prefix: The number of writes that survived, counted from the first write.
        survivors: Later writes that survived too, because they may have been executed earlier.
        with_unanswered: Whether unanswered operations may have been executed after the rollback.
    """

    prefix: int
    survivors: tuple[AppOperation, ...] = ()
    with_unanswered: bool = False


class Rollback:
    """A resumable search for the point to which a group of keys was rolled back.

    Attributes:
        before: The model state just before the rollback.
        state: The model state after the rollback.
        lost: The writes that the rollback undid.
        retained: The writes that survived the rollback.
    """

    def __init__(self, model: ServerModel, writes: Sequence[AppOperation], state: Any) -> None:
        """Compute the state after each write, because each is a candidate for the rollback point.

        Args:
            model: The model of the server.
            writes: The writes that were executed before the rollback, in order.
            state: The model state before the first write.
        """
        self.state: Any = None
        self.lost: list[AppOperation] = []
        self.retained: list[AppOperation] = []
        self._step = model.step
        self._writes = writes
        self._states = [state]
        for op in writes:
            self._states.append(self._step(self._states[-1], op.f, op.value, op.known))
            # Only the writes are replayed here, so the model may lack a value that this write
            # depends on and that a read revealed. No rollback point is tried in that case.
            if self._states[-1] is INCONSISTENT:
                self._writes = ()
                break
        self._cut_steps_left, self._searches_left, self._steps_left = 0, MAX_SEARCHES, MAX_STEPS
        self._refuted: set[Any] = set()  # Rolled-back states that cannot explain the later replies.
        self._indexes = {id(op): i for i, op in enumerate(self._writes)}
        self.before = self._states[-1]
        # If keys were unknown before a flush, a rollback to that state would explain any reply.
        # Such a rollback proves nothing, so it is excluded.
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
        """Find the latest rollback point that explains the replies; return whether there is one.

        Args:
            later: The operations after the rollback, including those in flight at `until` and those
                passed to earlier calls of this method.
            unanswered: The operations that may have been executed before or after the rollback.
            until: The history index of the last reply that must be explained.
            search: A full search, for rollback points that the quick test cannot decide.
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
                follows = self._has_order_quickly(state, completed, [*in_flight, *optional])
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

    def _has_order_quickly(
        self, state: Any, required: Sequence[AppOperation], optional: Sequence[AppOperation]
    ) -> bool:
        """Return whether a small depth-first search finds a valid order that begins in `state`.

        The order must contain all `required` operations, and may contain `optional` operations.
        Most rollback points fail at the first operation, and a full search for each would take
        minutes.
        """
        if not required:
            return True
        end = min(op.ret for op in required)
        for op in (*required, *optional):
            if op.call < end and self._cut_steps_left > 0:
                self._cut_steps_left -= 1
                after = self._step(state, op.f, op.value, op.known)
                if after is not INCONSISTENT and self._has_order_quickly(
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
    # Of the writes after the rollback point, those that were acknowledged first.
    first_replies: list[AppOperation] = []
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
