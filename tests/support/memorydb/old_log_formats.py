"""Log files in the on-disk formats of earlier releases."""

import zlib
from collections.abc import Callable
from typing import Any

import msgspec

from targets.memorydb_py.log.messages import ENTRIES, MEMBERS, LogBase, Record
from targets.memorydb_py.log.storage.format_conversion import FORMAT_2_HEADER
from tests.targets.memorydb_py.logs import AZS

FIRST_SEGMENT = f"segment-000000-{1:020}"


def meta_file(*extra_fields: Any, incarnation: int = 0, term: int = 5) -> bytes:
    """Return the contents of a log replica's `meta` file.

    `extra_fields` follow the fields of on-disk format 1.
    """
    body = msgspec.msgpack.encode(
        [incarnation, term, None, int(not incarnation), LogBase(), *extra_fields]
    )
    return zlib.crc32(body).to_bytes(4, "big") + body


def encode_format_2(r: Record) -> bytes:
    """Encode a log record in the on-disk formats 1 and 2."""
    header = FORMAT_2_HEADER.pack(
        0, len(r.payload), r.index, r.term, r.kind, r.epoch, r.first, r.last
    )
    rest = header[4:] + r.payload
    return zlib.crc32(rest).to_bytes(4, "big") + rest


def segment_file(count: int, encode: Callable[[Record], bytes] = encode_format_2) -> bytes:
    """Return the contents of a segment with the first `count` records of a log."""
    members = Record(1, 0, MEMBERS, 0, 1, 0, msgspec.msgpack.encode(dict.fromkeys(AZS, 0)))
    rest = (Record(i, 5, ENTRIES, 1, i - 1, i - 1, b"%d" % i) for i in range(2, count + 1))
    return b"".join(map(encode, (members, *rest)))


FORMAT_1_FILES = {"meta": meta_file(), FIRST_SEGMENT: segment_file(7)}
FORMAT_2_FILES = {f"s1-{name}": data for name, data in FORMAT_1_FILES.items()}
