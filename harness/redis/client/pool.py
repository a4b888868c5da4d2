"""A worker's pool of additional connections, for operations that use several at once.

Connections are reused because connecting costs more than most operations, and because the next
operation then tests any state that an earlier operation left on the connection.
"""

from collections.abc import Callable

from harness.redis.client.connection import RedisConnection
from harness.running.execution.worker import ConnectLimit
from harness.topology import Topology

CONNECT_TIMEOUT_S = 1.0


class ConnectionPool:
    """A `ConnectionProvider` that reuses idle connections.

    Args:
        topology: Returns the current topology.
        open_to: Creates an unopened connection, given the node and whether to send READONLY.
        limit: Limits the attempts to connect.
    """

    def __init__(
        self,
        topology: Callable[[], Topology],
        open_to: Callable[[str, bool], RedisConnection],
        limit: ConnectLimit,
    ) -> None:
        self.topology = topology
        self._open_to = open_to
        self._limit = limit
        self._idle: dict[tuple[str, bool], list[RedisConnection]] = {}

    async def lend(self, node: str, *, readonly: bool) -> RedisConnection:
        idle = self._idle.get((node, readonly), [])
        while idle:
            connection = idle.pop()
            if connection.is_open:
                return connection
        connection = self._open_to(node, readonly)
        await self._limit.open(node, connection.open, CONNECT_TIMEOUT_S)
        return connection

    def take_back(self, node: str, connection: RedisConnection, *, readonly: bool) -> None:
        self._idle.setdefault((node, readonly), []).append(connection)

    async def forget(self, node: str) -> None:
        for readonly in (False, True):
            for connection in self._idle.pop((node, readonly), ()):
                await connection.close()

    async def close(self) -> None:
        """Close all idle connections."""
        for node, _ in list(self._idle):
            await self.forget(node)
