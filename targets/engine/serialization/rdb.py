"""Encodes and decodes values in Redis's RDB format.

Writes the plain encodings of version 10 (Redis 7.0), and reads all encodings that Redis 7.0 and 7.2
write. The format is taken from rdb.c and rdb.h of Redis 7.0. Redis writes small values in their
packed in-memory form but also loads plain ones, so packed forms need not be written.

Input may come from a client through RESTORE, so every length and count is checked against the
remaining bytes before anything of that size is allocated.
"""

import math
import struct
from collections import deque
from collections.abc import Iterator
from typing import Final

from harness.redis.checksum import crc64
from targets.engine.datatypes.stream_groups import entries_added_up_to
from targets.engine.datatypes.streams import UINT64, append_entry, new_block, to_signed_64
from targets.engine.serialization import listpack
from targets.engine.values import (
    FIRST_ID,
    ConsumerGroup,
    Hash,
    PendingEntry,
    Set,
    SortedSet,
    Stream,
    StreamId,
    Value,
)
from targets.engine.version import REFERENCE

VERSION: Final = 10
MAX_READABLE_VERSION: Final = 11  # the newest version that can be read, Redis 7.2's

STRING, LIST, SET, ZSET, HASH, ZSET_2 = 0, 1, 2, 3, 4, 5
SET_INTSET, STREAM_1, HASH_LISTPACK, ZSET_LISTPACK, LIST_QUICKLIST, STREAM_2 = (
    11,
    15,
    16,
    17,
    18,
    19,
)
SET_LISTPACK, STREAM_3 = 20, 21

# a quicklist node that holds one element instead of a listpack
_PLAIN_NODE: Final = 1


class Malformed(ValueError):
    """The data is not valid RDB; the message describes the fault and usually its position."""


# --- writing


def encode_length(n: int) -> bytes:
    """Encode a length in RDB's variable-width format."""
    if n < 64:
        return bytes([n])
    if n < 16384:
        return bytes([0x40 | n >> 8, n & 255])
    return b"\x80" + n.to_bytes(4, "big") if n < 1 << 32 else b"\x81" + n.to_bytes(8, "big")


def encode_string(item: bytes) -> bytes:
    """Encode a string; canonical integers of up to 32 bits are stored as integers."""
    number = listpack.as_integer(item) if len(item) <= 11 else None
    if number is not None:
        for code, size in ((0xC0, 1), (0xC1, 2), (0xC2, 4)):
            if -(1 << 8 * size - 1) <= number < 1 << 8 * size - 1:
                return bytes([code]) + number.to_bytes(size, "little", signed=True)
    return encode_length(len(item)) + item


def _encode_strings(items: list[bytes]) -> bytes:
    return b"".join(map(encode_string, items))


def encode_value(obj: Value) -> tuple[int, bytes]:
    """Return (RDB type, serialised value)."""
    if isinstance(obj, bytes):
        return STRING, encode_string(obj)
    if isinstance(obj, deque):
        return LIST, encode_length(len(obj)) + _encode_strings(list(obj))
    if isinstance(obj, Set):
        return SET, encode_length(len(obj)) + _encode_strings(list(obj))
    if isinstance(obj, Hash):
        return HASH, encode_length(len(obj)) + _encode_strings(
            [item for pair in obj.items() for item in pair]
        )
    if isinstance(obj, SortedSet):
        pairs = [encode_string(member) + struct.pack("<d", score) for score, member in obj.order]
        return ZSET_2, encode_length(len(pairs)) + b"".join(pairs)
    return STREAM_2, _encode_stream(obj)


def _encode_stream_id(entry_id: StreamId) -> bytes:
    return struct.pack(">QQ", *entry_id)


def _encode_stream(stream: Stream) -> bytes:
    entries = iter(stream.entries.items())
    parts = [encode_length(len(stream.blocks))]
    for block in stream.blocks:
        block_entries = [next(entries) for _ in range(block.live)]
        # The first entry of this listpack node may have been deleted, so the written node starts at
        # its first live entry.
        parts += [
            encode_string(_encode_stream_id(block_entries[0][0])),
            encode_string(_encode_stream_block(block_entries)),
        ]
    parts += [
        encode_length(n)
        for n in (
            len(stream),
            *stream.last_id,
            *stream.first_id,
            *stream.max_deleted,
            stream.added,
            len(stream.groups),
        )
    ]
    for name, group in stream.groups.items():
        parts += [
            encode_string(name),
            *map(encode_length, group.last_id),
            encode_length(group.read % (1 << 64)),
        ]
        parts.append(encode_length(len(group.pending)))
        for at, pending in group.pending.items():
            parts += [
                _encode_stream_id(at),
                struct.pack("<q", pending.time_ms),
                encode_length(pending.count),
            ]
        parts.append(encode_length(len(group.consumers)))
        for consumer, seen_ms in group.consumers.items():
            waiting = group.pending_of(consumer)
            parts += [
                encode_string(consumer),
                struct.pack("<q", seen_ms),
                encode_length(len(waiting)),
            ]
            parts += map(_encode_stream_id, waiting)
    return b"".join(parts)


def _encode_stream_block(entries: list[tuple[StreamId, tuple[bytes, ...]]]) -> bytes:
    (ms, seq), first = entries[0]
    names = first[::2]
    # The master entry: live count, deleted count, field names, and a terminating 0.
    items: list[listpack.Element] = [len(entries), 0, len(names), *names, 0]
    for entry_id, fields in entries:
        at = [to_signed_64(entry_id[0] - ms), to_signed_64(entry_id[1] - seq)]
        # The flag 2 means that the entry has the master entry's field names.
        if fields[::2] == names:
            items += [2, *at, *fields[1::2], len(names) + 3]
        else:
            items += [0, *at, len(fields) // 2, *fields, len(fields) + 4]
    return listpack.pack(items)


# --- reading


class Reader:
    """A cursor over RDB data. Its methods raise `Malformed`."""

    def __init__(self, data: bytes, at: int = 0) -> None:
        self.data = data
        self.at = at

    def take(self, size: int) -> bytes:
        end = self.at + size
        if size < 0 or end > len(self.data):
            raise Malformed(f"truncated at byte {self.at}: {size} more bytes are needed")
        part = self.data[self.at : end]
        self.at = end
        return part

    def byte(self) -> int:
        return self.take(1)[0]

    def length(self) -> int:
        n, encoded = self._length_or_encoding()
        if encoded:
            raise Malformed(f"not a length at byte {self.at - 1}")
        return n

    def count(self, min_bytes: int = 1) -> int:
        """Read a count of items, each of which takes at least `min_bytes`."""
        n = self.length()
        if n * min_bytes > len(self.data) - self.at:
            raise Malformed(f"a count of {n} items exceeds the data left at byte {self.at}")
        return n

    def _length_or_encoding(self) -> tuple[int, bool]:
        """Return (number, whether it is a string encoding rather than a length)."""
        first = self.byte()
        kind = first >> 6
        if kind == 0:
            return first, False
        if kind == 1:
            return (first & 63) << 8 | self.byte(), False
        if kind == 3:
            return first & 63, True
        if first not in (0x80, 0x81):
            raise Malformed(f"an unknown length encoding at byte {self.at - 1}")
        return int.from_bytes(self.take(4 if first == 0x80 else 8), "big"), False

    def string(self) -> bytes:
        n, encoded = self._length_or_encoding()
        if not encoded:
            return self.take(n)
        if n <= 2:
            return b"%d" % int.from_bytes(self.take(1 << n), "little", signed=True)
        if n == 3:
            packed, size = self.length(), self.length()
            return _lzf_decompress(self.take(packed), size)
        raise Malformed(f"an unknown string encoding at byte {self.at - 1}")

    def id(self) -> StreamId:
        ms, seq = struct.unpack(">QQ", self.take(16))
        return ms, seq

    def millis(self) -> int:
        n: int = struct.unpack("<q", self.take(8))[0]
        return n


def _lzf_decompress(data: bytes, size: int) -> bytes:
    """Decompress LZF data to `size` bytes."""
    result = bytearray()
    i = 0
    try:
        while i < len(data):
            control = data[i]
            i += 1
            if control < 32:
                if i + control + 1 > len(data):
                    raise IndexError
                result += data[i : i + control + 1]
                i += control + 1
                continue
            run = control >> 5
            if run == 7:
                run += data[i]
                i += 1
            back = (control & 31) << 8 | data[i]
            i += 1
            start = len(result) - back - 1
            if start < 0 or len(result) + run + 2 > size:
                raise IndexError
            for k in range(run + 2):
                result.append(result[start + k])
    except IndexError:
        raise Malformed("a compressed string that is corrupt") from None
    if len(result) != size:
        raise Malformed(f"a compressed string has {len(result)} bytes instead of {size}")
    return bytes(result)


def read_value(kind: int, source: Reader) -> Value:
    """Read a value of an RDB type; raises `Malformed`."""
    try:
        found = _read_by_type(kind, source)
    except Malformed:
        raise
    except (ValueError, IndexError, struct.error) as e:
        raise Malformed(f"an unreadable value before byte {source.at}: {e}") from e
    if not isinstance(found, bytes | Stream) and not len(found):
        raise Malformed(f"an empty value before byte {source.at}")
    return found


def _read_by_type(kind: int, source: Reader) -> Value:
    if kind == STRING:
        return source.string()
    if kind in (LIST, LIST_QUICKLIST):
        return deque(_read_list_items(kind, source))
    if kind in (SET, SET_INTSET, SET_LISTPACK):
        items = list(_read_set_members(kind, source))
        members = Set((item, None) for item in items)
        _check_no_duplicates(len(members), len(items), source)
        return members
    if kind in (HASH, HASH_LISTPACK):
        flat = _read_hash_items(source, packed=kind == HASH_LISTPACK)
        pairs = list(zip(flat[::2], flat[1::2], strict=True))
        fields = Hash(pairs)
        _check_no_duplicates(len(fields), len(pairs), source)
        return fields
    if kind in (ZSET, ZSET_2, ZSET_LISTPACK):
        return _read_sorted_set(kind, source)
    if kind in (STREAM_1, STREAM_2, STREAM_3):
        return _read_stream(kind, source)
    raise Malformed(f"a value of unsupported type {kind} before byte {source.at}")


def _check_no_duplicates(found: int, expected: int, source: Reader) -> None:
    if found != expected:
        raise Malformed(f"duplicate members before byte {source.at}")


def _read_list_items(kind: int, source: Reader) -> Iterator[bytes]:
    for _ in range(source.count()):
        if kind == LIST or source.length() == _PLAIN_NODE:
            yield source.string()
        else:
            yield from listpack.unpack(source.string())


def _read_set_members(kind: int, source: Reader) -> Iterator[bytes]:
    if kind == SET:
        for _ in range(source.count()):
            yield source.string()
    elif kind == SET_LISTPACK:
        yield from listpack.unpack(source.string())
    else:
        data = source.string()
        size, count = struct.unpack("<II", data[:8])
        if size not in (2, 4, 8) or len(data) != 8 + size * count:
            raise Malformed(f"a malformed set of integers before byte {source.at}")
        for i in range(8, len(data), size):
            yield b"%d" % int.from_bytes(data[i : i + size], "little", signed=True)


def _read_hash_items(source: Reader, *, packed: bool) -> list[bytes]:
    if packed:
        return listpack.unpack(source.string())
    return [source.string() for _ in range(2 * source.count(2))]


def _read_sorted_set(kind: int, source: Reader) -> SortedSet:
    result = SortedSet()
    if kind == ZSET_LISTPACK:
        flat = listpack.unpack(source.string())
        pairs = [(m, float(s)) for m, s in zip(flat[::2], flat[1::2], strict=True)]
    else:
        pairs = [(source.string(), _read_score(kind, source)) for _ in range(source.count(2))]
    for member, score in pairs:
        if math.isnan(score) or member in result.scores:
            raise Malformed(f"a NaN score or a duplicate member before byte {source.at}")
        result.set(member, score)
    return result


def _read_score(kind: int, source: Reader) -> float:
    if kind == ZSET_2:
        found: float = struct.unpack("<d", source.take(8))[0]
        return found
    size = source.byte()
    special = {253: math.nan, 254: math.inf, 255: -math.inf}
    return special[size] if size in special else float(source.take(size))


def _read_stream(kind: int, source: Reader) -> Stream:
    result = Stream()
    for _ in range(source.count()):
        first = Reader(source.string()).id()
        _read_stream_block(result, first, listpack.unpack(source.string()))
    count = source.length()
    last_id = source.length(), source.length()
    added = count
    if kind != STREAM_1:
        source.length(), source.length()  # skip the first id, which the entries determine
        result.max_deleted = source.length(), source.length()
        added = source.length()
    if count != len(result) or last_id < result.last_id:
        raise Malformed(f"a stream with a wrong length or last id before byte {source.at}")
    result.last_id, result.added = last_id, added
    for _ in range(source.count()):
        name = source.string()
        last_delivered = source.length(), source.length()
        read = (
            source.length()
            if kind != STREAM_1
            else entries_added_up_to(result, last_delivered, REFERENCE)
        )
        # The counter is stored unsigned, so convert it back to restore -1 for "unknown".
        group = result.groups[name] = ConsumerGroup(
            last_delivered, read - (1 << 64) if read >> 63 > 0 else read
        )
        _read_pending_and_consumers(kind, source, group)
    return result


def _read_stream_block(stream: Stream, master: StreamId, items: list[bytes]) -> None:
    at = 0

    def take_number() -> int:
        nonlocal at
        at += 1
        return int(items[at - 1])

    def take(count: int) -> list[bytes]:
        nonlocal at
        if not 0 <= count <= len(items) - at:
            raise Malformed("a truncated stream entry")
        at += count
        return items[at - count : at]

    live, deleted = take_number(), take_number()
    names = take(take_number())
    take_number()
    stream.blocks.append(block := new_block(master, tuple(names)))
    for _ in range(live + deleted):
        flags = take_number()
        entry_id = (master[0] + take_number()) % UINT64, (master[1] + take_number()) % UINT64
        # The flag 2 means the master entry's field names, and the flag 1 a deleted entry.
        if flags & 2:
            fields = [item for pair in zip(names, take(len(names)), strict=True) for item in pair]
        else:
            fields = take(2 * take_number())
        take_number()
        if flags & 1:
            continue
        if entry_id <= stream.last_id and entry_id != FIRST_ID:
            raise Malformed("stream entries that are out of order")
        append_entry(stream, entry_id, tuple(fields), into=block)
    if block.live != live or not live:
        raise Malformed("a stream block with a wrong number of entries")


def _read_pending_and_consumers(kind: int, source: Reader, group: ConsumerGroup) -> None:
    for _ in range(source.count(17)):
        at = source.id()
        time_ms, count = source.millis(), source.length()
        group.pending[at] = PendingEntry(b"", time_ms, count)
    assigned = 0
    for _ in range(source.count()):
        consumer = source.string()
        group.consumers[consumer] = source.millis()
        if kind == STREAM_3:
            source.millis()  # skip the consumer's last active time
        for _ in range(source.count(16)):
            pending = group.pending.get(source.id())
            if pending is None:
                raise Malformed(
                    f"an entry pending for a consumer but not for its group, byte {source.at}"
                )
            pending.consumer = consumer
            assigned += 1
    if assigned != len(group.pending):
        raise Malformed(f"pending entries without a consumer, before byte {source.at}")


# --- DUMP payloads, which hold a single value


def dump(obj: Value) -> bytes:
    """Return the payload of DUMP for a value."""
    kind, data = encode_value(obj)
    return with_footer(bytes([kind]) + data)


def with_footer(data: bytes) -> bytes:
    """Append the RDB version and a checksum, the footer that `is_dump` verifies."""
    payload = data + VERSION.to_bytes(2, "little")
    return payload + crc64(payload).to_bytes(8, "little")


def is_dump(payload: bytes, *, any_version: bool = False) -> bool:
    """Return whether a payload of DUMP has a supported version and a valid checksum."""
    is_newer = int.from_bytes(payload[-10:-8], "little") > MAX_READABLE_VERSION
    if len(payload) < 10 or (is_newer and not any_version):
        return False
    return int.from_bytes(payload[-8:], "little") == crc64(payload[:-8])


def parse_dump(payload: bytes) -> Value:
    """Return the value of a payload that passed `is_dump`; raises `Malformed`."""
    source = Reader(payload[:-10])
    found = read_value(source.byte(), source)
    if source.at != len(source.data):
        raise Malformed(f"{len(source.data) - source.at} bytes after the value")
    return found
