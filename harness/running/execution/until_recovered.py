"""Keeps the clients running after the planned end, until they have seen the last outage end.

An outage that is open when the clients stop has no upper bound, so it passes no limit.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from harness.account.attempts import known_write_test
from harness.generators import NANOS, PENDING, Context, Generator, Later, Step
from harness.history.operations import Op, Pair, is_client_error
from harness.history.values.routine_failures import (
    CONFLICTS_IN_OUTAGE,
    is_conflict,
    is_routine_failure,
)
from harness.running.healing import HealingState, PlannedDuration
from harness.topology import Topology
from harness.workloads.base import Workload

POLL_NS: Final = NANOS // 10
HANGING_NS: Final = NANOS // 2  # a write that is in flight for this long may be in an outage
# After this time and this many operations without a write to a shard, the workload has left it.
ABANDONED_NS: Final = 5 * NANOS
ABANDONED_OPS: Final = 100


@dataclass(slots=True)
class _ShardWrites:
    """The newest writes to a shard. Operations are numbered in order of invocation, from 1."""

    succeeded: int = 0
    failed: int = 0
    invoked: int = 0
    conflicts: int = 0  # the count since the last success
    active_at: int = 0  # the time of the last invocation or completion


class OpenOutages:
    """Tracks whether the newest writes to any shard have failed.

    Attributes:
        has_written: Whether any write has succeeded.
    """

    def __init__(self, workload: Workload, topology: Callable[[], Topology | None]) -> None:
        self._workload, self._topology = workload, topology
        # A server that refuses writes still completes an operation that changes nothing.
        self._wrote, self._shows_writes = known_write_test(workload), False
        self._shards: dict[str, _ShardWrites] = {}
        self._in_flight: dict[int | str, tuple[int, Op, _ShardWrites]] = {}  # by process
        self._count = 0
        self.has_written = False

    def update(self, op: Op) -> None:
        if op.type == "invoke":
            self._count += 1
            if op.node is None and op.f not in self._workload.reads:
                shard = self._shard_of(op)
                shard.invoked, shard.active_at = self._count, op.time
                self._in_flight[op.process] = self._count, op, shard
        elif op.process in self._in_flight:
            number, invoke, shard = self._in_flight.pop(op.process)
            shard.active_at = op.time
            if (part := self._workload.primary_part(Pair(invoke, op))) is None:
                return
            if part.type == "ok":
                wrote = self._wrote(part.outcome)
                self._shows_writes |= bool(wrote)
                if wrote or (wrote is None and not self._shows_writes):
                    shard.succeeded, self.has_written = max(shard.succeeded, number), True
                    shard.conflicts = 0
            elif is_conflict(op) and shard.conflicts + 1 < CONFLICTS_IN_OUTAGE:
                shard.conflicts += 1
            elif not (is_routine_failure(op) or is_client_error(op.error or "")):
                shard.failed = max(shard.failed, number)

    def any_at(self, time: int) -> bool:
        """Return whether an outage is open whose end the workload can still observe."""
        return any(
            shard.failed > shard.succeeded
            and (
                time - shard.active_at < ABANDONED_NS or self._count - shard.invoked < ABANDONED_OPS
            )
            for shard in self._shards.values()
        ) or any(
            number > shard.succeeded and time - invoke.time >= HANGING_NS
            for number, invoke, shard in self._in_flight.values()
        )

    def _shard_of(self, op: Op) -> _ShardWrites:
        topology, name = self._topology(), ""
        if topology is not None and len(topology.shards) > 1:
            owner = topology.of_keys(self._workload.keys_of(op)[:1])
            name = owner.name if owner else ""
        if name not in self._shards:
            self._shards[name] = _ShardWrites()
        return self._shards[name]


class UntilRecovered:
    """Runs a generator for the planned duration, and then while a fault or an outage lasts.

    Unlike most generators it is mutable, because it follows the healing, which runs concurrently.

    Args:
        healing: Returns the progress of the healing.
        on_extend: Called whenever the clients continue beyond the planned duration.
    """

    def __init__(
        self,
        inner: Generator,
        outages: OpenOutages,
        planned: PlannedDuration,
        healing: Callable[[], HealingState],
        on_extend: Callable[[], None] = lambda: None,
    ) -> None:
        self._inner, self._outages = inner, outages
        self._planned, self._healing, self._on_extend = planned, healing, on_extend

    def next(self, ctx: Context, /) -> Step:
        if ctx.time not in self._planned:
            if not self._must_continue(ctx.time):
                return self._drain(ctx)
            self._on_extend()
        if (step := self._inner.next(ctx)) is None:
            return None
        result, self._inner = step
        if isinstance(result, Later) and result.time not in self._planned:
            if result.everyone and not self._must_continue(ctx.time):
                return self._drain(ctx)
            limit = self._planned.limit
            result = Later(limit if ctx.time < limit else min(result.time, ctx.time + POLL_NS))
        return result, self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        self._inner = self._inner.update(ctx, op)
        self._outages.update(op)
        return self

    def _drain(self, ctx: Context) -> Step:
        """End once no operation is in flight, because each may still reveal an outage."""
        return None if ctx.free == ctx.workers else (PENDING, self)

    def _must_continue(self, time: int) -> bool:
        healing = self._healing()
        if healing.has_faults:
            return True
        if healing.deadline is not None and time >= healing.deadline:
            return False
        # Clients that never wrote are probably misconfigured, unless faults explain the failures.
        return (self._outages.has_written or healing.is_recovering) and self._outages.any_at(time)
