"""How a record is stored: a header that begins with a CRC-32 of all that follows, and the payload.

So a record is found whole or not at all, and one that was torn by a crash can be told from one that
was changed later only by where it is: see `segments`.
"""

from __future__ import annotations

import struct
import zlib

import msgspec

from targets.memorydb_py.log.messages import Record

# crc, length of the payload, index, term, kind, epoch, first, last
HEADER = struct.Struct(">IIQQBQQQ")
_members = msgspec.msgpack.Decoder(dict[str, int])


class Damaged(Exception):
    """Durable data is missing or corrupt."""


def encode(record: Record) -> bytes:
    """Return a record's bytes on the disk."""
    r = record
    rest = HEADER.pack(0, len(r.payload), r.index, r.term, r.kind, r.epoch, r.first, r.last)[4:]
    crc = zlib.crc32(r.payload, zlib.crc32(rest))
    return b"".join((crc.to_bytes(4, "big"), rest, r.payload))


def decode(data: bytes, offset: int = 0) -> Record | None:
    """Return the record at an offset, None if it is not complete and correct."""
    if len(data) - offset < HEADER.size:
        return None
    crc, length, index, term, kind, epoch, first, last = HEADER.unpack_from(data, offset)
    end = offset + HEADER.size + length
    if end > len(data) or zlib.crc32(memoryview(data)[offset + 4 : end]) != crc:
        return None
    return Record(index, term, kind, epoch, first, last, data[offset + HEADER.size : end])


def is_followed(data: bytes, offset: int) -> bool:
    """Return whether a complete record follows somewhere after a broken one."""
    return any(
        decode(data, at) is not None
        for at in range(offset + 1, len(data) - HEADER.size + 1)
        if int.from_bytes(data[at + 4 : at + 8], "big") <= len(data) - at - HEADER.size
    )


def is_last(data: bytes, offset: int) -> bool:
    """Return whether a broken record says that nothing follows it."""
    left = len(data) - offset - HEADER.size
    return left < 0 or HEADER.unpack_from(data, offset)[1] >= left


def members_of(record: Record) -> dict[str, int]:
    """Return the incarnations by AZ that a members record names."""
    return _members.decode(record.payload)
