"""The client through which a node uses the transaction log. Its parts are in `session/`."""

import asyncio
import itertools
from collections.abc import Callable, Collection, Mapping, Sequence

from harness.host import Host
from targets.memorydb_py.log.interface import FIRST_SHARD, Batch, Id, NodeInfo
from targets.memorydb_py.log.messages import NodeHello, ReportAtRequest, Trim
from targets.memorydb_py.log.session.azs import RemoteAz
from targets.memorydb_py.log.session.connections import AzConnections
from targets.memorydb_py.log.session.entry_stream import EntryStream
from targets.memorydb_py.log.session.node_directory import NodeDirectory, NodePositions
from targets.memorydb_py.log.session.requests import PendingRequests


class LogClient:
    """Implements `TransactionLog` and `Directory` over connections to the three AZs."""

    def __init__(
        self,
        host: Host,
        azs: Sequence[str],
        secret: bytes = b"",
        log: str = FIRST_SHARD,
        name: str | None = None,
    ) -> None:
        """Connect to the AZs of a log.

        Args:
            azs: The AZs, nearest first. The client streams from the nearest usable one.
            secret: The shared secret of the AZs.
            log: The name of the log.
            name: The client's name as other nodes see it; by default the process name.
        """
        name = name or host.name
        self._azs = [RemoteAz(az) for az in azs]
        numbers = itertools.count(1)
        self._requests = PendingRequests(self._azs, numbers)
        self._following = EntryStream(self._azs, numbers)
        self._positions = NodePositions(name, self._azs)
        self._directory = NodeDirectory(self._azs)
        self._connections = AzConnections(
            host,
            NodeHello(name, log),
            secret,
            self._azs,
            self._requests,
            self._following,
            self._positions,
            self._directory,
        )

    def append(self, after: Id, batch: Batch) -> asyncio.Future[None]:
        return self._requests.append(after, batch)

    async def tail(self) -> Id:
        return await self._requests.read_tail()

    def follow(
        self, after: int, deliver: Callable[[Batch], None], trimmed: Callable[[int], None]
    ) -> None:
        self._following.follow(after, deliver, trimmed)

    def unfollow(self) -> None:
        self._following.unfollow()

    def applied(self, n: int) -> None:
        self._following.record_applied(n)

    def report_at(self, n: int) -> None:
        for az in self._azs:
            az.send(ReportAtRequest(n))

    def positions(self, watch: Callable[[Mapping[str, int]], None] | None) -> None:
        self._positions.watch(watch)

    def trim(self, n: int) -> None:
        self._connections.trim_to = n
        for az in self._azs:
            az.send(Trim(n))

    def tell(self, node: NodeInfo) -> None:
        self._directory.tell(node)

    def hear(
        self,
        heard: Callable[[Sequence[NodeInfo], Collection[str]], None],
        published: Callable[[Sequence[tuple[bytes, bytes]]], None],
    ) -> None:
        self._directory.hear(heard, published)

    def publish(self, messages: Sequence[tuple[bytes, bytes]]) -> None:
        self._directory.publish(messages)

    def close(self) -> None:
        self._connections.close()
