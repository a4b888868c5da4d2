"""How Redis would keep a value in memory, by the limits of its configuration.

This engine has one form for each type. So the encoding is worked out when it is asked for, as that
of a value that is built anew: Redis does not go back to a packed form when a value shrinks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from targets.engine.serialization import listpack
from targets.engine.values import Hash, Set, Stream, Value
from targets.engine.version import Version

EMBEDDED_BYTES_MAX: Final = 44
LIST_BYTES_MAX: Final = 8192  # of a packed list whose limit is a number of elements
PACKED_BYTES: Final = 7  # of an empty listpack


def is_integer(word: bytes) -> bool:
    return len(word) <= 20 and listpack.as_integer(word) is not None


def _short(words: Iterable[bytes], most: int) -> bool:
    return all(len(word) <= most for word in words)


class Encodings(NamedTuple):
    """The parameters of Redis with these names."""

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    list_max_listpack_size: int = -2
    set_max_intset_entries: int = 512
    set_max_listpack_entries: int = 128
    set_max_listpack_value: int = 64
    stream_node_max_bytes: int = 4096
    stream_node_max_entries: int = 100
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64

    def of(self, value: Value, version: Version) -> bytes:
        """Return the reply to OBJECT ENCODING."""
        packs_more = version.since((7, 2), (7, 2))
        if isinstance(value, bytes):
            if is_integer(value):
                return b"int"
            return b"embstr" if len(value) <= EMBEDDED_BYTES_MAX else b"raw"
        if isinstance(value, deque):
            return b"listpack" if packs_more and self._packs(value) else b"quicklist"
        if isinstance(value, Set):
            if len(value) <= self.set_max_intset_entries and all(map(is_integer, value)):
                return b"intset"
            few = packs_more and len(value) <= self.set_max_listpack_entries
            return (
                b"listpack" if few and _short(value, self.set_max_listpack_value) else b"hashtable"
            )
        if isinstance(value, Hash):
            few = len(value) <= self.hash_max_listpack_entries
            words = (word for pair in value.items() for word in pair)
            return (
                b"listpack" if few and _short(words, self.hash_max_listpack_value) else b"hashtable"
            )
        if isinstance(value, Stream):
            return b"stream"
        few = len(value) <= self.zset_max_listpack_entries
        return b"listpack" if few and _short(value, self.zset_max_listpack_value) else b"skiplist"

    def _packs(self, elements: Collection[bytes]) -> bool:
        """Return whether a list is one listpack. A negative limit is one of bytes."""
        limit = self.list_max_listpack_size
        most = LIST_BYTES_MAX if limit >= 0 else 2048 << min(-limit, 5)
        if len(elements) > (max(limit, 1) if limit >= 0 else most):
            return False
        return PACKED_BYTES + sum(len(word) + 2 for word in elements) <= most


DEFAULT: Final = Encodings()
