"""When a node takes over, the primary before it is asked whether it still serves.

Two leases may overlap for a few milliseconds only, and clients show that by a stale read only if
one of them writes at the new primary and another one reads the same key at the old one in between.
The promise is simpler: once the new one has answered a read, the old one answers none. In a
simulation the harness hears of a takeover at once (`harness.points`), and asks both as any client
would. To ask all nodes all the time was rejected: it would take a quarter of a run.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence
from typing import Final

import redis.exceptions as rx

from harness.db import Database
from harness.environments.protocol import CanWatchPoints
from harness.history.events import Rival, RivalsSeen
from harness.redis.client import ConnectFailed, RedisConnection
from harness.topology import Shard, slot_of

TOLD_MAX: Final = 5
TIMEOUT_S: Final = 1.0
# After how long it is asked again, and how: each way has its own path through a server.
AGAIN: Final[Sequence[tuple[float, Sequence[Sequence[str]]]]] = (
    (0.0, [["GET", "{}"]]),
    (0.01, [["MULTI"], ["GET", "{}"], ["EXEC"]]),
    (0.02, [["DBSIZE"]]),
    (0.03, [["EXISTS", "{}"]]),
    (0.15, [["EVAL", "return redis.call('GET', KEYS[1])", "1", "{}"]]),
)


class Rivals:
    """Watches the takeovers of a run. `now`: returns nanoseconds since the clients began."""

    def __init__(
        self,
        env: CanWatchPoints,
        target: Database,
        open_to: Callable[[str], RedisConnection],
        now: Callable[[], int],
    ) -> None:
        self._env, self._target, self._open_to, self._now = env, target, open_to, now
        self._point = target.features.takeover_point
        self._serving = {shard.name: shard.primary for shard in target.topology().shards}
        self._asking: dict[str, asyncio.Task[None]] = {}  # by the old primary
        self._asked = 0
        self._served: list[Rival] = []
        self._watching = asyncio.create_task(self._watch())

    async def stop(self) -> RivalsSeen | None:
        """Stop watching; return what was seen, None if no primary was replaced."""
        tasks = [self._watching, *self._asking.values()]
        for task in tasks:
            task.cancel()
        for ended in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(ended, Exception):  # it would pass for a primary that does not serve
                raise ended
        seen = RivalsSeen(
            asked=self._asked, count=len(self._served), served=self._served[:TOLD_MAX]
        )
        return seen if self._asked else None

    async def _watch(self) -> None:
        while True:
            new, _ = await self._env.next_point(lambda _: True, self._point)
            shard = self._target.topology().of_node(new)
            old = None if shard is None else self._serving.get(shard.name)
            for node in (new, old):  # the new one may serve now
                if node in self._asking:
                    self._asking.pop(node).cancel()
            if shard is not None and old is None:
                self._serving[shard.name] = new
            elif shard is not None and shard.slots and old not in (None, new):
                self._asking[old] = asyncio.create_task(self._ask(shard, old, new))

    async def _ask(self, shard: Shard, old: str, new: str) -> None:
        key = next(k for n in itertools.count() if shard.serves(slot_of(k := f"rival {n}")))
        if not await self._serves(new, AGAIN[0][1], key):
            return
        self._serving[shard.name], since = new, self._now()
        self._asked += 1
        for after_s, commands in AGAIN:
            await asyncio.sleep(after_s)
            if await self._serves(old, commands, key):
                how = commands[-1][0]
                self._served.append(Rival(old=old, new=new, since=since, time=self._now(), how=how))
                return

    async def _serves(self, node: str, commands: Sequence[Sequence[str]], key: str) -> bool:
        """Return whether a node answers a read that only a primary may answer."""
        connection = self._open_to(node)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await connection.open()
                replies = await connection.calls(*([w.format(key) for w in c] for c in commands))
        except (ConnectFailed, rx.RedisError, OSError, TimeoutError):
            return False
        finally:
            await connection.close()
        return not any(isinstance(reply, Exception) for reply in replies)
