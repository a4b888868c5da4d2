"""The durable state of an AZ: the log's records, its term and its vote.

Appends use group commit: one fsync covers all records written during the previous fsync. Corrupt
records are fetched again from a leader. If corruption hides which records existed, the store's
files are renamed to `damaged-…` and the AZ is treated as if it had lost its disk. A store removes
and renames only its own files, because other stores may share the directory.

The parts are in `storage/`.

What a crash leaves after each step on the disk:

- A record is written but not synced: a prefix of the last records, perhaps with a torn record,
  which the next start truncates. None of those records was acknowledged.
- A record is synced but not acknowledged: the leader learns of it with its next append.
- A record is durable only on the leader: it may be truncated later, and was not acknowledged.
- A vote is saved but not sent: nobody counts the vote, and the next term decides.
- A truncation has removed segments: some may reappear, but never beside their replacements, which
  are written only after the removal is durable.
- A segment is full: the next segment is created only after the full one is durable, so a broken
  record in any segment but the last is damage, not a torn write.
- A new base is saved in `meta`: the next start removes the segments before the base, and segments
  of an older generation.
- A new store has a segment but no `meta`, or a damaged store was set aside: the AZ counts as wiped.
- A damaged record is noted in `meta` but not yet removed: the next start repeats the recovery.

Memory changes only after the disk operation that can fail, except that a new term takes effect
immediately. Truncating, trimming, installing a base and syncing run one at a time, so that memory
and disk agree. A trimmed segment that cannot be removed stays until the next trim or start.
"""

import asyncio
from collections.abc import Callable, Sequence

import msgspec

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.messages import MEMBERS, LogBase, Record
from targets.memorydb_py.log.storage.disk_writability import PROBE_FILE, DiskWritability
from targets.memorydb_py.log.storage.format_conversion import convert_segments, is_converted_segment
from targets.memorydb_py.log.storage.index import LogIndex
from targets.memorydb_py.log.storage.meta import META, NEW_META, Meta, MetaFile
from targets.memorydb_py.log.storage.records import DamagedData, decode, encode
from targets.memorydb_py.log.storage.recovery import DAMAGED_PREFIX, recover_segment
from targets.memorydb_py.log.storage.segments import (
    SEGMENT,
    BrokenRecord,
    Segments,
    parse_segment_name,
)
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds


class Store:
    """The Raft log of an AZ: the records after `base`, up to and including `last`.

    `base` is the last trimmed record.

    Attributes:
        durable: The index of the last fsynced record.
        index: The in-memory index of the records.
        file: The `meta` file, with the term and the vote.
        room: Whether the disk accepts writes.
        thresholds: The thresholds of this replica of the log.
    """

    def __init__(
        self,
        host: Host,
        azs: Sequence[str],
        synced: Callable[[], None],
        thresholds: Thresholds = DEFAULTS,
    ) -> None:
        """Create the store. `synced` is called after each fsync that advances `durable`."""
        self.room = DiskWritability(host.disk)
        self.file = MetaFile(host, self.room)
        self.index = LogIndex(thresholds.record_cache_bytes)
        self.thresholds = thresholds
        self.durable = 0
        self._host = host
        self._disk = host.disk
        self._azs = azs
        self._on_fsync = synced
        self._segments = Segments(host)
        self._written = asyncio.Event()
        self._segments_lock = asyncio.Lock()  # held while segments change or are synced

    @property
    def meta(self) -> Meta:
        return self.file.now

    @property
    def base(self) -> LogBase:
        return self.index.base

    @property
    def last(self) -> int:
        """The index of the last record."""
        return self.index.last

    @property
    def needs_repair(self) -> bool:
        """Whether this AZ lacks records that it may have acknowledged.

        True until the AZ has those records again, or has a record of a later term. The leader of a
        later term had every committed record.
        """
        lost = self.file.now.lost
        return any(lost) and (self.index.term_at(self.durable), self.durable) < lost

    # --- opening

    async def open(self, *, create: bool) -> None:
        """Load the store, or create it if there is none. Raises `UnreadableStore` and OSError.

        A new store may vote from the start only if `create` is set and no damaged files exist.
        Otherwise the AZ is treated as if it had lost its disk.
        """
        try:
            is_complete = await self._load()
        except DamagedData as e:
            for name in self._own_file_names():
                self._disk.rename(name, DAMAGED_PREFIX + name)
            sometimes("an AZ found its store damaged")
            self._host.log(f"log: {e}; the store is set aside, this AZ counts as wiped")
            is_complete = False
        if not is_complete:
            # A crash may have happened after damaged files were set aside but before the new store
            # was created.
            damaged = any(name.startswith(DAMAGED_PREFIX) for name in self._disk.names())
            await self._create_empty(create and not damaged)
            if self.meta.incarnation:
                instead = (
                    f"move {DAMAGED_PREFIX}* away first" if create and damaged else "see --create"
                )
                self._host.log(
                    "log: no complete store: this AZ counts as wiped, and waits until two others "
                    f"that have the data readmit it; if there are none, {instead}"
                )
        self.durable = self.last
        # After a process crash, loaded records may exist only in the page cache.
        if self._segments:
            await self._segments.sync_at_startup()

    async def _load(self) -> bool:
        """Load the store from disk; return False if there is none or it is incomplete.

        Raises `DamagedData`.
        """
        names = self._own_file_names()
        found = [name for name in names if SEGMENT.fullmatch(name)]
        if META not in names:
            # A store whose creation was interrupted has at most the first record.
            if sum(map(self._disk.size, found)) > len(encode(self._initial_members_record())):
                raise DamagedData(f"{META} is missing")
            return False
        self.file.load()
        base = self.meta.base
        self.index.reset_to_base(base)
        segments = []
        for name in found:
            generation, first = parse_segment_name(name)
            # A crash can leave trimmed segments behind, because the log's new start is saved before
            # they are removed.
            if generation != base.generation or first <= base.index:
                self._disk.remove(name)
                self._host.log(f"log: {name} is obsolete: it is from before the base")
            else:
                segments.append(name)
        if not segments:
            self._check_not_empty()
        await convert_segments(self._host, self.file, segments)
        while segments:
            name = segments.pop(0)
            try:
                records = self._segments.load(name, self.last)
            except BrokenRecord as broken:
                if not await recover_segment(self._host, self.file, broken, segments):
                    segments = []
                records = self._segments.load(name, self.last)
            self.index.add_records(records, len(self._segments) - 1, 0)
        self._check_not_empty()
        return True

    def _check_not_empty(self) -> None:
        if not self.last and not self.meta.incarnation and not any(self.meta.lost):
            raise DamagedData("all records are missing")  # a founding voter always has record 1

    def _own_file_names(self) -> list[str]:
        return [name for name in self._disk.names() if is_store_file(name)]

    def _initial_members_record(self) -> Record:
        members = msgspec.msgpack.encode(dict.fromkeys(self._azs, 0))
        return Record(1, 0, MEMBERS, 0, 1, 0, members)

    async def _create_empty(self, create: bool) -> None:
        """Create an empty store. It may vote from the start only if `create` is set."""
        for name in self._own_file_names():
            self._disk.remove(name)
        self._segments.detach_oldest(len(self._segments))
        self.index.reset_to_base(LogBase())
        # The incarnation identifies this store in the Raft membership. A random, nonzero value
        # matches no membership record, so the AZ cannot vote until the leader adds it again.
        incarnation = 0 if create else self._host.rng.getrandbits(62) + 1
        if create:
            self.append([self._initial_members_record()])
            await self._segments.sync_at_startup()
        # `meta` is written last, because its presence marks the store as complete.
        self.file.now = Meta(incarnation, 0, None, agreed=int(create))
        await self.file.write()

    # --- records

    def read_record(self, index: int) -> Record:
        """Return the record with a Raft index, which must not have been trimmed.

        If the record is corrupt, the process exits, and recovery runs at the next startup.
        """
        record = self.index.cached_record(index)
        if record is None:
            try:
                record = self._segments.read_record(index, self.index.location_of(index))
            except (DamagedData, OSError) as e:
                self._host.log(f"log: record {index} can't be read: {e}; this AZ stops")
                raise SystemExit(3) from e
        return record

    def end_of_record(self, index: int) -> tuple[str, int]:
        """Return the file of an untrimmed record, and the byte offset after the record."""
        location = self.index.location_of(index)
        return self._segments[location.segment], location.offset + location.size

    def append(self, records: Sequence[Record]) -> None:
        """Write the next records, without waiting for fsync. On OSError, none is appended."""
        if not records:
            return
        segments = self._segments
        full = segments.size > 0 and (
            segments.ended or segments.size >= self.thresholds.segment_bytes
        )
        try:
            # Start a segment only when all earlier records are durable, so that a power loss can
            # tear only the last segment.
            if not segments or (full and self.durable == self.last):
                segments.start_segment(self.base.generation, records[0].index)
            offset = segments.size
            segments.append(records)
        except OSError as e:
            self.room.record_write_failure(e)
            raise
        self.room.refused = None
        self.index.add_records(records, len(segments) - 1, offset)
        self._written.set()

    async def truncate(self, last: int) -> None:
        """Durably remove all records after index `last`. The caller must not append meanwhile.

        Raises OSError if the disk refuses; some records at the end may have been removed by then.
        """
        async with self._segments_lock:
            segments, location = self._segments, self.index.location_of(last + 1)
            try:
                # Remove segments from the end, each durably, so that a crash never leaves a gap in
                # the log.
                while len(segments) > location.segment + 1:
                    self._truncate_index(segments.remove_last_segment())
                    await segments.sync_directory()
                segments.truncate_last_segment(last, location.offset)
            except OSError as e:
                self.room.record_write_failure(e)
                raise
            self._truncate_index(last)
            await segments.sync()

    def _truncate_index(self, last: int) -> None:
        self.index.truncate_after(last)
        self.durable = min(self.durable, last)

    async def fsync_forever(self) -> None:
        """Fsync written records in the background (group commit). Never returns."""
        while True:
            await self._written.wait()
            self._written.clear()
            async with self._segments_lock:
                # Records that are written during the fsync may not be covered by it.
                last = self.index.last
                if last > self.durable:
                    await self._segments.sync()
                    needed_repair, self.durable = self.needs_repair, last
                    if needed_repair and not self.needs_repair:
                        sometimes("an AZ repaired its log from a leader")
                        self._host.log("log: repaired from the leader's log")
                    self._on_fsync()

    def check_durable(self, index: int) -> None:
        """Check that a record is really fsynced before other AZs rely on it."""
        if index > self._segments.synced and index > self.base.index:
            raise InvariantViolation(
                f"record {index} was treated as durable, but only records up to "
                f"{self._segments.synced} are synced to disk"
            )

    # --- trimming, and installing a leader's base

    async def trim(self, n: int, commit: int) -> None:
        """Remove the segments that contain only committed entries up to position n.

        The last segment is never removed. It is closed instead, so that a later call can remove it.
        """
        async with self._segments_lock:
            before = self.base
            names = self._advance_base(n, commit)
            base = self.base
        if base is not before:
            # Save the log's new start first. After a crash in between, the next startup removes the
            # segments.
            await self.file.save(base=base)
            await self._segments.delete_obsolete(names)
            sometimes("the log was trimmed")
            self._host.log(f"log: begins after {Id(base.epoch, base.last)}")

    def _advance_base(self, n: int, commit: int) -> list[str]:
        """Advance the log's start in memory; return the segments that are now obsolete."""
        index, segments = self.index, self._segments
        upto = min(index.index_of_entry(n + 1) - 1, self.durable, commit)
        if upto <= self.base.index:
            return []
        last = len(segments) - 1
        first = index.location_of(upto + 1).segment if upto < self.last else last
        segments.ended = segments.ended or first == last
        if not first:
            return []
        base = index.base_before_segment(first)
        if base.index > commit:
            raise InvariantViolation(
                f"uncommitted record {base.index} was trimmed from the log; the last committed "
                f"record is {commit}"
            )
        index.trim_to_base(base, first)
        return segments.detach_oldest(first)

    async def install_base(self, base: LogBase) -> None:
        """Durably discard all records, and restart after the leader's last trimmed record."""
        async with self._segments_lock:
            # A new generation number in the file names keeps leftover segments from being mistaken
            # for new ones after a crash.
            base = msgspec.structs.replace(base, generation=self.base.generation + 1)
            names = self._segments.detach_oldest(len(self._segments))
            self.index.reset_to_base(base)
            self.durable = 0
            await self.file.save(base=base)
            self.durable = base.index
            await self._segments.delete_obsolete(names)
        self._host.log(f"log: begins after {Id(base.epoch, base.last)}, the leader's base")


def is_store_file(name: str) -> bool:
    """Return whether a file name belongs to a store. Quarantined `damaged-` files do not."""
    return (
        name in (META, NEW_META, PROBE_FILE)
        or bool(SEGMENT.fullmatch(name))
        or is_converted_segment(name)
    )


__all__ = ["META", "DamagedData", "Meta", "Store", "decode", "encode", "is_store_file"]
