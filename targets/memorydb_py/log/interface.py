"""The interface of the transaction log, as used by nodes, the snapshotter and the audit."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

import msgspec

FIRST_SHARD = "s1"  # the name of the first (or only) shard and of its log


class Id(NamedTuple):
    """The id of a log entry.

    Attributes:
        epoch: The position of the entry with which this entry's writer became the primary.
        n: The entry's own position. Positions are consecutive and start at 1.
    """

    epoch: int
    n: int

    def __str__(self) -> str:
        return f"{self.epoch}.{self.n}"


ZERO = Id(0, 0)  # the id that precedes the first entry of a log


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """The entries `first` to `last` of one primary, which commit atomically.

    `payload` contains the entries as their writer encoded them. `epoch` is the position of the
    leadership entry with which the writer became the primary, so a batch whose `epoch` equals
    `first` is that leadership entry.
    """

    epoch: int
    first: int
    last: int
    payload: bytes

    @property
    def id(self) -> Id:
        """The id of the last entry."""
        return Id(self.epoch, self.last)


class NodeInfo(msgspec.Struct, frozen=True, array_like=True):
    """A node's address and view of its shard, which it announces to all other nodes.

    Attributes:
        host, port: The node's address for clients.
        epoch, n: The entry of the shard's log as of which the following fields are valid.
        leader: The shard's primary, or None.
        slots: The shard's slot ranges, as (first, last, times that the range has migrated).
        exports: Outgoing slot migrations in progress, as (name, target shard, slots as text,
            position of the `Export` entry).
        version: The engine version. Only the primary sets it.
    """

    name: str
    shard: str
    host: str
    port: int
    epoch: int
    n: int
    leader: str | None
    slots: Sequence[tuple[int, int, int]]
    exports: Sequence[tuple[str, str, str, int]] = ()
    version: int | None = None


class Refused(Exception):
    """A conditional append failed permanently: its predecessor is not the last entry.

    `tail` is the last committed entry at the time of the refusal.
    """

    def __init__(self, tail: Id) -> None:
        super().__init__(f"refused: the log is at {tail}")
        self.tail = tail


class TransactionLog(Protocol):
    """A log with conditional appends.

    Each append names the entry that it must follow, so appends can be pipelined.
    """

    def append(self, after: Id, batch: Batch) -> asyncio.Future[None]:
        """Append a batch directly after an entry.

        The future completes when the batch is durable, without a timeout, or raises `Refused`.
        """
        ...

    async def tail(self) -> Id:
        """Return the id of the last committed entry, as of the call or later."""
        ...

    def follow(
        self, after: int, deliver: Callable[[Batch], None], trimmed: Callable[[int], None]
    ) -> None:
        """Stream every committed batch with an entry beyond position `after`, in order.

        Replaces any earlier stream. The first batch may start before that position. If the next
        entries were trimmed, `trimmed` is called with the trim position and nothing is delivered.
        """
        ...

    def unfollow(self) -> None:
        """Stop the stream of batches that `follow` started."""
        ...

    def applied(self, n: int) -> None:
        """Report that this node has applied all entries up to n."""
        ...

    def positions(self, watch: Callable[[Mapping[str, int]], None] | None) -> None:
        """Call `watch` with the other nodes' applied positions on every change; None stops it."""
        ...

    def report_at(self, n: int) -> None:
        """Ask the other nodes to report as soon as they have applied entry n."""
        ...

    def trim(self, n: int) -> None:
        """Allow the log to drop the entries up to position n, which a snapshot covers."""
        ...

    def close(self) -> None: ...


@runtime_checkable
class Directory(Protocol):
    """Node discovery and pub/sub relay across shards, which a log may optionally provide."""

    def tell(self, node: NodeInfo) -> None:
        """Announce this node to the other nodes, including those that connect later."""
        ...

    def hear(
        self,
        heard: Callable[[Sequence[NodeInfo], Collection[str]], None],
        published: Callable[[Sequence[tuple[bytes, bytes]]], None],
    ) -> None:
        """Subscribe to announcements and to pub/sub messages from other shards.

        Args:
            heard: Called on every change with new announcements and the connected nodes' names.
            published: Called with (channel, text) messages published on other shards.
        """
        ...

    def publish(self, messages: Sequence[tuple[bytes, bytes]]) -> None:
        """Send (channel, text) messages to the nodes of other shards, with at-most-once
        delivery."""
        ...


class Unreachable(Exception):
    """A replica of the log could not be reached, or did not respond in time."""


class LogCopies(Protocol):
    """Direct access to each replica of a log, so that an audit can compare them."""

    names: Sequence[str]

    async def is_voter(self, name: str) -> bool:
        """Return whether the named log replica is a voting member. Raises `Unreachable`."""
        ...

    async def read(
        self,
        name: str,
        after: int,
        take: Callable[[int, Sequence[Batch]], None],
        timeout_s: float,
    ) -> int:
        """Read a replica's committed entries after position `after`; return its trim position.

        Calls `take(n, batches after n)` as batches arrive. The first call has no batches and
        reports the start position, which is later than `after` if entries were trimmed. Batches
        delivered before a failure are valid. Raises `Unreachable`.
        """
        ...
