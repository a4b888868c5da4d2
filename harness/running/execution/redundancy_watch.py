"""Measures for how long a requested failover leaves a shard without all its replicas."""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol, runtime_checkable

from msgspec.structs import replace

from harness.history.event_types.redundancy import DegradedPeriod, RedundancySeen, ReplicaCensus

POLL_S: Final = 0.5
# Enough for the surviving replicas to follow the new primary. A replacement takes minutes.
GRACE_S: Final = 5.0


@runtime_checkable
class CountsReplicas(Protocol):
    """A database that can serve, and be checked, while a provider replaces one of its nodes."""

    async def replica_census(self) -> ReplicaCensus: ...


class RedundancyWatch:
    """Polls the replicas, and compares their number with the number at the start.

    Only the number counts, because a replacement may have another name, or be unreachable.

    Attributes:
        missing: How many replicas the last poll lacked.
        absent: The nodes that had not caught up in the last poll.
    """

    def __init__(self, target: CountsReplicas, now: Callable[[], int]) -> None:
        self._target, self._now = target, now
        self.missing = 0
        self.absent: list[str] = []
        self._expected: dict[str, int] = {}
        self._intact = 0
        self._ended: list[DegradedPeriod] = []
        self._open: DegradedPeriod | None = None
        self._polling = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await self._poll()
        self._task = asyncio.create_task(self._poll_until(lambda: False))

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def wait(self, timeout_s: float, tolerated: int = 0) -> bool:
        """Wait until at most `tolerated` replicas are missing. Return False after the timeout."""
        deadline = self._now() + timeout_s * 1e9
        await self._poll_until(lambda: self.missing <= tolerated or self._now() > deadline)
        return self.missing <= tolerated

    async def finish(self, limit_s: float | None, origin: int) -> RedundancySeen:
        """Wait for the replicas, briefly or until they have provably missed the limit.

        Args:
            origin: The history's time zero.
        """
        await self.stop()
        if limit_s is not None:
            await self._poll_until(
                lambda: self._open is None or self._open.until - self._open.since > limit_s * 1e9
            )
        deadline = self._now() + GRACE_S * 1e9
        await self._poll_until(lambda: not (self.missing or self.absent) or self._now() > deadline)
        longest = sorted(self._ended, key=lambda each: (each.restored or 0) - each.intact)[-1:]
        periods = [
            DegradedPeriod(
                intact=each.intact - origin,
                since=each.since - origin,
                until=each.until - origin,
                restored=each.restored and each.restored - origin,
            )
            for each in filter(None, [*longest, self._open])
        ]
        return RedundancySeen(
            replicas=sum(self._expected.values()),
            missing=self.missing,
            periods=periods,
            absent=self.absent,
        )

    async def _poll_until(self, is_done: Callable[[], bool]) -> None:
        await self._poll()
        while not is_done():
            await asyncio.sleep(POLL_S)
            await self._poll()

    async def _poll(self) -> None:
        async with self._polling:
            began = self._now()
            counts, self.absent = await self._target.replica_census()
        ended = self._now()
        for shard, count in counts.items():  # a primary may have missed the first poll
            self._expected[shard] = self._expected.get(shard) or count
        self.missing = sum(max(0, n - counts.get(shard, 0)) for shard, n in self._expected.items())
        if not self.missing:
            if self._open is not None:
                self._ended.append(replace(self._open, restored=ended))
            self._intact, self._open = began, None
        elif self._open is None:
            self._open = DegradedPeriod(intact=self._intact, since=ended, until=ended)
        else:
            self._open = replace(self._open, until=began)
