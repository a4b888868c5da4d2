"""Turns the collected operations into invocations and completions, by key group and in time order.

There are too many operations to store each as two events, so the events are generated lazily.
"""

import heapq
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Sequence
from itertools import accumulate
from typing import Final

from msgspec.structs import replace

from harness.history.operations import Op
from harness.plugins.applications.history.application import SERVER_CLOSED, VERIFIED
from harness.plugins.applications.recording.collector import OperationCollector
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.records import ANY, DatabaseWideOp, RecordedOperation
from harness.plugins.applications.recording.scope import resolve_scopes
from harness.plugins.applications.recording.values import (
    LongValueResolver,
    has_long_args,
    treats_values_as_opaque,
)
from harness.redis.history.recorded_commands import command_of, group_of


def groups_needing_full_values(
    keys: KeyRegistry, recorded: Collection[RecordedOperation]
) -> dict[int, bool]:
    """Return, for each key group with long arguments, whether a command inspects their content.

    A group consists of keys that were used together. If a command inspects the content, digests
    cannot stand in for the group's long values.
    """
    is_inspected = {keys.first(op.keys[0]): False for op in recorded if has_long_args(op.words)}
    if is_inspected:
        for op in recorded:
            group = keys.first(op.keys[0])
            if (
                is_inspected.get(group) is False
                and op.type != "fail"
                and not treats_values_as_opaque(op.words)
            ):
                is_inspected[group] = True
    return is_inspected


def group_by_keys(collected: OperationCollector) -> list[RecordedOperation]:
    """Merge the keys that operations used together into groups, and return all operations on keys.

    An operation that affects whole databases is copied once for each affected group.
    """
    resolve_scopes(collected)
    keys = collected.keys
    recorded = [op for op in collected.operations if op.keys]
    for op in recorded:
        if len(op.keys) > 1:
            keys.join(op.keys)
    # Database-wide operations go first, so that a flush in a transaction sorts before the
    # transaction's commands.
    if collected.sweeps:
        recorded = [*_copy_database_wide_ops(collected, recorded), *recorded]
    return recorded


def _copy_database_wide_ops(
    collected: OperationCollector, recorded: Sequence[RecordedOperation]
) -> Iterator[RecordedOperation]:
    """Yield a copy of each FLUSHALL, SWAPDB or the like for each key group that it affects.

    FLUSHALL as one operation would join all keys of a recording into one group, which no search
    could check. So each group gets its own copy of the operation. That checks slightly less: it
    does not verify that all keys vanished at the same moment. A test suite may flush after each
    test, so a group gets only the flushes just before, during and just after its own operations.
    The other flushes find the group already empty.
    """
    keys = collected.keys
    members: dict[int, list[int]] = {}
    for key in range(len(keys.names)):
        members.setdefault(keys.first(key), []).append(key)
    sweeps_by_database: dict[int, _DatabaseWideOps] = {}
    sweep_indices: dict[int, set[int]] = {group: set() for group in members}
    for group in members:
        database = keys.names[group][0]
        if database not in sweeps_by_database:
            sweeps_by_database[database] = _DatabaseWideOps(collected.sweeps, database)
    for op in recorded:
        group = keys.first(op.keys[0])
        sweep_indices[group].update(sweeps_by_database[keys.names[group][0]].indices_around(op))
    for group, numbers in sweep_indices.items():
        sweeps = sweeps_by_database[keys.names[group][0]]
        for sweep in (*(sweeps.succeeded[n] for n in sorted(numbers)), *sweeps.indeterminate):
            if sweep.keys and keys.first(sweep.keys[0]) == group:
                # The group already has this operation, so a copy would count it twice.
                sweep.keys = tuple(members[group])
            else:
                yield replace(sweep, keys=tuple(members[group]))


class _DatabaseWideOps:
    """The operations that affect all keys of one database.

    Attributes:
        succeeded: The operations that succeeded, in order of invocation.
        indeterminate: The operations of unknown outcome, which may take effect at any later time.
    """

    def __init__(self, sweeps: Iterable[DatabaseWideOp], database: int) -> None:
        applicable = [s.done for s in sweeps if s.databases is None or database in s.databases]
        self.succeeded = sorted((s for s in applicable if s.type == "ok"), key=lambda op: op.called)
        self.indeterminate = [s for s in applicable if s.type == "info"]
        self._calls = [sweep.called for sweep in self.succeeded]
        self._ends = list(accumulate((sweep.returned for sweep in self.succeeded), max))

    def indices_around(self, recorded: RecordedOperation) -> range:
        """Return the indices of the successful flushes and the like around an operation.

        The indices refer to `succeeded`, and cover those just before, during and just after
        `recorded`.
        """
        before = bisect_left(self._ends, recorded.called) - 1
        after = bisect_right(self._calls, recorded.returned)
        return range(max(0, before), min(after + 1, len(self.succeeded)))


# A process number in the history, modulo this value, is the number of its connection.
CONNECTIONS_MAX: Final = 1_000_000


class Operations:
    """The invocations and completions of a history in time order, without history indexes.

    The events are generated lazily, and can be iterated repeatedly.
    """

    def __init__(
        self,
        performed: list[RecordedOperation],
        keys: KeyRegistry,
        values: LongValueResolver,
        since: Callable[[int], int],
        ahead_ms: float,
        verified: Container[int] = (),
    ) -> None:
        """Sort the operations by the time of their invocation.

        Args:
            performed: The recorded operations, which are sorted in place.
            keys: The keys and their groups.
            values: Loads long arguments from the recording file.
            since: Converts a time of the recorder's clock to history time, in ns.
            ahead_ms: How far the server's wall clock is ahead of the recorder's clock.
            verified: The file offsets of the operations that a streaming check verified.
        """
        self._verified = verified
        performed.sort(key=lambda op: (op.called, op.at))
        self._operations = performed
        self._keys = keys
        self._groups = keys.named_groups()
        self._values = values
        self._to_history_time = since
        self._ahead_ms = ahead_ms

    def __iter__(self) -> Iterator[Op]:
        completions: list[tuple[int, int, RecordedOperation, Op]] = []
        process_numbers = _ProcessNumberPool()
        for number, recorded in enumerate(self._operations):
            while completions and completions[0][0] < recorded.called:
                yield self._completion(*heapq.heappop(completions)[2:], process_numbers)
            invoke = self._invocation(recorded, process_numbers.acquire(recorded.connection))
            heapq.heappush(completions, (recorded.returned, number, recorded, invoke))
            yield invoke
        while completions:
            yield self._completion(*heapq.heappop(completions)[2:], process_numbers)

    def _invocation(self, recorded: RecordedOperation, process: int) -> Op:
        keys = self._keys
        # If the model cannot execute an operation, the history stores the keys that it may have
        # changed in place of a reply.
        changed = None
        if recorded.f == "other":
            changed = tuple(
                keys.as_argument(key) for key in recorded.keys if keys.names[key][1] != ANY
            )
        group = keys.first(recorded.keys[0])
        args = self._values.resolve_args(recorded.words, group, changed=changed is not None)
        value = [self._groups[group], [args, changed, self._server_time_ms(recorded.called), None]]
        # A replica read names its node in the invocation.
        node = recorded.node if recorded.by_replica else None
        return Op(
            0,
            self._to_history_time(recorded.called),
            "invoke",
            process,
            recorded.f,
            value,
            node=node,
        )

    def _completion(
        self, recorded: RecordedOperation, invoke: Op, process_numbers: _ProcessNumberPool
    ) -> Op:
        assert isinstance(invoke.process, int)
        value = invoke.value
        if recorded.type == "ok":
            group, (args, changed, called, _) = group_of(invoke), command_of(invoke)
            reply = changed if recorded.f == "other" else recorded.reply
            # The time is rounded up, so that the stored interval contains the real one.
            value = [group, [args, reply, called, self._server_time_ms(recorded.returned) + 1]]
        if recorded.type != "info":
            process_numbers.release(recorded.connection, invoke.process)
        return Op(
            0,
            self._to_history_time(recorded.returned),
            recorded.type,
            invoke.process,
            recorded.f,
            value,
            recorded.error,
            recorded.node,
            "replica" if recorded.by_replica else None,
            how=self._completion_mark(recorded),
            position=recorded.position,
        )

    def _completion_mark(self, recorded: RecordedOperation) -> str | None:
        """Return the `how` of an operation's completion."""
        if recorded.at in self._verified:
            return VERIFIED
        if recorded.is_closed and recorded.type == "info":
            return SERVER_CLOSED
        return recorded.wait_mark if recorded.heard else "unheard"

    def _server_time_ms(self, time: int) -> int:
        """Convert a time of the recorder's clock to the server's clock, in Unix milliseconds."""
        return int(time / 1e6 + self._ahead_ms)


class _ProcessNumberPool:
    """Assigns process numbers, from which the connection number can be recovered.

    The operations of one process must not overlap, so a connection needs one process for each
    command in flight. A process is never reused after an operation of unknown outcome.
    """

    def __init__(self) -> None:
        self._free: dict[int, list[int]] = {}
        # The number of processes that were created for each connection.
        self._used: Counter[int] = Counter()

    def acquire(self, connection: int) -> int:
        free = self._free.setdefault(connection, [])
        if free:
            return heapq.heappop(free)
        self._used[connection] += 1
        return connection + CONNECTIONS_MAX * (self._used[connection] - 1)

    def release(self, connection: int, process: int) -> None:
        heapq.heappush(self._free[connection], process)
