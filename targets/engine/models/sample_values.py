"""Sample values of every data type, used to find the kinds of reply that a command can have."""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

from targets.engine.datatypes import streams
from targets.engine.values import (
    FIRST_ID,
    ConsumerGroup,
    Hash,
    PendingEntry,
    Set,
    SortedSet,
    Stream,
    Value,
)

PENDING_MS: Final = 1_700_000_000_000  # the delivery time of the pending entries in sample streams
# The samples use the same names as the workloads, so that generated commands match them.
_GROUPS: Final = (b"g", b"h", b"i")
MEMBERS: Final = (b"a", b"b", b"c", b"1", b"2", b"", b"3.5")


def example_values(members: Sequence[bytes]) -> Iterator[Value]:
    """Yield sample values of every type. Each call builds new values, as commands modify them."""
    yield from (b"1", b"a", b"9223372036854775807", b"3.5")
    yield deque(members)
    yield deque(reversed(members))
    yield Set(dict.fromkeys(members))
    for word in (b"1", b"a", b"9223372036854775807", b"3.5"):
        yield Hash(dict.fromkeys(members, word))
    geo_set = SortedSet()
    for i, member in enumerate(members):
        geo_set.set(member, 3479099956230698.0 + i)
    yield geo_set
    other = SortedSet()
    other.set(b"other", 1.0)
    yield other
    for groups in ((), _GROUPS):
        stream = Stream()
        for name in groups:
            stream.groups[name] = ConsumerGroup(FIRST_ID, 0)
        yield stream
    full = Stream()
    for i in range(1, 6):
        streams.append_entry(full, (i, 1), (b"a", b"1"))
    for name in (*_GROUPS, b"a"):
        full.groups[name] = ConsumerGroup((5, 1), 5)
        for entry_id in full.entries:
            full.groups[name].pending[entry_id] = PendingEntry(b"alice", PENDING_MS, 1)
        full.groups[name].consumers[b"alice"] = PENDING_MS
    yield full


def edge_case_values(members: Sequence[bytes]) -> Iterator[Value]:
    """Yield sample values that cause rare kinds of reply; checks of syntax do not need them."""
    yield from members
    for member in members:
        yield deque([member] * 12)
    for cached in (b"\0", b"\x80"):  # a HyperLogLog with something appended
        yield b"HYLL\x01" + bytes(10) + cached + b"\x7f\xff" + b"a"
    waiting = Stream()
    for name in _GROUPS:
        waiting.groups[name] = ConsumerGroup(FIRST_ID, 0)
    streams.append_entry(waiting, (1, 1), (b"a", b"1"))
    yield waiting
    late = Stream()
    streams.append_entry(late, (1 << 63, 1), (b"a", b"1"))
    yield late
