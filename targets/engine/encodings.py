"""Computes the encoding that Redis would use for a value, given its configured limits.

This engine has one representation per type, so the encoding is computed on demand, as if the value
were newly built. Redis differs in that it does not return to a packed form when a value shrinks.
"""

from collections import deque
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from harness.redis.version import Version
from targets.engine.serialization import listpack
from targets.engine.values import Hash, Set, Stream, Value

MAX_EMBSTR_BYTES: Final = 44
MAX_LISTPACK_BYTES: Final = 8192  # applies when list-max-listpack-size is an element count
EMPTY_LISTPACK_BYTES: Final = 7


def is_integer(word: bytes) -> bool:
    return len(word) <= 20 and listpack.as_integer(word) is not None


def _all_within_length(items: Iterable[bytes], max_bytes: int) -> bool:
    return all(len(item) <= max_bytes for item in items)


class Encodings(NamedTuple):
    """The size limits of compact encodings, named after Redis's configuration parameters."""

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

    def encoding_of(self, value: Value, version: Version) -> bytes:
        """Return the reply to OBJECT ENCODING."""
        has_list_and_set_listpacks = version.since((7, 2), (7, 2))
        if isinstance(value, bytes):
            if is_integer(value):
                return b"int"
            return b"embstr" if len(value) <= MAX_EMBSTR_BYTES else b"raw"
        if isinstance(value, deque):
            return (
                b"listpack"
                if has_list_and_set_listpacks and self._fits_listpack(value)
                else b"quicklist"
            )
        if isinstance(value, Set):
            if len(value) <= self.set_max_intset_entries and all(map(is_integer, value)):
                return b"intset"
            has_few_entries = (
                has_list_and_set_listpacks and len(value) <= self.set_max_listpack_entries
            )
            return (
                b"listpack"
                if has_few_entries and _all_within_length(value, self.set_max_listpack_value)
                else b"hashtable"
            )
        if isinstance(value, Hash):
            has_few_entries = len(value) <= self.hash_max_listpack_entries
            items = (item for pair in value.items() for item in pair)
            return (
                b"listpack"
                if has_few_entries and _all_within_length(items, self.hash_max_listpack_value)
                else b"hashtable"
            )
        if isinstance(value, Stream):
            return b"stream"
        has_few_entries = len(value) <= self.zset_max_listpack_entries
        return (
            b"listpack"
            if has_few_entries and _all_within_length(value, self.zset_max_listpack_value)
            else b"skiplist"
        )

    def _fits_listpack(self, elements: Collection[bytes]) -> bool:
        """Return whether a list fits in one listpack. A negative limit selects a size in bytes."""
        limit = self.list_max_listpack_size
        # The limits -1 to -5 mean 4, 8, 16, 32 and 64 KiB.
        max_bytes = MAX_LISTPACK_BYTES if limit >= 0 else 2048 << min(-limit, 5)
        if len(elements) > (max(limit, 1) if limit >= 0 else max_bytes):
            return False
        return EMPTY_LISTPACK_BYTES + sum(len(item) + 2 for item in elements) <= max_bytes


DEFAULT: Final = Encodings()
