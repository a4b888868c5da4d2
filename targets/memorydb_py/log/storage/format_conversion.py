"""Converts the segments of a log from format 2, whose records have no trailer, to format 3.

Converted copies are written beside the segments, then `meta` gets the new format, then the copies
replace the segments. Saving `meta` is the commit point: before it the earlier release can still
open the log, and after it the next startup finishes the renames. Converting in place would need
less disk space, but a disk that filled up halfway would leave a log that neither release can open.

A broken last record of format 2 counts as torn only if it is cut short or ends with zeros, and no
single flipped bit explains that. Any other broken record sets the store aside, unconverted.
"""

import struct
import zlib
from collections.abc import Iterator, Sequence

import msgspec

from harness.host import Host
from targets.memorydb_py.log.messages import Record
from targets.memorydb_py.log.storage.meta import STORAGE_FORMAT, MetaFile
from targets.memorydb_py.log.storage.records import DamagedData, decode, encode
from targets.memorydb_py.log.storage.segments import SEGMENT

CONVERTED_PREFIX = "converted-"  # prefix of a converted segment until it replaces the original
# The fields: CRC of the rest of the record, payload length, index, term, kind, epoch, first, last.
FORMAT_2_HEADER = struct.Struct(">IIQQBQQQ")
_CRC_POLYNOMIAL = 0xEDB88320


def is_converted_segment(name: str) -> bool:
    """Return whether a file is the converted copy of a segment."""
    return name.startswith(CONVERTED_PREFIX) and bool(
        SEGMENT.fullmatch(name.removeprefix(CONVERTED_PREFIX))
    )


async def convert_segments(host: Host, file: MetaFile, segments: Sequence[str]) -> None:
    """Convert format 2 segments to format 3, or finish an interrupted conversion.

    Raises `DamagedData` and OSError.
    """
    disk = host.disk
    if file.now.format != STORAGE_FORMAT:
        try:
            await _write_converted_segments(host, segments)
        except DamagedData, OSError:
            for name in filter(is_converted_segment, disk.names()):
                disk.remove(name)
            raise
        file.now = msgspec.structs.replace(file.now, format=STORAGE_FORMAT)
        await file.write()
        host.log(f"log: converted to format {STORAGE_FORMAT}, which earlier releases can't open")
    copies = list(filter(is_converted_segment, disk.names()))
    for name in copies:
        disk.rename(name, name.removeprefix(CONVERTED_PREFIX))
    if copies:
        await disk.fsync_dir()


async def _write_converted_segments(host: Host, segments: Sequence[str]) -> None:
    disk = host.disk
    for name in filter(is_converted_segment, disk.names()):
        disk.remove(name)
    for name in segments:
        records = _read_format_2_records(host, name, is_last=name == segments[-1])
        disk.append(CONVERTED_PREFIX + name, b"".join(map(encode, records)))
        await disk.fsync(CONVERTED_PREFIX + name)
    await disk.fsync_dir()


def _read_format_2_records(host: Host, name: str, *, is_last: bool) -> Iterator[Record]:
    """Yield the records of a format 2 segment, skipping a torn last record.

    Raises `DamagedData`.
    """
    data, offset = host.disk.read(name), 0
    while offset < len(data):
        record = _decode_format_2_record(data, offset)
        if record is None:
            if not is_last or decode(data, offset) is not None or not _is_torn_write(data[offset:]):
                raise DamagedData(f"{name} is damaged at byte {offset}")
            host.log(f"log: {name}: truncated at a torn write, byte {offset}")
            return
        yield record
        offset += FORMAT_2_HEADER.size + len(record.payload)


def _decode_format_2_record(data: bytes, offset: int = 0) -> Record | None:
    if len(data) - offset < FORMAT_2_HEADER.size:
        return None
    crc, length, index, term, kind, epoch, first, last = FORMAT_2_HEADER.unpack_from(data, offset)
    end = offset + FORMAT_2_HEADER.size + length
    if end > len(data) or zlib.crc32(memoryview(data)[offset + 4 : end]) != crc:
        return None
    return Record(index, term, kind, epoch, first, last, data[offset + FORMAT_2_HEADER.size : end])


def _is_torn_write(tail: bytes) -> bool:
    """Return whether the end of a segment, from a broken record on, is a torn write.

    A torn record is cut short or ends with zeros. A record with one flipped bit can look the same,
    because its length may be wrong and its payload may really end with zeros. Such a record counts
    as corrupt, not torn.
    """
    if len(tail) < FORMAT_2_HEADER.size:
        return True
    crc, length, *_ = FORMAT_2_HEADER.unpack_from(tail)
    end = FORMAT_2_HEADER.size + length
    if len(tail.rstrip(b"\0")) >= end:
        return False
    # Would flipping one bit of the length field give a valid record?
    for bit in range(32):
        if (
            _decode_format_2_record(tail[:4] + (length ^ 1 << bit).to_bytes(4, "big") + tail[8:])
            is not None
        ):
            return False
    if end <= len(tail) and _is_single_bit_error(crc ^ zlib.crc32(tail[4:end]), end - 4):
        return False
    # A torn write is the last write, so no intact record can follow it.
    return not any(
        _decode_format_2_record(tail, at) is not None
        for at in range(1, len(tail) - FORMAT_2_HEADER.size + 1)
        if int.from_bytes(tail[at + 4 : at + 8], "big") <= len(tail) - at - FORMAT_2_HEADER.size
    )


def _is_single_bit_error(difference: int, size: int) -> bool:
    """Return whether one flipped bit explains a CRC-32 mismatch.

    Args:
        difference: The stored CRC XOR the computed CRC.
        size: The number of bytes that the CRC covers. The bit may be in those bytes or in the CRC.
    """
    if difference.bit_count() == 1:
        return True
    syndrome = 1  # a CRC is linear: each step moves the flipped bit one further from the end
    for _ in range(8 * size):
        syndrome = syndrome >> 1 ^ (_CRC_POLYNOMIAL if syndrome & 1 else 0)
        if syndrome == difference:
            return True
    return False
