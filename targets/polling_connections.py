"""Reuses the connections on which the harness polls simulated real servers.

A handshake costs a simulated server several turns, and a run sends hundreds of polls. Commands that
change a server keep their own connections: on an open connection, a paused server would execute a
command long after its timeout.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.environments.protocol import Environment, runs_models
from harness.redis.client import RedisConnection

POLLS: Final = frozenset(
    {
        ("INFO",),
        ("ROLE",),
        ("CLUSTER", "INFO"),
        ("SENTINEL", "MASTER"),
        ("SENTINEL", "REPLICAS"),
        ("SENTINEL", "SENTINELS"),
    }
)


class PollingConnections:
    """At most one idle connection for each process."""

    def __init__(self, env: Environment) -> None:
        # A real server may limit or count its clients, and a model's seed must keep its history.
        self._is_enabled = env.simulated and not runs_models(env)
        self._idle: dict[str, RedisConnection] = {}

    def accepts(self, commands: Sequence[Sequence[Any]]) -> bool:
        """Return whether commands may be sent on a reused connection, and sent again."""
        return self._is_enabled and all(
            tuple(each[:1]) in POLLS or tuple(each[:2]) in POLLS for each in commands
        )

    async def poll(
        self,
        process: str,
        connect: Callable[[], RedisConnection],
        commands: Sequence[Sequence[Any]],
        timeout_s: float,
    ) -> list[Any]:
        """Return the replies to commands. Raises what `RedisConnection` raises, or a timeout."""
        async with asyncio.timeout(timeout_s):
            if (idle := self._idle.pop(process, None)) is not None and idle.is_open:
                try:
                    return await self._send(process, idle, commands)
                except rx.ConnectionError, ConnectionError:
                    pass  # a restart or CLIENT KILL has ended it, but the server may be up
            return await self._send(process, connect(), commands)

    async def _send(
        self, process: str, connection: RedisConnection, commands: Sequence[Sequence[Any]]
    ) -> list[Any]:
        try:
            if not connection.is_open:
                await connection.open()
            replies = await connection.calls(*commands)
        except BaseException:
            await connection.close()
            raise
        if self._idle.setdefault(process, connection) is not connection:
            await connection.close()
        return replies

    async def close(self) -> None:
        while self._idle:
            await self._idle.popitem()[1].close()
