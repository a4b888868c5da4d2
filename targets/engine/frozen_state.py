"""Immutable, hashable snapshots of an engine's data, for use as model states.

A linearizability search backtracks to earlier states, so a command must not modify the state in
which it runs. Copying and re-encoding all keys after each command would dominate the time of a
check, so a state shares every unwritten key with its successor.
"""

from collections import deque
from collections.abc import Container, Hashable, Iterable, Mapping
from operator import attrgetter
from typing import Final

from sortedcontainers import SortedDict

from targets.engine.state import State
from targets.engine.values import (
    ConsumerGroup,
    Hash,
    PendingEntry,
    Set,
    SortedSet,
    Stream,
    StreamBlock,
    Value,
)

ITEM_BYTES: Final = 400  # per key and value, excluding elements
ELEMENT_BYTES: Final = 100


class UncertainExpiry(int):
    """An expiry time that is known only as an interval.

    The integer value is the latest possible time, and `earliest` is the earliest. Having its own
    type distinguishes it from an expiry time that the current command has just set.
    """

    earliest: int

    @classmethod
    def from_interval(cls, earliest: int, latest: int) -> UncertainExpiry:
        result = cls(latest)
        result.earliest = earliest
        return result


class FrozenValue:
    """A value that is no longer modified, and is compared and hashed by content."""

    __slots__ = ("_content", "_hash", "value")

    def __init__(self, value: Value) -> None:
        self.value = value
        self._content = content = _hashable_content(value)
        self._hash = hash(content)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, FrozenValue)
            and self._hash == other._hash
            and self._content == other._content
        )


class FrozenEntry:
    """One key of a model state, with its value and expiry time.

    The hash is cached, because a linearizability search looks up states constantly.

    Attributes:
        deadline: The earliest and the latest possible expiry time, or None without a TTL.
    """

    __slots__ = ("_hash", "deadline", "key", "value")

    def __init__(self, key: bytes, value: FrozenValue, deadline: tuple[int, int] | None) -> None:
        self.key = key
        self.value = value
        self.deadline = deadline
        self._hash = hash((key, value, deadline))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, FrozenEntry)
            and self._hash == other._hash
            and (self.key, self.deadline, self.value) == (other.key, other.deadline, other.value)
        )


FrozenEntries = tuple[FrozenEntry, ...]  # sorted by key
_key: Final = attrgetter("key")


def thaw(
    state: State,
    items: Iterable[FrozenEntry],
    *,
    changing: bool,
    words: Container[bytes] | None = None,
) -> None:
    """Load the entries of a frozen state into an empty engine state.

    Args:
        changing: Whether the command may modify values, which must then be copied.
        words: The command's arguments, if it modifies only the consumer groups that it names. Other
            groups are then shared rather than copied.
    """
    for item in items:
        key, value, deadline = item.key, item.value.value, item.deadline
        # Even a read-only command removes the expired fields of a hash.
        shared = not changing and not (type(value) is Hash and value.ends)
        state.values[key] = value if shared else copy_value(value, words)
        if deadline is not None:
            state.expires[key] = UncertainExpiry.from_interval(*deadline)


def freeze_state(
    state: State, before: FrozenEntries, written: Container[bytes], lasted_ms: int, slack_ms: int
) -> FrozenEntries:
    """Return the frozen state after a command that wrote the keys in `written`.

    An expiry time that the command set becomes an interval, because the server executed the command
    at an unknown moment during the operation.

    Args:
        before: The frozen state before the command. Its unwritten entries are reused.
        lasted_ms: The duration of the operation. An expiry time may be this much later.
        slack_ms: A margin that widens the interval on both sides.
    """
    items = [item for item in before if item.key not in written]
    for key, value in state.values.items():
        if key in written:
            items.append(
                FrozenEntry(
                    key,
                    FrozenValue(value),
                    _expiry_interval(state.expires, key, lasted_ms, slack_ms),
                )
            )
    return tuple(sorted(items, key=_key))


def size_of(value: Value | None) -> int:
    """Return the approximate size of a value in bytes."""
    if value is None:
        return 0
    return ITEM_BYTES + len(value) * (1 if isinstance(value, bytes) else ELEMENT_BYTES)


def _expiry_interval(
    expires: Mapping[bytes, int], key: bytes, lasted_ms: int, slack_ms: int
) -> tuple[int, int] | None:
    end = expires.get(key)
    if end is None:
        return None
    if isinstance(end, UncertainExpiry):
        return end.earliest, int(end)
    return end - slack_ms, end + lasted_ms + slack_ms


def _hashable_content(value: Value) -> Hashable:
    """Return a hashable representation that is equal exactly for equal values."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, deque):
        return "list", tuple(value)
    if isinstance(value, Set):
        return frozenset(value)
    if isinstance(value, Hash):
        return type(value), frozenset(value.items()), frozenset(value.ends.items()), value.lapsed
    if isinstance(value, SortedSet):
        return "zset", frozenset(value.scores.items())
    groups = tuple((name, _hashable_group(group)) for name, group in value.groups.items())
    return (
        tuple(value.entries.items()),
        value.last_id,
        value.max_deleted,
        value.added,
        groups,
        frozenset(value.unseen),
        value.trimmable,
        value.settings,
    )


def _hashable_group(group: ConsumerGroup) -> Hashable:
    pending = tuple(
        (i, p.consumer, p.time_ms, p.count, p.count_varies) for i, p in group.pending.items()
    )
    return group.last_id, group.read, pending, tuple(group.consumers.items())


def copy_value(value: Value, words: Container[bytes] | None = None) -> Value:
    """Return a mutable copy of a value.

    If `words` is set, only the stream's consumer groups whose names occur in these command
    arguments are copied, and the rest are shared.
    """
    if isinstance(value, bytes):
        return value
    if isinstance(value, deque):
        return value.copy()
    if isinstance(value, Set):
        return Set(value)
    if isinstance(value, Hash):
        hash_copy = type(value)(value)
        if value.ends:
            hash_copy.ends.update(value.ends)
        if value.lapsed:
            hash_copy.lapsed = True
        return hash_copy
    if isinstance(value, SortedSet):
        result = SortedSet()
        result.scores = value.scores.copy()
        return result
    return _copy_stream(value, words)


def _copy_stream(stream: Stream, group_names: Container[bytes] | None) -> Stream:
    result = Stream()
    result.entries = stream.entries.copy()
    for block in stream.blocks:
        block_copy = StreamBlock(block.first, block.fields, block.size)
        block_copy.last, block_copy.live = block.last, block.live
        result.blocks.append(block_copy)
    result.last_id, result.max_deleted, result.added = (
        stream.last_id,
        stream.max_deleted,
        stream.added,
    )
    result.unseen, result.trimmable = stream.unseen.copy(), stream.trimmable
    result.settings = stream.settings
    for name, group in stream.groups.items():
        if group_names is not None and name not in group_names:
            result.groups[name] = group
            continue
        copied_group = result.groups[name] = ConsumerGroup(group.last_id, group.read)
        copied_group.consumers = group.consumers.copy()
        copied_group.pending = SortedDict(
            {
                i: PendingEntry(p.consumer, p.time_ms, p.count, p.count_varies)
                for i, p in group.pending.items()
            }
        )
    return result
