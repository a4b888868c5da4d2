"""Recovery from a torn or corrupt record that an AZ finds at startup.

Example: AZ2's last segment should contain records 7, 8 and 9, all of term 3.

- A power loss interrupted the write of record 9 within its payload. A torn record was never
  acknowledged, and AZ2 simply truncates the segment after record 8.
- Alternatively, all three were written completely and a bit of record 8 has flipped. Records 8 and
  9 may be committed on AZ1 and AZ2 only. If AZ2 just truncated them, AZ2 and AZ3 could elect a
  leader that lacks them. So AZ2 first saves `lost = (3, 9)` in `meta`, then moves both records to a
  `damaged-` file. It votes as if it still had them (`raft.election`) and fetches them from a leader
  like any lagging follower.

This is protocol-aware recovery (Alagappan et al., FAST 2018), with a record's trailer in the role
of TigerBeetle's redundant header. `lost` is durable before any record changes, so after a crash the
next startup repeats or continues the recovery.
"""

import contextlib
from collections.abc import Sequence

from harness.host import Disk, Host
from harness.points import sometimes
from targets.memorydb_py.log.storage.meta import MetaFile
from targets.memorydb_py.log.storage.records import (
    HEADER_BYTES,
    MAGIC,
    TRAILER_BYTES,
    DamagedData,
    RecordExtent,
    decode,
    encode_trailer,
    has_later_intact_record,
    identify_record_at,
)
from targets.memorydb_py.log.storage.segments import BrokenRecord, parse_segment_name

DAMAGED_PREFIX = "damaged-"  # prefix of the files that were set aside


async def recover_segment(
    host: Host, file: MetaFile, broken: BrokenRecord, later: Sequence[str]
) -> bool:
    """Make a segment end with an intact record; return whether the `later` segments were kept.

    Raises `DamagedData`, before changing anything, if the last written record cannot be identified.
    Raises OSError.
    """
    disk, name, offset = host.disk, broken.segment, broken.offset
    data = disk.read(name)
    last = _last_complete_record(data, name, offset, broken.index)
    # The write was torn if no complete record starts at the offset, and no later segment implies
    # one.
    is_torn = last is None and (not later or parse_segment_name(later[0])[1] == broken.index)
    if not is_torn:
        # Find the last record of the whole log: this AZ may have acknowledged all records up to it.
        for other in later:
            first = parse_segment_name(other)[1]
            if last is None or first != last.record_index + 1:
                raise broken
            last = _last_complete_record(disk.read(other), other, 0, first) or last
        assert last is not None
        sometimes("an AZ found damaged records that it may have acknowledged")
        host.log(
            f"log: {broken}; this AZ may have acknowledged records up to {last.record_index} of "
            f"term {last.term}, and votes only for a log that is at least as new"
        )
        await file.save_lost_record((last.term, last.record_index))
    if not later and _rewrite_trailer(disk, data, broken):
        host.log(f"log: {name}: rewrote the trailer of record {broken.index}")
        return True
    if is_torn:
        disk.truncate(name, offset)
        host.log(f"log: {name}: truncated at a torn write, byte {offset}")
        return True
    await _quarantine_records(disk, data, broken, later)
    return False


def _last_complete_record(data: bytes, name: str, offset: int, index: int) -> RecordExtent | None:
    """Return the last completely written record at or after an offset, or None.

    `index` is the expected index at the offset. Raises `DamagedData` if a record is unidentifiable.
    """
    written, last = _size_without_trailing_zeros(data), None
    while written - offset >= HEADER_BYTES:
        extent = identify_record_at(data, offset, index)
        if extent is None and last is None and _is_trailing_garbage(data, offset):
            break
        # A record that extends beyond the written bytes is torn, so it was never acknowledged.
        if extent is not None and extent.end > written:
            break
        if extent is None or extent.record_index != index:
            raise DamagedData(f"{name} is damaged at byte {offset}")
        last, offset, index = extent, extent.end, index + 1
    return last


def _is_trailing_garbage(data: bytes, offset: int) -> bool:
    """Return whether the bytes after a segment's last record are unrelated to any record.

    Some file systems expose stale blocks at the end of a file after a crash.
    """
    return (
        offset > 0
        and not data.startswith(MAGIC, offset)
        and not has_later_intact_record(data, offset)
    )


def _size_without_trailing_zeros(data: bytes) -> int:
    """Return the size of a segment without the zeros that a power loss may leave at its end."""
    return len(data.rstrip(b"\0"))


def _rewrite_trailer(disk: Disk, data: bytes, broken: BrokenRecord) -> bool:
    """Repair the last record if only its trailer is broken; return whether it was repaired."""
    record = decode(data, broken.offset, check_trailer=False)
    if record is None or record.index != broken.index:
        return False
    length = len(record.payload)
    at = broken.offset + HEADER_BYTES + length
    if _size_without_trailing_zeros(data) <= at + TRAILER_BYTES:
        with contextlib.suppress(OSError):  # on a full disk the record is removed instead
            disk.truncate(broken.segment, at)
            disk.append(broken.segment, encode_trailer(record.index, record.term, length))
            return True
    return False


async def _quarantine_records(
    disk: Disk, data: bytes, broken: BrokenRecord, later: Sequence[str]
) -> None:
    """Move the broken record and all later records out of the log, into `damaged-` files.

    They are not deleted, because they may be the last copy if other AZs are damaged too.
    """
    copy = f"{DAMAGED_PREFIX}{broken.segment}-from-{broken.offset}"
    if copy in disk.names():
        disk.remove(copy)
    disk.append(copy, data[broken.offset :])
    await disk.fsync(copy)
    for name in reversed(later):
        disk.rename(name, DAMAGED_PREFIX + name)
    await disk.fsync_dir()
    disk.truncate(broken.segment, broken.offset)
