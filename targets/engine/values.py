"""The in-memory representations of Redis's data types."""

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple
from zlib import crc32

from sortedcontainers import SortedDict, SortedKeyList, SortedList

List = deque[bytes]

EAGER_ORDER_MEMBERS: Final = 1000  # sorting this many members takes under a millisecond


class Scannable:
    """A collection with an index for scans and random picks, built on first use.

    Attributes:
        scanned: The index: the names ordered by CRC-32, or None. Commands that add or remove names
            maintain it with `index_names` and `unindex_name`.
    """

    scanned: SortedKeyList[bytes] | None = None

    def scan_order(self) -> SortedKeyList[bytes]:
        if self.scanned is None:
            self.scanned = SortedKeyList(self, key=crc32)
        return self.scanned

    def index_names(self, names: Iterable[bytes]) -> None:
        if self.scanned is not None:
            for name in names:
                if name not in self.scanned:
                    self.scanned.add(name)

    def unindex_name(self, name: bytes) -> None:
        if self.scanned is not None:
            self.scanned.discard(name)


class Hash(dict[bytes, bytes], Scannable):
    """A hash, with fields in insertion order.

    Attributes:
        ends: The expiry time of each field that has a TTL, in Unix milliseconds.
        lapsed: Whether fields have expired that a server may still count until it reclaims them.
            Only the checkers' models set this flag.
    """

    lapsed = False

    @property
    def ends(self) -> dict[bytes, int]:
        found = self.__dict__.get("_ends")
        if found is None:  # created lazily, since most hashes have no field TTLs
            found = self.__dict__["_ends"] = {}
        return found


class Array(Hash):
    """An array of Redis 8.8, stored as hash fields. Only checkers use it: `models.arrays`."""


class VectorSet(Hash):
    """A Redis 8 vector set, stored as hash fields. Only checkers use it: `models.vectors`."""


class Set(dict[bytes, None], Scannable):
    """A set that keeps insertion order, so that random picks depend only on the seed."""


class SortedSet(Scannable):
    """Members with scores, ordered by score and then by member.

    The order is built lazily: the checkers' models copy a set for each command, and most commands
    do not need it. A growing set builds it at `EAGER_ORDER_MEMBERS`, so that a server never sorts a
    large set for one ZRANK.
    """

    def __init__(self) -> None:
        self.scores: dict[bytes, float] = {}
        self._order: SortedList[tuple[float, bytes]] | None = None

    @property
    def order(self) -> SortedList[tuple[float, bytes]]:
        if self._order is None:
            self._order = self._sorted_members()
        return self._order

    def _sorted_members(self) -> SortedList[tuple[float, bytes]]:
        return SortedList((score, member) for member, score in self.scores.items())

    def __len__(self) -> int:
        return len(self.scores)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.scores)

    def set(self, member: bytes, score: float) -> None:
        self.discard(member)
        score += 0.0  # -0.0 becomes 0.0
        self.scores[member] = score
        if self._order is not None:
            self._order.add((score, member))
        elif len(self.scores) == EAGER_ORDER_MEMBERS:
            self._order = self._sorted_members()
        if self.scanned is not None:
            self.scanned.add(member)

    def discard(self, member: bytes) -> bool:
        """Remove a member; return whether it existed."""
        score = self.scores.pop(member, None)
        if score is None:
            return False
        if self._order is not None:
            self._order.remove((score, member))
        self.unindex_name(member)
        return True

    def rank(self, member: bytes) -> int | None:
        """Return a member's index in the order, or None."""
        score = self.scores.get(member)
        return None if score is None else int(self.order.index((score, member)))


StreamId = tuple[int, int]  # (milliseconds since 1970, sequence number)
FIRST_ID: Final[StreamId] = (0, 0)
LAST_ID: Final[StreamId] = (2**64 - 1, 2**64 - 1)
# limit of every stream counter, since replicated commands carry signed 64-bit integers
COUNT_MAX: Final = 2**63 - 1
ENTRIES_READ_UNKNOWN: Final = -1  # a group's entries-read counter is unknown


class PendingEntry:
    """An entry that was delivered but not acknowledged.

    Attributes:
        count: The number of deliveries.
        count_varies: Whether nodes may disagree on `count`, as Redis does not replicate
            redeliveries.
    """

    __slots__ = ("consumer", "count", "count_varies", "time_ms")

    def __init__(self, consumer: bytes, time_ms: int, count: int, varies: bool = False) -> None:
        self.consumer = consumer
        self.time_ms = time_ms
        self.count = count
        self.count_varies = varies


class ConsumerGroup:
    """A consumer group.

    Attributes:
        last_id: The last delivered entry.
        read: The number of entries read, or ENTRIES_READ_UNKNOWN.
        consumers: When each consumer was last seen, in Unix milliseconds.
    """

    def __init__(self, last_id: StreamId, read: int) -> None:
        self.last_id = last_id
        self.read = read
        self.pending: SortedDict[StreamId, PendingEntry] = SortedDict()
        self.consumers: SortedDict[bytes, int] = SortedDict()

    def pending_of(self, consumer: bytes) -> list[StreamId]:
        # The underlying dict is several times faster to iterate than the sorted view.
        return sorted(i for i, pending in dict.items(self.pending) if pending.consumer == consumer)

    def pending_counts(self) -> Counter[bytes]:
        """Return the number of pending entries of each consumer."""
        return Counter(pending.consumer for pending in dict.values(self.pending))


class StreamBlock:
    """The entries in one node of Redis's radix tree. Trimming with `~` removes whole blocks.

    Attributes:
        live: The number of entries that are not deleted.
        size: The size of the node's listpack in bytes.
    """

    __slots__ = ("fields", "first", "last", "live", "size")

    def __init__(self, first: StreamId, fields: tuple[bytes, ...], size: int) -> None:
        self.first = self.last = first
        self.fields = fields
        self.size = size
        self.live = 0


class Stream:
    """A stream.

    Attributes:
        entries: Flat tuples of fields and values, by id.
        blocks: How Redis would divide the entries among radix tree nodes.
        last_id: The last generated id, even if its entry has been deleted.
        max_deleted: The `max-deleted-entry-id` of XINFO STREAM.
        added: The number of entries ever added.
        unseen, trimmable: What a checker's model does not know about the entries; see
            `models.uncertain_streams`.
        settings: Set only by a checker's model: the options of XCFGSET, with their values.
    """

    def __init__(self) -> None:
        self.entries: SortedDict[StreamId, tuple[bytes, ...]] = SortedDict()
        self.blocks: list[StreamBlock] = []
        self.last_id = FIRST_ID
        self.max_deleted = FIRST_ID
        self.added = 0
        self.groups: SortedDict[bytes, ConsumerGroup] = SortedDict()
        self.unseen: set[StreamId] = set()
        self.trimmable = FIRST_ID
        self.settings: tuple[tuple[str, int], ...] = ()

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def removed(self) -> int:
        """The number of entries that were deleted or trimmed."""
        return self.added - len(self.entries)

    @property
    def first_id(self) -> StreamId:
        return self.entries.peekitem(0)[0] if self.entries else FIRST_ID

    @property
    def top_id(self) -> StreamId:
        """The id of the last existing entry; FIRST_ID if there is none."""
        return self.entries.peekitem(-1)[0] if self.entries else FIRST_ID


class Function(NamedTuple):
    """A function of a library, as it was registered."""

    name: bytes
    description: bytes | None
    flags: tuple[bytes, ...]


@dataclass(frozen=True, eq=False)
class Library:
    """A function library: its `code` as loaded, and its `functions` by lower-case name."""

    name: bytes
    code: bytes
    functions: Mapping[bytes, Function]


Value = bytes | List | Set | Hash | SortedSet | Stream
KINDS: Final[dict[type, bytes]] = {
    bytes: b"string",
    deque: b"list",
    Set: b"set",
    Hash: b"hash",
    SortedSet: b"zset",
    Stream: b"stream",
    Array: b"array",
    VectorSet: b"vectorset",
}
