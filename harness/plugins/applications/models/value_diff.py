"""Compares two values of a key by element, field, member or stream entry.

Most writes change only part of a value, so this shows how much of a write survives later writes.
"""

from collections import Counter, deque
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, Final

from harness.plugins.applications.models.uncertain_streams import DURABLE
from targets.engine.values import Hash, Set, SortedSet, Value

Differences = dict[Hashable, Any]
_EMPTY_LIST: Final[deque[bytes]] = deque()
# Labels for what a value has besides its elements, such as its expiry time. In a diff, such an item
# is identified by its label alone, or by a tuple that begins with its label.
_DEADLINE: Final = "deadline"
_GROUP: Final = "group"  # a consumer group's position, or one of its consumers
_PENDING: Final = "pending"  # a pending entry of a consumer group
_SETTING: Final = "setting"  # a stream option that XCFGSET sets
_COUNTERS: Final = "counters"  # the stream metadata that XSETID sets


def differences(
    before: Value | None, after: Value | None, ends: tuple[int | None, int | None]
) -> Differences:
    """Return the differences between two values, by element, field, member or entry.

    A list element maps to the change in its count. Everything else maps to (old, new), with None
    for absent. The key None stands for a list's order, if only the order differs. `ends` holds the
    old and new expiry times.
    """
    old, new = _split_into_parts(before), _split_into_parts(after)
    found: Differences = {}
    if old or new:
        found = {part: (old.get(part), new.get(part)) for part, _ in old.items() ^ new.items()}
    if isinstance(before, deque) or isinstance(after, deque):
        first = before if isinstance(before, deque) else _EMPTY_LIST
        second = after if isinstance(after, deque) else _EMPTY_LIST
        counts = _element_count_changes(first, second)
        found.update((("element", each), count) for each, count in counts.items())
        if not counts and first != second:
            found[None] = (tuple(first), tuple(second))
    if ends[0] != ends[1]:
        found[_DEADLINE] = tuple(None if end is None else (int(end),) for end in ends)
    return found


def _split_into_parts(value: Value | None) -> Mapping[Any, Hashable]:
    """Split a value into its fields, members, entries and metadata, to compare each.

    A list gives an empty result; see `differences`.
    """
    if value is None or isinstance(value, deque):
        return {}
    if isinstance(value, bytes):
        return {"value": value}
    if isinstance(value, Set):
        return dict.fromkeys(value, "member")
    if isinstance(value, Hash):
        ends = {(_DEADLINE, field): end for field, end in value.ends.items()}
        return {**value, **ends} if ends else value
    if isinstance(value, SortedSet):
        return value.scores
    parts: dict[Hashable, Hashable] = dict(value.entries)
    parts[_COUNTERS] = value.last_id, value.added, value.max_deleted
    parts.update({(_SETTING, name): setting for name, setting in value.settings})
    for name, group in value.groups.items():
        parts[_GROUP, name] = group.last_id
        for consumer, mark in group.consumers.items():
            if mark == DURABLE:
                parts[_GROUP, name, consumer] = "consumer"
        for entry_id, pending in group.pending.items():
            parts[_PENDING, name, entry_id] = pending.consumer, pending.count
    return parts


def _element_count_changes(before: Iterable[bytes], after: Iterable[bytes]) -> Mapping[bytes, int]:
    """Return the change in each element's count, with a fast path for pushes and pops."""
    old, new = list(before), list(after)
    short, long = (old, new) if len(old) < len(new) else (new, old)
    more = len(long) - len(short)
    if long[more:] == short:
        old, new = (old[:more], []) if long is old else ([], new[:more])
    elif long[: len(short)] == short:
        old, new = (old[len(short) :], []) if long is old else ([], new[len(short) :])
    counts = Counter(new)
    counts.subtract(old)
    return {each: count for each, count in counts.items() if count}
