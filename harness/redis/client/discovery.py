"""Topology discovery: a client queries the servers for primaries, as with Sentinel and Cluster."""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

import redis.exceptions as rx

from harness.redis.client.connection import RedisConnection


class TopologyDiscovery(Protocol):
    """One client's view of which nodes are the primaries."""

    async def primary_for(self, keys: Sequence[str], /) -> str:
        """Return the primary for the keys. Raises `ConnectFailed` if no server reports one."""
        ...

    def failed(self, node: str, /) -> None:
        """Note that an operation failed on a node, which may no longer be the primary."""
        ...

    def redirected(self, error: rx.AskError, /) -> str | None:
        """Return the destination of a MOVED or ASK redirection, or None if the node is unknown."""
        ...


@runtime_checkable
class ConnectingDiscovery(TopologyDiscovery, Protocol):
    """Discovery that finds the primary by connecting to it, as through a load balancer."""

    def connection_to(self, node: str, /) -> RedisConnection:
        """Return the connection to the node last discovered. Raises `ConnectFailed`."""
        ...

    async def close(self) -> None: ...
