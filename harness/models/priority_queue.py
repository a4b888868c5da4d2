"""A priority queue: the least value is removed first."""

from __future__ import annotations

from bisect import insort
from collections.abc import Mapping
from typing import Any

from harness.models.base import INCONSISTENT, INSERT, LEAST, REMOVE, unknown_operation
from harness.models.containers import Contents


class PriorityQueue(Contents):
    """A priority queue that returns its smallest value first. `insert v` adds a value. `remove-min`
    returns the smallest value, or None if the queue is empty. Values are compared as in Python, so
    [priority, item] sorts by priority first. The queue starts empty."""

    discipline = LEAST
    container_roles: Mapping[str, int] = {"insert": INSERT, "remove-min": REMOVE}
    removals = frozenset({"remove-min"})

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "insert":
            values = list(state)
            insort(values, value)
            return tuple(values)
        if f != "remove-min":
            raise unknown_operation("priority-queue", f, "insert and remove-min")
        if known and (state[0] if state else None) != value:
            return INCONSISTENT
        return state[1:]

    def sort_key(self, f: str, value: Any) -> Any:
        """Return the key by which the element that an operation adds is ordered, if it adds one."""
        return (value,) if f == "insert" else None
