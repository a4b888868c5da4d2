"""Waits until a database serves again after the faults, and measures how long that takes.

Nodes may say that all is well before anybody can write, so a write is tried in each shard. It
deletes a key that does not exist: any other one would be found by clients and by the comparison of
nodes. For how long this process itself could not run is measured, too, as the database is not late
for that.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from itertools import count

import redis.exceptions as rx

from harness.db import ReconnectsSlowly, Target
from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed, Unfinished, reason
from harness.history.events import Settled
from harness.redis.client import ConnectFailed, error_code
from harness.redis.client.errors import REROUTED
from harness.topology import Shard, slot_of

BEAT_S, LATE_NS = 0.1, 50_000_000
TRY_S, EVERY_S = 1.0, 0.05
REFUSES_WRITES = frozenset(
    {"READONLY", "LOADING", "MASTERDOWN", "NOREPLICAS", "MISCONF", "OOM", *REROUTED}
)


async def await_recovery(
    target: Target, env: Environment, since: int, most_s: float, tried: Counter[str] | None = None
) -> tuple[Settled, str | None]:
    """Wait until the nodes are up and linked, and every shard takes a write; return how long that
    took, and why it did not happen. `since`: when healing began, as `env.now` tells it. `tried`:
    gets the number of writes by node, each a DEL."""
    tried = Counter() if tried is None else tried
    stalls = Stalls(env)
    beat = asyncio.get_running_loop().create_task(stalls.watch())
    error, unfinished = None, False
    try:
        await target.settle(most_s)
        deadline = since + int(most_s * 1e9)
        for shard in target.topology().shards:
            if shard.slots:
                await _await_write(target, env, shard, deadline, tried)
    except EnvironmentFailed as e:
        error, unfinished = str(e), isinstance(e, Unfinished)
    finally:
        beat.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await beat
    ms = round((env.now() - since) / 1e6)
    settled = Settled(
        ms=None if error else ms,
        waited_ms=ms,
        stalled_ms=round(stalls.total / 1e6),
        usual_ms=target.relinks_ms if isinstance(target, ReconnectsSlowly) else 0,
        unfinished=unfinished,
    )
    return settled, error


class Stalls:
    """Measures for how long this process could not run although it had something to do. `total`:
    in nanoseconds."""

    def __init__(self, env: Environment) -> None:
        self._env = env
        self.total = 0

    async def watch(self) -> None:
        """Measure until cancelled. In a simulation this process always can run, and whatever wakes
        up again and again would hide that nothing else does."""
        while not self._env.simulated:
            before = self._env.now()
            await asyncio.sleep(BEAT_S)
            late = self._env.now() - before - int(BEAT_S * 1e9)
            self.total += late if late > LATE_NS else 0


async def _await_write(
    target: Target, env: Environment, shard: Shard, deadline: int, tried: Counter[str]
) -> None:
    """Wait until the primary of a shard takes a write, which changes nothing: it removes a key that
    does not exist. Raises `EnvironmentFailed`."""
    error = "no node is known to be the primary"
    while env.now() < deadline:
        now = target.topology().shard_named(shard.name)
        if now is None or not now.slots:
            return  # it has handed them over meanwhile
        if now.primary is not None:
            key = next(key for i in count() if now.serves(slot_of(key := f"harness:recovered:{i}")))
            connection = target.open_to(now.primary, env.client_hosts[0])
            try:
                async with asyncio.timeout(TRY_S):
                    await connection.open()
                    tried[now.primary] += 1
                    await connection.call("DEL", key)
                return
            except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
                if isinstance(e, rx.ResponseError) and error_code(e) not in REFUSES_WRITES:
                    return  # it has no such command, or this user may not send it
                error = f"{now.primary}: {reason(e)}"
            finally:
                await connection.close()
        await asyncio.sleep(EVERY_S)
    raise EnvironmentFailed(f"shard {shard.name} does not accept writes: {error}")
