"""The segment files of the log, named `segment-<generation>-<index of the first record>`.

Records are appended to the last segment, and a new segment starts only when all earlier records are
durable. A power loss can therefore tear only the end of the last segment; `recovery` distinguishes
that from corruption.

A failed write may leave partial data, which cannot be removed while the disk rejects changes. The
in-memory state is therefore authoritative: the file names, and the valid size of the last file. A
new file is added to the list before it is written, and partial data is truncated before the next
append.
"""

import contextlib
import re
from collections.abc import Sequence
from typing import NoReturn

from harness.host import Host
from targets.memorydb_py.log.messages import Record
from targets.memorydb_py.log.storage.index import RecordLocation
from targets.memorydb_py.log.storage.records import OVERHEAD_BYTES, DamagedData, decode, encode

SEGMENT = re.compile(r"segment-(\d+)-(\d+)")


class BrokenRecord(DamagedData):
    """A torn or corrupt record, with its segment, byte offset and expected index."""

    def __init__(self, segment: str, offset: int, index: int) -> None:
        super().__init__(f"{segment} is damaged at byte {offset}")
        self.segment, self.offset, self.index = segment, offset, index


def parse_segment_name(segment: str) -> tuple[int, int]:
    """Return (generation, index of the first record) of a segment."""
    _, generation, first = segment.split("-")
    return int(generation), int(first)


class Segments:
    """The ordered list of segment files. The last file may not exist yet.

    Attributes:
        size: The bytes of valid records in the last segment.
        ended: Whether trimming has asked for a new segment. An empty segment is not replaced.
        synced: The index of the last durable record.
    """

    def __init__(self, host: Host) -> None:
        self._names: list[str] = []
        self.size = 0
        self.ended = False
        self.synced = 0
        self._last_written_index = 0  # index of the last record
        self._synced_size = 0  # bytes of the last file that are durable
        self._host = host
        self._disk = host.disk
        # Whether the last file's directory entry still needs an fsync.
        self._needs_directory_sync = False
        # Whether the last file may have partial data after `size` bytes.
        self._has_partial_write = False
        self._obsolete: list[str] = []  # trimmed files that remain to be deleted

    def __len__(self) -> int:
        return len(self._names)

    def __getitem__(self, number: int) -> str:
        return self._names[number]

    def load(self, name: str, after: int) -> list[Record]:
        """Open the next segment, which must start at index `after` + 1, and return its records.

        Raises `BrokenRecord`, or plain `DamagedData` if segments are missing.
        """
        if parse_segment_name(name)[1] != after + 1:
            raise DamagedData(f"records between {after} and {name} are missing")
        data = self._disk.read(name)
        records: list[Record] = []
        offset = 0
        while offset < len(data):
            record = decode(data, offset)
            if record is None or record.index != after + len(records) + 1:
                raise BrokenRecord(name, offset, after + len(records) + 1)
            records.append(record)
            offset += OVERHEAD_BYTES + len(record.payload)
        self._names.append(name)
        self.size = offset
        self._last_written_index = after + len(records)
        return records

    def start_segment(self, generation: int, first: int) -> None:
        """Start a new segment whose first record will have the index `first`. Raises OSError."""
        if self._has_partial_write:
            self._truncate_partial_write()
        self._names.append(f"segment-{generation:06d}-{first:020d}")
        self.size, self._synced_size, self.ended, self._needs_directory_sync = 0, 0, False, True

    def append(self, records: Sequence[Record]) -> None:
        """Append records to the last segment. On OSError, none of them is appended."""
        if self._has_partial_write:
            self._truncate_partial_write()
        data = b"".join(map(encode, records))
        try:
            self._disk.append(self._names[-1], data)
        except OSError:
            self._has_partial_write = True
            with contextlib.suppress(OSError):
                self._truncate_partial_write()
            raise
        self.size += len(data)
        self._last_written_index = records[-1].index

    def _truncate_partial_write(self) -> None:
        """Truncate the partial data left by a failed write."""
        if self._names[-1] in self._disk.names():
            self._disk.truncate(self._names[-1], self.size)
        self._has_partial_write = False

    def read_record(self, index: int, place: RecordLocation) -> Record:
        """Read the record with a Raft index from its location on disk. Raises `DamagedData`."""
        name = self._names[place.segment]
        record = decode(self._disk.read(name, place.offset, place.size))
        if record is None or record.index != index:
            raise DamagedData(f"{name} is damaged at byte {place.offset}")
        return record

    async def sync(self) -> None:
        """Make everything that was appended before the call durable."""
        # Note the end first: records that are appended during the fsync may not be covered by it.
        last, size, name = self._last_written_index, self.size, self._names[-1]
        try:
            await self._disk.fsync(name)
        except OSError as e:
            # After a failed fsync the records may be lost while the page cache still returns them.
            # Truncate them, or the next startup would treat them as durable.
            with contextlib.suppress(OSError):
                self._disk.truncate(name, self._synced_size)
            self._exit_on_fsync_error(f"fsync of {name}", e)
        if self._needs_directory_sync:
            await self.sync_directory()
            self._needs_directory_sync = False
        self.synced, self._synced_size = last, size

    async def sync_directory(self) -> None:
        """Fsync the directory, so that created and removed files are durable. Exits on failure."""
        try:
            await self._disk.fsync_dir()
        except OSError as e:
            self._exit_on_fsync_error("fsync of the folder", e)

    def _exit_on_fsync_error(self, what: str, error: OSError) -> NoReturn:
        self._host.log(f"log: {what} failed: {error.strerror}")
        raise SystemExit(1) from error

    async def sync_at_startup(self) -> None:
        """Fsync the last segment and the directory at startup. Raises OSError."""
        await self._disk.fsync(self._names[-1])
        await self._disk.fsync_dir()
        self.synced, self._synced_size = self._last_written_index, self.size

    # --- removing records

    def remove_last_segment(self) -> int:
        """Remove the last segment; return the index of the record that now ends the log.

        On OSError, nothing is removed. Call `sync_directory` before creating a file with the same
        name.
        """
        size = self._disk.size(self._names[-2])
        self._delete_if_exists(self._names[-1])
        last = parse_segment_name(self._names.pop())[1] - 1
        self._synced_size = size
        self._set_end_of_log(last, size)
        return last

    def truncate_last_segment(self, last: int, size: int) -> None:
        """Truncate the last segment to `size` bytes, so that it ends with record `last`.

        On OSError, nothing is removed.
        """
        self._disk.truncate(self._names[-1], size)
        self._set_end_of_log(last, size)

    def _set_end_of_log(self, last: int, size: int) -> None:
        self.size, self._last_written_index, self._has_partial_write = size, last, False
        self.ended = self.ended and size > 0  # an empty segment already has the next segment's name
        self.synced, self._synced_size = min(self.synced, last), min(self._synced_size, size)

    def detach_oldest(self, count: int) -> list[str]:
        """Drop the first `count` segments from the list; return their names for later deletion."""
        names, self._names = self._names[:count], self._names[count:]
        if not self._names:
            self.size, self.ended, self._has_partial_write, self.synced = 0, False, False, 0
            self._synced_size = 0
        return names

    async def delete_obsolete(self, names: Sequence[str]) -> None:
        """Delete segments that precede the log's start, as saved in `meta`.

        A failed deletion is retried by the next call or at the next startup.
        """
        self._obsolete += names
        try:
            while self._obsolete:
                self._delete_if_exists(self._obsolete[0])
                del self._obsolete[0]
            await self._disk.fsync_dir()
        except OSError as e:
            self._host.log(f"log: keeps trimmed segments for now: {e.strerror}")

    def _delete_if_exists(self, name: str) -> None:
        if name in self._disk.names():
            self._disk.remove(name)
