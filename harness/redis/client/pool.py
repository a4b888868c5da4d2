"""More connections of one client, to nodes of its choice, for operations that need several.

They are kept from one operation to the next: connecting costs more than most operations do, and
what an earlier one has left behind on a connection is tested by the next.
"""

from __future__ import annotations

from collections.abc import Callable

from harness.redis.client.connect_limit import Turns
from harness.redis.client.connection import RedisConnection
from harness.topology import Topology

CONNECT_S = 1.0


class Switchboard:
    """Implements `Lender`. `topology`: returns the shards as they are now."""

    def __init__(
        self,
        topology: Callable[[], Topology],
        open_to: Callable[[str, bool], RedisConnection],
        turns: Turns,
    ) -> None:
        """`open_to`: returns a new connection to a node, for reads in any role or not."""
        self.topology = topology
        self._open_to = open_to
        self._turns = turns
        self._idle: dict[tuple[str, bool], list[RedisConnection]] = {}

    async def lend(self, node: str, *, readonly: bool) -> RedisConnection:
        idle = self._idle.get((node, readonly), [])
        while idle:
            connection = idle.pop()
            if connection.is_open:
                return connection
        connection = self._open_to(node, readonly)
        await self._turns.open(node, connection, CONNECT_S)
        return connection

    def take_back(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        self._idle.setdefault((node, readonly), []).append(connection)

    async def forget(self, node: str) -> None:
        for readonly in (False, True):
            for connection in self._idle.pop((node, readonly), ()):
                await connection.close()

    async def close(self) -> None:
        """Close all connections that are not lent."""
        for node, _ in list(self._idle):
            await self.forget(node)
