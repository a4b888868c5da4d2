"""Client-side topology discovery for Sentinel and Cluster.

Clients on one host share concurrent queries to a server, as the threads of an application do.
Otherwise they would all query at once when the primary fails, and on a busy machine every query
would time out.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any

import redis.exceptions as rx

from harness.host import Address
from harness.redis.client import ConnectFailed, RedisConnection
from harness.topology import SLOTS, slot_of

# how long a client waits for a Sentinel or cluster node before it queries the next
QUERY_TIMEOUT_S = 0.5
NodeByAddress = Callable[[Address], str | None]


class QueryCoalescer:
    """Coalesces the concurrent discovery queries of one host's clients."""

    def __init__(self) -> None:
        self._in_flight: dict[str, asyncio.Task[Any]] = {}  # by server

    async def query(self, server: str, question: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """Query a server, or join the query to it that is already in flight."""
        task = self._in_flight.get(server)
        if task is None:
            task = self._in_flight[server] = asyncio.get_running_loop().create_task(question())
            task.add_done_callback(lambda _: self._in_flight.pop(server))
        return await asyncio.shield(task)  # a cancelled caller must not cancel the others


class ServerRotation:
    """Gives successive clients different servers to query first.

    An isolated server keeps naming the old primary. If all clients preferred it, none would find
    the new primary, and a run would measure that choice instead of the failover.
    """

    def __init__(self, client_hosts: Sequence[str]) -> None:
        # Hosts start at different servers, because each may have only one client.
        self._next = Counter({host: number for number, host in enumerate(client_hosts)})

    def next_order(self, client_host: str, servers: Sequence[str]) -> list[str]:
        """Return the order in which a new client queries the servers."""
        first = self._next[client_host] % max(1, len(servers))
        self._next[client_host] += 1
        return [*servers[first:], *servers[:first]]


class SentinelDiscovery:
    """Finds the primary by querying the Sentinels in turn.

    As the Redis client guidelines require, it does so at the start and after each failure, and
    prefers a Sentinel for as long as that Sentinel replies.
    """

    def __init__(
        self,
        name: str,
        sentinels: Sequence[str],
        open_to: Callable[[str], RedisConnection],
        node_at: NodeByAddress,
        questions: QueryCoalescer | None = None,
    ) -> None:
        """Create the discovery for one client.

        Args:
            name: The name under which the Sentinels monitor the primary.
            open_to: Creates a connection to a Sentinel.
            node_at: Returns the node at an address, or None.
            questions: Coalesces queries with the other clients on the same host.
        """
        self._coalescer = questions or QueryCoalescer()
        self._name = name
        self._sentinels = list(sentinels)
        self._open_to = open_to
        self._node_at = node_at
        self._primary: str | None = None

    async def primary_for(self, keys: Sequence[str]) -> str:
        if self._primary is None:
            self._primary = await self._find_primary()
        return self._primary

    def failed(self, node: str) -> None:
        if node == self._primary:
            self._primary = None

    def redirected(self, error: rx.AskError) -> str | None:
        return None

    async def _find_primary(self) -> str:
        for sentinel in list(self._sentinels):
            node: str | None = await self._coalescer.query(
                sentinel, partial(self._query_sentinel, sentinel)
            )
            if node is not None:
                self._sentinels.remove(sentinel)
                self._sentinels.insert(0, sentinel)  # query this Sentinel first from now on
                return node
        raise ConnectFailed("no Sentinel returned the address of a primary")

    async def _query_sentinel(self, sentinel: str) -> str | None:
        connection = self._open_to(sentinel)
        try:
            async with asyncio.timeout(QUERY_TIMEOUT_S):
                await connection.open()
                found = await connection.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._name)
        except ConnectFailed, rx.RedisError, OSError, TimeoutError:
            return None
        finally:
            await connection.close()
        return None if found is None else self._node_at((str(found[0]), int(found[1])))


class ClusterDiscovery:
    """A cluster client's slot map: reloaded from another node on failure, patched by MOVED."""

    def __init__(
        self,
        nodes: Sequence[str],
        open_to: Callable[[str], RedisConnection],
        ids: Mapping[str, str],
        node_at: NodeByAddress,
        questions: QueryCoalescer | None = None,
        timeout_s: float = 0,
    ) -> None:
        """Create the discovery for one client.

        Args:
            open_to: Creates a connection to a node.
            ids: Maps cluster node ids to node names.
            node_at: Returns the node at an address, or None.
            questions: Coalesces queries with the other clients on the same host.
            timeout_s: Extends the time for connecting to a node and querying it.
        """
        self._timeout_s = max(timeout_s, QUERY_TIMEOUT_S)
        self._coalescer = questions or QueryCoalescer()
        self._nodes = list(nodes)
        self._open_to = open_to
        self._ids = ids
        self._node_at = node_at
        self._owners: list[str | None] = []  # by slot
        self._nodes_by_address: dict[Address, str] = {}  # from CLUSTER SLOTS
        self._stale = True

    async def primary_for(self, keys: Sequence[str]) -> str:
        if self._stale:
            await self._reload_slot_map()
        node = self._owners[slot_of(keys[0])] if self._owners and keys else None
        if node is None:
            self._stale = True
            raise ConnectFailed("no cluster node returned the owner of the slot")
        return node

    def failed(self, node: str) -> None:
        self._stale = True
        self._deprioritize_node(node)  # a partitioned node still believes that it owns the slot

    def redirected(self, error: rx.AskError) -> str | None:
        address = error.host, error.port  # may belong to a replica that was not listed
        node = self._node_at(address) or self._nodes_by_address.get(address)
        if node is not None and isinstance(error, rx.MovedError) and self._owners:
            self._owners[error.slot_id] = node
            self._stale = False
        return node

    def _deprioritize_node(self, node: str) -> None:
        self._nodes.remove(node)
        self._nodes.append(node)

    async def _reload_slot_map(self) -> None:
        """Reload the slot map from the first node that returns a usable CLUSTER SLOTS reply."""
        for node in list(self._nodes):
            reply = await self._coalescer.query(node, partial(self._query_cluster_slots, node))
            slots = None if reply is None else self._parse_slot_map(reply)
            if slots is not None:
                self._owners, self._stale = slots, False
                return
            self._deprioritize_node(node)

    async def _query_cluster_slots(self, node: str) -> Any:
        """Return the reply of a node to CLUSTER SLOTS; None if there is none in time."""
        connection = self._open_to(node)
        try:
            async with asyncio.timeout(self._timeout_s):
                await connection.open()
                return await connection.call("CLUSTER", "SLOTS")
        except ConnectFailed, rx.RedisError, OSError, TimeoutError:
            return None
        finally:
            await connection.close()

    def _parse_slot_map(self, reply: Sequence[Any]) -> list[str | None] | None:
        """Parse CLUSTER SLOTS into the owner of each slot; None if no slot has a known owner."""
        owners: list[str | None] = [None] * SLOTS
        for first, last, *servers in reply:
            for host, port, id, *_ in servers:
                if str(id) in self._ids:
                    self._nodes_by_address[str(host), int(port)] = self._ids[str(id)]
            owners[first : last + 1] = [self._ids.get(str(servers[0][2]))] * (last + 1 - first)
        return owners if any(owners) else None  # a node outside any cluster lists no owners
