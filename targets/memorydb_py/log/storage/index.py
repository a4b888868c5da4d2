"""The in-memory index of the log: each record's term, last entry id and position on disk.

A log can grow by millions of records between trims, so the index uses columns of integers (48 bytes
per record); one object per record would take several times as much. The newest records are also
cached in full, because they are sent to followers and nodes right after they are written.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.messages import MEMBERS, LogBase, Record
from targets.memorydb_py.log.storage.records import OVERHEAD_BYTES, decode_members
from targets.memorydb_py.thresholds import DEFAULTS


class RecordLocation(NamedTuple):
    """The position of a record on disk: segment number, byte offset and size."""

    segment: int
    offset: int
    size: int


class RecordCache:
    """A cache of the newest consecutive records, limited to `max_bytes`."""

    def __init__(self, max_bytes: int = DEFAULTS.record_cache_bytes) -> None:
        self.max_bytes = max_bytes
        self.records: dict[int, Record] = {}
        self._first = 0
        self._bytes = 0

    def add(self, record: Record, size: int) -> None:
        if not self.records:
            self._first = record.index
        self.records[record.index] = record
        self._bytes += size
        while self._bytes > self.max_bytes:
            self._evict(self._first)
            self._first += 1

    def truncate_after(self, last: int) -> None:
        """Forget the records after an index."""
        while self.records and (index := next(reversed(self.records))) > last:
            self._evict(index)

    def trim_through(self, index: int) -> None:
        """Forget the records up to an index."""
        while self.records and self._first <= index:
            self._evict(self._first)
            self._first += 1

    def _evict(self, index: int) -> None:
        self._bytes -= OVERHEAD_BYTES + len(self.records.pop(index).payload)


class LogIndex:
    """The index of the records after `base`, the last trimmed record, through `last`.

    Attributes:
        members: (Raft index, store id of each voting AZ) for each membership record, in order. If
            the log was trimmed, the first item comes from `base`.
        on_records: If set, called with the records that are about to be added.
    """

    def __init__(self, cache_bytes: int = DEFAULTS.record_cache_bytes) -> None:
        self.base = LogBase()
        self.last = 0
        self.members: list[tuple[int, dict[str, int]]] = []
        self.on_records: Callable[[Sequence[Record]], None] | None = None
        self._terms = array("Q")
        self._epochs = array("Q")
        self._last_positions = array("Q")
        self._segments = array("L")
        self._offsets = array("Q")
        self._sizes = array("L")
        self._cache = RecordCache(cache_bytes)

    def _columns(self) -> tuple[array[int], ...]:
        return (
            self._terms,
            self._epochs,
            self._last_positions,
            self._segments,
            self._offsets,
            self._sizes,
        )

    @property
    def last_id(self) -> Id:
        return self.id_at(self.last)

    def id_at(self, index: int) -> Id:
        """Return the id of the last database entry at or before a Raft index."""
        base = self.base
        if index == base.index:
            return Id(base.epoch, base.last)
        i = index - base.index - 1
        return Id(self._epochs[i], self._last_positions[i])

    def term_at(self, index: int) -> int:
        """Return the term of the record at a Raft index, or 0 if there is no such record."""
        base = self.base
        if base.index < index <= self.last:
            return self._terms[index - base.index - 1]
        return base.term if index == base.index else 0

    def index_of_entry(self, n: int) -> int:
        """Return the index of the first record whose last entry is n or later, else `last` + 1."""
        return self.base.index + bisect_left(self._last_positions, n) + 1

    def members_at(self, index: int) -> Mapping[str, int]:
        """Return the Raft membership at an index, as the store id (incarnation) of each AZ."""
        for at, members in reversed(self.members):
            if at <= index:
                return members
        return {}

    def location_of(self, index: int) -> RecordLocation:
        i = index - self.base.index - 1
        return RecordLocation(self._segments[i], self._offsets[i], self._sizes[i])

    def cached_record(self, index: int) -> Record | None:
        """Return a record from the cache, or None."""
        return self._cache.records.get(index)

    def add_records(self, records: Sequence[Record], segment: int, offset: int) -> None:
        """Add the next records, which are stored consecutively in one segment."""
        if self.on_records is not None:
            self.on_records(records)
        for record in records:
            size = OVERHEAD_BYTES + len(record.payload)
            self._terms.append(record.term)
            self._epochs.append(record.epoch)
            self._last_positions.append(record.last)
            self._segments.append(segment)
            self._offsets.append(offset)
            self._sizes.append(size)
            if record.kind == MEMBERS:
                self.members.append((record.index, decode_members(record)))
            self._cache.add(record, size)
            self.last = record.index
            offset += size

    def truncate_after(self, last: int) -> None:
        """Forget the records after an index."""
        i = last - self.base.index
        for column in self._columns():
            del column[i:]
        self._cache.truncate_after(last)
        while self.members and self.members[-1][0] > last:
            self.members.pop()
        self.last = last

    def base_before_segment(self, segment: int) -> LogBase:
        """Describe the last record before a segment, after which a trimmed log would start."""
        index = self.base.index + bisect_left(self._segments, segment)
        at, members = next(m for m in reversed(self.members) if m[0] <= index)
        return LogBase(
            index, self.term_at(index), *self.id_at(index), at, members, self.base.generation
        )

    def trim_to_base(self, base: LogBase, segments: int) -> None:
        """Drop the records up to and including `base`. They filled `segments` segments."""
        count = base.index - self.base.index
        for column in self._columns():
            del column[:count]
        for i, segment in enumerate(self._segments):
            self._segments[i] = segment - segments
        self._cache.trim_through(base.index)
        self.members = [(base.named, base.members), *(m for m in self.members if m[0] > base.index)]
        self.base = base

    def reset_to_base(self, base: LogBase) -> None:
        """Drop all records and restart the index after `base`."""
        for column in self._columns():
            del column[:]
        self._cache = RecordCache(self._cache.max_bytes)
        self.members = [(base.named, base.members)] if base.index else []
        self.base, self.last = base, base.index
