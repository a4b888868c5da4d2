"""The encoding of a record on disk: a header, the payload, and a trailer.

The header and the trailer each have their own checksum, and each identifies the record and its
extent, so either suffices when the other is damaged. The trailer is written last and ends with the
byte 0xFF. A power loss leaves a prefix of a write, perhaps followed by zeros, so a torn record
lacks that byte. A single flipped bit cannot turn the byte into zero, which is how `recovery`
distinguishes corruption from a torn write.
"""

import struct
import zlib
from typing import NamedTuple

import msgspec

from targets.memorydb_py.log.messages import Record

MAGIC = b"\xd7\x03"
# The header fields: magic, payload length, index, term, kind, epoch, first, last, payload CRC. A
# CRC of these fields completes the header.
_HEADER_FIELDS = struct.Struct(">2sIQQBQQQI")
_TRAILER_FIELDS = struct.Struct(">QQ")  # the trailer's fields: index, term
HEADER_BYTES = _HEADER_FIELDS.size + 4
TRAILER_BYTES = _TRAILER_FIELDS.size + 5
OVERHEAD_BYTES = HEADER_BYTES + TRAILER_BYTES
_members_decoder = msgspec.msgpack.Decoder(dict[str, int])


class DamagedData(Exception):
    """Durable data is missing or corrupt."""


class RecordExtent(NamedTuple):
    """The identity of a possibly broken record. `end` is the byte offset after its trailer."""

    record_index: int
    term: int
    end: int


def encode(record: Record) -> bytes:
    """Return a record's bytes on the disk."""
    r, length = record, len(record.payload)
    fields = _HEADER_FIELDS.pack(
        MAGIC, length, r.index, r.term, r.kind, r.epoch, r.first, r.last, zlib.crc32(r.payload)
    )
    crc = zlib.crc32(fields).to_bytes(4, "big")
    return b"".join((fields, crc, r.payload, encode_trailer(r.index, r.term, length)))


def encode_trailer(index: int, term: int, length: int) -> bytes:
    """Return the trailer of a record.

    The CRC is seeded with the payload's `length`, so the trailer is valid only at that distance
    from the header.
    """
    identity = _TRAILER_FIELDS.pack(index, term)
    return identity + (zlib.crc32(identity, length) << 8 | 0xFF).to_bytes(5, "big")


def decode(data: bytes, offset: int = 0, *, check_trailer: bool = True) -> Record | None:
    """Return the record at a byte offset, or None if it is incomplete or corrupt."""
    if not _has_valid_header(data, offset):
        return None
    _, length, index, term, kind, epoch, first, last, crc = _HEADER_FIELDS.unpack_from(data, offset)
    end = offset + HEADER_BYTES + length
    payload = data[offset + HEADER_BYTES : end]
    if end > len(data) or zlib.crc32(payload) != crc:
        return None
    if check_trailer and not data.startswith(encode_trailer(index, term, length), end):
        return None
    return Record(index, term, kind, epoch, first, last, payload)


def _has_valid_header(data: bytes, offset: int) -> bool:
    end = offset + _HEADER_FIELDS.size
    return data.startswith(zlib.crc32(data[offset:end]).to_bytes(4, "big"), end)


def identify_record_at(data: bytes, offset: int, index: int) -> RecordExtent | None:
    """Identify the record at a byte offset, even if it is partly corrupt.

    Use the header if it is intact. Otherwise search for a trailer with the expected `index`. Return
    None if neither is intact.
    """
    if _has_valid_header(data, offset):
        _, length, found, term, *_ = _HEADER_FIELDS.unpack_from(data, offset)
        return RecordExtent(found, term, offset + OVERHEAD_BYTES + length)
    start, wanted = offset + HEADER_BYTES, index.to_bytes(8, "big")
    at = data.find(wanted, start)
    while 0 <= at <= len(data) - TRAILER_BYTES:
        _, term = _TRAILER_FIELDS.unpack_from(data, at)
        if data.startswith(encode_trailer(index, term, at - start), at):
            return RecordExtent(index, term, at + TRAILER_BYTES)
        at = data.find(wanted, at + 1)
    return None


def has_later_intact_record(data: bytes, offset: int) -> bool:
    """Return whether an intact record begins somewhere after an offset."""
    while (offset := data.find(MAGIC, offset + 1)) >= 0:
        if decode(data, offset) is not None:
            return True
    return False


def decode_members(record: Record) -> dict[str, int]:
    """Return the store id (incarnation) of each voting AZ in a membership record."""
    return _members_decoder.decode(record.payload)
