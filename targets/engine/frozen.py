"""States of an engine's data as values, which can be compared, hashed and kept.

A search for linearizations goes back to earlier states, so a command must not change the one that
it is executed in. Copying all keys, and encoding them again after each command, took most of the
time of a check: here a state shares with the next one every key that the command has not written.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Hashable, Iterable, Mapping
from operator import attrgetter
from typing import Final

from sortedcontainers import SortedDict

from targets.engine.state import State
from targets.engine.values import Block, Group, Hash, Pending, Set, SortedSet, Stream, Value

ITEM_BYTES: Final = 400  # of a key with its value, without elements
ELEMENT_BYTES: Final = 100


class Deadline(int):
    """The latest deadline that a key may have in a state; `earliest` is the earliest one. Unlike by
    its number, it is told by its type from one that a command has set."""

    earliest: int

    @classmethod
    def of(cls, earliest: int, latest: int) -> Deadline:
        made = cls(latest)
        made.earliest = earliest
        return made


class Frozen:
    """A value of an engine that nobody changes any more; equal ones are equal."""

    __slots__ = ("_content", "_hash", "value")

    def __init__(self, value: Value) -> None:
        self.value = value
        self._content = content = _content(value)
        self._hash = hash(content)

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, Frozen)
            and self._hash == other._hash
            and self._content == other._content
        )


class Item:
    """A key in a state. `deadline`: the earliest and the latest that it may have. States are looked
    up all the time, so each item keeps its hash."""

    __slots__ = ("_hash", "deadline", "key", "value")

    def __init__(self, key: bytes, value: Frozen, deadline: tuple[int, int] | None) -> None:
        self.key = key
        self.value = value
        self.deadline = deadline
        self._hash = hash((key, value, deadline))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        return self is other or (
            isinstance(other, Item)
            and self._hash == other._hash
            and (self.key, self.deadline, self.value) == (other.key, other.deadline, other.value)
        )


Items = tuple[Item, ...]  # sorted by key
_key: Final = attrgetter("key")


def thaw(
    state: State, items: Iterable[Item], *, changing: bool, words: Container[bytes] | None = None
) -> None:
    """Put items into an empty state. `changing`: a command may change their values. `words`: those
    of the command, if it changes no groups of consumers but those that it names."""
    for item in items:
        key, value, deadline = item.key, item.value.value, item.deadline
        # Also a command that only reads a hash removes the fields that have expired.
        shared = not changing and not (type(value) is Hash and value.ends)
        state.values[key] = value if shared else copied(value, words)
        if deadline is not None:
            state.expires[key] = Deadline.of(*deadline)


def frozen(
    state: State, before: Items, written: Container[bytes], lasted_ms: int, slack_ms: int
) -> Items:
    """Return the items after a command that has written some keys. A deadline that it has set is
    that many milliseconds later at most as the operation lasted."""
    items = [item for item in before if item.key not in written]
    for key, value in state.values.items():
        if key in written:
            items.append(
                Item(key, Frozen(value), _deadline(state.expires, key, lasted_ms, slack_ms))
            )
    return tuple(sorted(items, key=_key))


def size_of(value: Value | None) -> int:
    """Return about how many bytes a value takes."""
    if value is None:
        return 0
    return ITEM_BYTES + len(value) * (1 if isinstance(value, bytes) else ELEMENT_BYTES)


def _deadline(
    expires: Mapping[bytes, int], key: bytes, lasted_ms: int, slack_ms: int
) -> tuple[int, int] | None:
    end = expires.get(key)
    if end is None:
        return None
    if isinstance(end, Deadline):
        return end.earliest, int(end)
    return end - slack_ms, end + lasted_ms + slack_ms


def _content(value: Value) -> Hashable:
    """Return what equal values have in common, and others have not."""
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
    groups = tuple((name, _of_group(group)) for name, group in value.groups.items())
    return (
        tuple(value.entries.items()), value.last_id, value.max_deleted, value.added, groups,
        frozenset(value.unseen), value.trimmable, value.settings,
    )  # fmt: skip


def _of_group(group: Group) -> Hashable:
    pending = tuple(
        (i, p.consumer, p.time_ms, p.count, p.count_varies) for i, p in group.pending.items()
    )
    return group.last_id, group.read, pending, tuple(group.consumers.items())


def copied(value: Value, words: Container[bytes] | None = None) -> Value:
    """Return a copy of a value, which a command may change. `words`: see `thaw`."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, deque):
        return value.copy()
    if isinstance(value, Set):
        return Set(value)
    if isinstance(value, Hash):
        made_hash = type(value)(value)
        if value.ends:
            made_hash.ends.update(value.ends)
        if value.lapsed:
            made_hash.lapsed = True
        return made_hash
    if isinstance(value, SortedSet):
        made = SortedSet()
        made.scores = value.scores.copy()
        return made
    return _copied_stream(value, words)


def _copied_stream(stream: Stream, words: Container[bytes] | None) -> Stream:
    made = Stream()
    made.entries = stream.entries.copy()
    for block in stream.blocks:
        copied = Block(block.first, block.fields, block.size)
        copied.last, copied.live = block.last, block.live
        made.blocks.append(copied)
    made.last_id, made.max_deleted, made.added = stream.last_id, stream.max_deleted, stream.added
    made.unseen, made.trimmable = stream.unseen.copy(), stream.trimmable
    made.settings = stream.settings
    for name, group in stream.groups.items():
        if words is not None and name not in words:
            made.groups[name] = group
            continue
        copied_group = made.groups[name] = Group(group.last_id, group.read)
        copied_group.consumers = group.consumers.copy()
        copied_group.pending = SortedDict(
            {
                i: Pending(p.consumer, p.time_ms, p.count, p.count_varies)
                for i, p in group.pending.items()
            }
        )
    return made
