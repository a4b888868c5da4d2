"""Topology discovery: a client queries the servers for primaries, as with Sentinel and Cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

import redis.exceptions as rx

from harness.redis.client.connection import RedisConnection


class Guide(Protocol):
    """What one client knows of the primaries."""

    async def primary_for(self, keys: Sequence[str], /) -> str:
        """Return the node for operations on some keys. Raises `ConnectFailed` if nobody names
        one."""
        ...

    def failed(self, node: str, /) -> None:
        """Note that an operation failed at a node, which may be the primary no longer."""
        ...

    def redirected(self, error: rx.AskError, /) -> str | None:
        """Return the node that a server names in a redirection (`MovedError`, `AskError`); None if
        the client does not know it."""
        ...


@runtime_checkable
class Connects(Guide, Protocol):
    """A guide that learns of the primary by connecting to it, as through a load balancer."""

    def connection_to(self, node: str, /) -> RedisConnection:
        """Return the connection to the node that it has named last. Raises `ConnectFailed`."""
        ...

    async def close(self) -> None: ...


@runtime_checkable
class Guiding(Protocol):
    """A target whose clients have guides."""

    def guide(self, client_host: str, /) -> Guide:
        """Return a new guide for a client on a host."""
        ...
