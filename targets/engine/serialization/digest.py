"""Computes a digest of an engine's data, for comparing replicas."""

import hashlib
from collections import deque
from collections.abc import Hashable, Iterator

from harness.redis.resp import number_text, pack
from targets.engine.protocol import Contents
from targets.engine.state import State
from targets.engine.values import KINDS, Hash, Set, SortedSet, Stream, Value


def digest(state: State) -> bytes:
    """Return the SHA-1 of a state's keys, values, expiry times and functions, in hexadecimal.

    The order in which keys, members and fields were added does not matter.
    """
    sha = hashlib.sha1()
    for key in sorted(state.values):
        value = state.values[key]
        end = b"%d" % state.expires.get(key, -1)
        sha.update(pack([key, KINDS[type(value)], end, *_canonical_items(value)]))
    for name in sorted(state.libraries):
        sha.update(pack([state.libraries[name].code]))
    return sha.hexdigest().encode()


def contents(state: State) -> Contents:
    """Return a copy of the data that `digest` covers."""
    keys: dict[bytes, Hashable] = {
        key: value if isinstance(value, bytes) else (KINDS[type(value)], *_canonical_items(value))
        for key, value in state.values.items()
    }
    for key, expiry_ms in state.expires.items():
        keys[key] = expiry_ms, keys.get(key)
    return Contents(keys, frozenset(library.code for library in state.libraries.values()))


def _canonical_items(value: Value) -> list[bytes]:
    if isinstance(value, bytes):
        return [value]
    if isinstance(value, deque):
        return list(value)
    if isinstance(value, Set):
        return sorted(value)
    if isinstance(value, Hash):
        return [item for pair in sorted(value.items()) for item in pair]
    if isinstance(value, SortedSet):
        return [item for score, member in value.order for item in (number_text(score), member)]
    return list(_stream_items(value))


def _stream_items(stream: Stream) -> Iterator[bytes]:
    """Yield a stream's data, except consumers' last-seen times.

    Not all replicated commands carry those times.
    """
    yield b"%r" % [stream.last_id, stream.max_deleted, stream.added]
    for entry_id, fields in stream.entries.items():
        yield b"%r" % [entry_id]
        yield from fields
    for name, group in stream.groups.items():
        yield name
        yield b"%r" % [group.last_id, group.read]
        for at, pending in group.pending.items():
            yield pending.consumer
            yield b"%r" % [at, pending.time_ms, pending.count]
        yield from group.consumers
