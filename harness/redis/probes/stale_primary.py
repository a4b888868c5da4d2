"""Detects split brain by querying the old primary right after each failover.

The leadership leases of two primaries may overlap for only a few milliseconds. Clients observe that
only if, within the overlap, one writes a key on the new primary and another reads it on the old
primary. The guarantee is simpler to test directly: once the new primary has served a read, the old
primary serves none. In a simulation the harness is notified of a takeover immediately
(`harness.points`), and queries both nodes as a client. Polling all nodes continuously would take a
quarter of a run's time.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

import redis.exceptions as rx

from harness.db import Database
from harness.environments.protocol import CanWatchFailpoints
from harness.history.events import StalePrimaryProbes, StalePrimaryRead
from harness.redis.client import ConnectFailed, RedisConnection
from harness.topology import Shard

MAX_REPORTED_READS: Final = 5
TIMEOUT_S: Final = 1.0
# The delay before each read on the old primary, and its commands. Each read takes a different code
# path in the server.
READ_ATTEMPTS: Final[Sequence[tuple[float, Sequence[Sequence[str]]]]] = (
    (0.0, [["GET", "{}"]]),
    (0.01, [["MULTI"], ["GET", "{}"], ["EXEC"]]),
    (0.02, [["DBSIZE"]]),
    (0.03, [["EXISTS", "{}"]]),
    (0.15, [["EVAL", "return redis.call('GET', KEYS[1])", "1", "{}"]]),
)


class StalePrimaryProbe:
    """Detects split brain by sending reads to the old primary after each takeover.

    Args:
        now: Returns the time since the clients started, in ns.
    """

    def __init__(
        self,
        env: CanWatchFailpoints,
        target: Database,
        open_to: Callable[[str], RedisConnection],
        now: Callable[[], int],
    ) -> None:
        self._env, self._target, self._open_to, self._now = env, target, open_to, now
        self._takeover_point = target.features.takeover_point
        self._primary_by_shard = {shard.name: shard.primary for shard in target.topology().shards}
        # The task that sends reads to each replaced primary.
        self._probes: dict[str, asyncio.Task[None]] = {}
        self._takeovers = 0
        self._stale_reads: list[StalePrimaryRead] = []
        self._watching = asyncio.create_task(self._watch_takeovers())

    async def stop(self) -> StalePrimaryProbes | None:
        """Stop probing and return the findings, or None if no primary was replaced."""
        tasks = [self._watching, *self._probes.values()]
        for task in tasks:
            task.cancel()
        for ended in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(ended, Exception):  # a failed probe must not look like a refused read
                raise ended
        seen = StalePrimaryProbes(
            asked=self._takeovers,
            count=len(self._stale_reads),
            served=self._stale_reads[:MAX_REPORTED_READS],
        )
        return seen if self._takeovers else None

    async def _watch_takeovers(self) -> None:
        while True:
            new, _ = await self._env.next_point(lambda _: True, self._takeover_point)
            shard = self._target.topology().of_node(new)
            old = None if shard is None else self._primary_by_shard.get(shard.name)
            # Cancel any earlier probing of these nodes: the new primary is allowed to serve now.
            for node in (new, old):
                if node in self._probes:
                    self._probes.pop(node).cancel()
            if shard is not None and old is None:
                self._primary_by_shard[shard.name] = new
            elif shard is not None and shard.slots and old not in (None, new):
                self._probes[old] = asyncio.create_task(self._probe_old_primary(shard, old, new))

    async def _probe_old_primary(self, shard: Shard, old: str, new: str) -> None:
        key = shard.key_with_prefix("rival ")
        # A read on the old primary is a violation only once the new primary has served a read.
        if not await self._serves_as_primary(new, READ_ATTEMPTS[0][1], key):
            return
        self._primary_by_shard[shard.name], since = new, self._now()
        self._takeovers += 1
        for after_s, commands in READ_ATTEMPTS:
            await asyncio.sleep(after_s)
            if await self._serves_as_primary(old, commands, key):
                how = commands[-1][0]
                self._stale_reads.append(
                    StalePrimaryRead(old=old, new=new, since=since, time=self._now(), how=how)
                )
                return

    async def _serves_as_primary(
        self, node: str, commands: Sequence[Sequence[str]], key: str
    ) -> bool:
        """Return whether a node serves a read that only a primary may serve."""
        connection = self._open_to(node)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await connection.open()
                replies = await connection.calls(*([w.format(key) for w in c] for c in commands))
        except ConnectFailed, rx.RedisError, OSError, TimeoutError:
            return False
        finally:
            await connection.close()
        return not any(isinstance(reply, Exception) for reply in replies)
