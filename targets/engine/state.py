"""The data of the Python engine: keys, values and expiry times."""

import heapq
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from typing import Any
from zlib import crc32

from sortedcontainers import SortedKeyList

from harness.redis.known_bugs import KnownBug
from harness.redis.version import Version
from harness.topology import slot_of
from targets.engine.encodings import DEFAULT, Encodings
from targets.engine.values import Library, Value
from targets.engine.version import REFERENCE, last_tested
from targets.thresholds import SERVER_DEFAULTS, ServerThresholds


@dataclass
class ImitatedBugs:
    """Decides which known bugs of real servers an engine imitates, and records their triggers.

    Attributes:
        fixed: The bugs that the engine omits although its version has them.
        met: The version's bugs that changed a result, or would have done so unless `fixed`.
    """

    fixed: frozenset[KnownBug] = frozenset()
    met: list[KnownBug] = field(default_factory=list)

    def applies(self, bug: KnownBug, version: Version) -> bool:
        """Return whether to imitate a bug. Call this only where the bug changes the result."""
        if not bug.affects(last_tested(version)):
            return False
        if bug not in self.met:
            self.met.append(bug)
        return bug not in self.fixed


@dataclass
class State:
    """Everything that an engine stores. It also implements `KeySpace`.

    Attributes:
        expires: The expiry time of each key that has one, in Unix milliseconds.
        scripts: Script sources by SHA-1.
        sharded: Whether other keys may be on other nodes, so that commands must access only the
            keys that they name.
        version: The server version to emulate.
        clock: The clock for script timeouts, in nanoseconds; None limits scripts only by the work
            that they do, such as Lua instructions.
        libraries: Function libraries by name.
        interpreters: The interpreter for these functions, once one has been called.
    """

    values: dict[bytes, Value] = field(default_factory=dict)
    expires: dict[bytes, int] = field(default_factory=dict)
    scripts: dict[bytes, bytes] = field(default_factory=dict)
    sharded: bool = False
    version: Version = REFERENCE
    clock: Callable[[], int] | None = None
    libraries: dict[bytes, Library] = field(default_factory=dict)
    interpreters: list[Any] = field(default_factory=list)
    encodings: Encodings = DEFAULT
    bugs: ImitatedBugs = field(default_factory=ImitatedBugs, kw_only=True)
    thresholds: ServerThresholds = field(default=SERVER_DEFAULTS, kw_only=True)
    # the index for SCAN and RANDOMKEY, built on first use
    _scan_index: SortedKeyList[bytes] | None = None
    # A heap of (expiry time, key). An entry is stale if `expires` no longer agrees with it.
    _expiry_heap: list[tuple[int, bytes]] = field(default_factory=list)
    # the keys of each slot, built on first use
    _slot_index: defaultdict[int, dict[bytes, None]] | None = field(default=None, init=False)

    # --- the key space

    def __contains__(self, key: bytes) -> bool:
        return key in self.values

    def __len__(self) -> int:
        return len(self.values)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.values)

    @property
    def expiring(self) -> int:
        """The number of keys with a TTL."""
        return len(self.expires)

    def is_expired(self, key: bytes, time_ms: int) -> bool:
        """Return whether a key is still stored although it has expired."""
        end = self.expires.get(key)
        return end is not None and end <= time_ms

    def due(self, time_ms: int, most: int) -> list[bytes]:
        """Return up to `most` expired keys, the earliest first."""
        keys: list[bytes] = []
        while self._expiry_heap and self._expiry_heap[0][0] <= time_ms and len(keys) < most:
            end, key = heapq.heappop(self._expiry_heap)
            if self.expires.get(key) == end:
                keys.append(key)
        for key in keys:  # An expired key must stay in the heap until the caller deletes it.
            heapq.heappush(self._expiry_heap, (self.expires[key], key))
        return keys

    # --- changes

    def set_expiry(self, key: bytes, end_ms: int) -> None:
        """Set when a key expires."""
        self.expires[key] = end_ms
        heapq.heappush(self._expiry_heap, (end_ms, key))
        # Changing or clearing a TTL leaves a stale entry, so rebuild the heap when they dominate.
        if len(self._expiry_heap) > 2 * len(self.expires) + self.thresholds.stale_expiry_entries:
            self._expiry_heap = [(end, key) for key, end in self.expires.items()]
            heapq.heapify(self._expiry_heap)

    def put(self, key: bytes, value: Value) -> None:
        """Store a value, preserving the key's TTL."""
        if self._scan_index is not None and key not in self.values:
            self._scan_index.add(key)
        if self._slot_index is not None and key not in self.values:
            self._slot_index[slot_of(key)][key] = None
        self.values[key] = value

    def drop(self, key: bytes) -> None:
        """Delete a key that is stored."""
        del self.values[key]
        self.expires.pop(key, None)
        if self._scan_index is not None:
            self._scan_index.remove(key)
        if self._slot_index is not None:
            del self._slot_index[slot_of(key)][key]

    @property
    def has_slot_index(self) -> bool:
        """Whether the index for `keys_in_slot` has been built."""
        return self._slot_index is not None

    def keys_in_slot(self, slot: int) -> Collection[bytes]:
        """Return the keys of a slot. The index is built on first use, then maintained."""
        if self._slot_index is None:
            self._slot_index = defaultdict(dict)
            for key in self.values:
                self._slot_index[slot_of(key)][key] = None
        return self._slot_index.get(slot, ())

    @property
    def has_scan_index(self) -> bool:
        """Whether the index for SCAN has been built."""
        return self._scan_index is not None

    def keys_in_scan_order(self) -> SortedKeyList[bytes]:
        """Return the keys ordered by CRC-32. The index is built on first use, then maintained."""
        if self._scan_index is None:
            self._scan_index = SortedKeyList(self.values, key=crc32)
        return self._scan_index

    def clear(self) -> None:
        """Delete all keys; scripts and functions stay."""
        self.values.clear()
        self.expires.clear()
        self._expiry_heap.clear()
        self._scan_index = self._slot_index = None
