"""RESTORE payloads in the encodings of old versions, which a server converts when it loads them.

DUMP never returns these encodings, but an upgraded server finds them in its RDB file.
"""

import random
import struct
from collections.abc import Sequence
from typing import Final

from harness.redis.checksum import crc64

# With elements and counts up to this size, every length in a ziplist or zipmap takes one byte.
MAX_SIZE: Final = 63
_RDB_VERSION: Final = 7
_LIST, _ZSET, _ZIPMAP, _LIST_ZIPLIST, _ZSET_ZIPLIST, _HASH_ZIPLIST, _QUICKLIST = (
    1,
    3,
    9,
    10,
    12,
    13,
    14,
)
RDB_TYPES: Final = {
    "list": (_LIST, _LIST_ZIPLIST, _QUICKLIST),
    "hash": (_ZIPMAP, _HASH_ZIPLIST),
    "sorted-set": (_ZSET, _ZSET_ZIPLIST),
}


def old_payload(rng: random.Random, kind: str, members: Sequence[bytes]) -> bytes:
    """Return a value with distinct `members`. A member's score or hash value is its position."""
    rdb_type = rng.choice(RDB_TYPES[kind])
    pairs = [(member, b"%d" % i) for i, member in enumerate(members)]
    items = members if kind == "list" else [each for pair in pairs for each in pair]
    if rdb_type in (_LIST, _ZSET):
        body = bytes([len(members)]) + b"".join(map(_string, items))
    elif rdb_type == _ZIPMAP:
        entries = [b"%s%c\0%s" % (_string(field), len(value), value) for field, value in pairs]
        body = _string(b"%c%s\xff" % (len(pairs), b"".join(entries)))
    else:
        node_count = b"\1" if rdb_type == _QUICKLIST else b""
        body = node_count + _string(_ziplist(items))
    data = bytes([rdb_type]) + body + struct.pack("<H", _RDB_VERSION)
    return data + struct.pack("<Q", crc64(data))


def _string(data: bytes) -> bytes:
    size = len(data)
    return (bytes([size]) if size <= MAX_SIZE else struct.pack(">H", 0x4000 | size)) + data


def _ziplist(items: Sequence[bytes]) -> bytes:
    header, entries, entry = struct.Struct("<IIH"), b"", b""
    for item in items:
        is_digit = len(item) == 1 and item.isdigit()
        entry = bytes([len(entry)]) + (bytes([0xF1 + int(item)]) if is_digit else _string(item))
        entries += entry
    end = header.size + len(entries)
    return header.pack(end + 1, end - len(entry), len(items)) + entries + b"\xff"
