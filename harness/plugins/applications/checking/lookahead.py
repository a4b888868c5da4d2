"""Explains a reply by first executing other operations that are still in flight.

For example, clients A and B both send `INCR x`, and A's reply, 2, arrives before B's reply, 1. A's
reply is explained by executing B's command early.

Three strategies are tried, the cheapest first: whole pipelines, the order that the replies of
identical commands imply, and a bounded depth-first search.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final

from harness.history.columns import OPEN
from harness.plugins.applications.checking.execution import (
    Savepoint,
    execute_and_check,
    try_execute,
)
from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.preconditions import preconditions
from harness.plugins.applications.checking.replay_state import ReplayState
from harness.redis.history.recorded_commands import RecordedCommand

MAX_ATTEMPTS: Final = 200  # The maximum number of operations that one depth-first search executes.
# Counter commands whose successive replies decrease. Other integer replies are assumed to increase.
DECREMENTS: Final = ("DECR", "DECRBY")
# Where a written value appeared in a reply, as (history index of the reply, index of the element
# within the reply).
Sighting = tuple[int, int]
NEVER_SEEN: Final[Sighting] = OPEN, 0


class Lookahead:
    """Executes in-flight operations before their replies arrive, to explain an earlier reply."""

    def __init__(self, state: ReplayState) -> None:
        self._state = state
        self._attempts_left = 0
        self._follows_sightings = True
        # The operations that were tentatively executed to explain the current reply.
        self._tentative_ops: list[tuple[AppOperation, Savepoint]] = []

    @cached_property
    def _sightings(self) -> dict[int, Sighting]:
        """Where each written value first appeared in a reply. Computed lazily, because most short
        replays never need it.
        """
        return first_sightings(self._state.operations)

    def explains(self, op: AppOperation) -> bool:
        """Execute an operation, preceded by the in-flight operations that its reply requires.

        Returns whether the operation then gets its recorded reply.
        """
        state = self._state
        writes = sorted(state.concurrent_writes(op), key=lambda o: o.ret)
        if (
            state.pipelines.is_pipelined(op)
            and state.budget.left > 0
            and self._try_whole_pipelines(op)
        ):
            self._commit(op)
            return True
        if self._try_order_from_replies(op, writes):
            state.spans[-1].done.append(op)
            return True
        # Without budget, only the operation itself is tried. Unanswered writes are the exception,
        # because a stale read is reported unless they explain it.
        is_free = not op.may_change_data and not any(o.known and o.may_change_data for o in writes)
        attempts = MAX_ATTEMPTS if is_free or state.budget.left > 0 else 1
        # First execute the writes only in the order in which their values later appear in replies.
        # If that fails, allow any order.
        for self._follows_sightings in (True, False):
            self._attempts_left = attempts
            if self._search_depth_first(op, frozenset({op.connection})):
                self._commit(op)
                return True
            if not any(o.call in self._sightings for o in writes):
                break
        return False

    def execute_unanswered(self, op: AppOperation) -> None:
        """Execute an operation that gets no reply, after the operations before it in its pipeline.

        Does nothing if it has been executed already, or if the model rejects its execution.
        """
        if op.call not in self._state.early:
            self._attempts_left = MAX_ATTEMPTS
            self._search_depth_first(op, frozenset({op.connection}))
            self._tentative_ops.clear()

    # --- whole pipelines

    def _try_whole_pipelines(self, op: AppOperation) -> bool:
        """Execute each pipeline without interleaving, as servers usually do.

        The pipelines are tried in the order in which they were sent, and then in the reverse order
        of their replies, because Redis replies to the last connection first.
        """
        early = self._state.early
        unexecuted = (
            [o for o in pipeline if o.known and o.call not in early]
            for pipeline in self._state.pipelines.by_connection()
        )
        pipelines = sorted(filter(None, unexecuted), key=lambda pipeline: pipeline[0].call)
        if self._execute_pipelines(op, pipelines):
            return True
        pipelines.sort(key=lambda pipeline: -pipeline[0].ret)
        return self._execute_pipelines(op, pipelines)

    def _execute_pipelines(self, op: AppOperation, pipelines: Iterable[list[AppOperation]]) -> bool:
        """Execute pipelines in the given order, up to the pipeline that contains `op`.

        A pipeline with an incorrect reply is undone and skipped. Returns whether `op` was executed;
        if not, all pipelines are undone.
        """
        for pipeline in pipelines:
            start, self._attempts_left = len(self._tentative_ops), len(pipeline)
            if not all(map(self._try_execute_early, pipeline)):
                self._undo(start)
            if pipeline[0].connection == op.connection:
                break
        if op.call in self._state.early:
            return True
        self._undo(0)
        return False

    # --- the order that replies imply

    def _try_order_from_replies(self, op: AppOperation, writes: Sequence[AppOperation]) -> bool:
        """Execute concurrent writes of the same command in the order that their replies imply, then
        `op`.

        Returns whether `op` gets its recorded reply. The other writes got their recorded replies,
        so they remain executed even on failure.
        """
        state = self._state
        same = [o for o in writes if o.known and o.value.name == op.value.name]
        if type(op.value.reply) is int and op.value.name.upper() not in DECREMENTS:
            same.sort(key=lambda o: o.value.reply if type(o.value.reply) is int else 0)
        while not (holds := self._precondition_holds(op)):
            write = None if holds is None else next(filter(self._precondition_holds, same), None)
            if write is None or state.sent_before(write):
                return False
            same.remove(write)
            state.save(write)
            execute_and_check(state.keyspace, write)
            state.early.add(write.call)
            state.spans[-1].done.append(write)
        correct = execute_and_check(state.keyspace, op)
        state.add_unnamed_keys(op)
        return correct

    def _precondition_holds(self, op: AppOperation) -> bool | None:
        """Return whether an operation would get its recorded reply in the current state.

        Returns None if that cannot be determined without executing the operation.
        """
        keyspace, times = self._state.keyspace, op.value.times
        reads = (
            preconditions(op.f, op.value.args, op.value.reply)
            if op.known and len(op.keys) == 1
            else []
        )
        if not reads or keyspace.maybe_expired_keys(op.keys, *times):
            return None
        return any(keyspace.execute("read", RecordedCommand(*read, *times), True) for read in reads)

    # --- depth-first search

    def _search_depth_first(self, op: AppOperation, waiting: frozenset[int]) -> bool:
        """Execute a pipeline up to `op`, together with the concurrent writes that its replies need.

        Returns whether that succeeded. On failure, the keyspace is unchanged.

        Args:
            op: The operation whose reply must be explained.
            waiting: The connections whose operations must not be executed as concurrent writes,
                because they have to follow `op`.
        """
        start = len(self._tentative_ops)
        for each in (*self._state.sent_before(op), op):
            while not self._try_execute_early(each):
                if not self._execute_enabling_write(each, waiting) and not any(
                    self._search_depth_first(write, waiting | {write.connection})
                    for write in self._candidate_writes(each, waiting)
                ):
                    self._undo(start)
                    return False
        return True

    def _execute_enabling_write(self, op: AppOperation, waiting: frozenset[int]) -> bool:
        """Find and execute a concurrent write after which `op` gets its reply; return whether one
        exists."""
        start = len(self._tentative_ops)
        for write in self._candidate_writes(op, waiting):
            if self._search_depth_first(write, waiting | {write.connection}):
                if self._try_execute_early(op):
                    # `op` was executed only as a test. The caller executes it again.
                    self._undo(len(self._tentative_ops) - 1)
                    return True
                self._undo(start)
        return False

    def _candidate_writes(
        self, op: AppOperation, waiting: frozenset[int]
    ) -> Iterator[AppOperation]:
        """Yield the concurrent writes that may explain a reply, ordered by when their values first
        appeared in replies.
        """
        writes = [o for o in self._state.concurrent_writes(op) if o.connection not in waiting]
        writes.sort(key=lambda o: (self._first_sighting_of(o), o.ret))
        for write in writes:
            if self._attempts_left > 0 and (
                not self._follows_sightings
                or all(
                    self._first_sighting_of(o) >= self._first_sighting_of(write)
                    for o in (*writes, op)
                )
            ):
                yield write

    def _first_sighting_of(self, op: AppOperation) -> Sighting:
        return self._sightings.get(op.call, NEVER_SEEN)

    # --- tentative execution

    def _try_execute_early(self, op: AppOperation) -> bool:
        """Tentatively execute an operation if it gets its recorded reply now; return whether it
        does."""
        if self._attempts_left == 0:
            return False
        self._attempts_left -= 1
        state, keyspace = self._state, self._state.keyspace
        state.save(op)
        savepoint = Savepoint(keyspace, keyspace.keys if op.whole else op.keys)
        if not try_execute(keyspace, op):
            state.charge([op])
            return False
        savepoint.save_unnamed()
        self._tentative_ops.append((op, savepoint))
        state.add_unnamed_keys(op)
        state.early.add(op.call)
        state.spans[-1].done.append(op)
        return True

    def _undo(self, start: int) -> None:
        """Undo the tentatively executed operations from index `start` on."""
        self._state.charge([op for op, _ in self._tentative_ops[start:]])
        while len(self._tentative_ops) > start:
            op, savepoint = self._tentative_ops.pop()
            savepoint.restore()
            self._state.early.remove(op.call)
            self._state.spans[-1].done.pop()

    def _commit(self, op: AppOperation) -> None:
        """Accept the tentatively executed operations, because they explain the reply of `op`."""
        self._tentative_ops.clear()
        self._state.early.remove(op.call)


def first_sightings(operations: Sequence[AppOperation]) -> dict[int, Sighting]:
    """Return where each write's last argument first appeared in a reply, by invocation index.

    The last argument is usually the written value, so this hints at the order of concurrent writes.
    For example, the order in which elements entered a queue shows only when they leave it.
    """
    seen: dict[tuple[bytes, str], Sighting] = {}
    # Equal long replies often share one object, which needs to be scanned only for its earliest
    # reply.
    scanned: dict[tuple[bytes, int], int] = {}
    for op in operations:
        reply = op.value.reply
        if op.known and len(op.keys) == 1 and op.f != "exec":
            (key,) = op.keys
            if type(reply) is tuple:
                if scanned.get((key, id(reply)), OPEN) <= op.ret:
                    continue
                scanned[key, id(reply)] = op.ret
            for i, text in enumerate(reply if type(reply) is tuple else (reply,)):
                if type(text) is str and seen.get((key, text), NEVER_SEEN) > (op.ret, i):
                    seen[key, text] = op.ret, i
    found = {}
    for op in operations:
        argument = op.value.args[-1]
        if not op.is_read and len(op.keys) == 1 and type(argument) is str:
            (key,) = op.keys
            if (key, argument) in seen:
                found[op.call] = seen[key, argument]
    return found
