"""Containers that differ in their order of removal: FIFO queue, stack and priority queue."""

from bisect import insort
from collections.abc import Hashable, Mapping
from typing import Any

from harness.models.base import (
    FIRST,
    INCONSISTENT,
    INSERT,
    LAST,
    LEAST,
    REMOVE,
    REMOVED,
    unknown_operation,
)
from harness.models.signatures import RETURNS, STORES, Signatures


class Contents:
    """The base of the container models. A state is the tuple of the values in the container.

    Values are independent: removing all operations on one value leaves the others legal.
    """

    recurs = True
    container_roles: Mapping[str, int]

    def init(self) -> tuple[Any, ...]:
        return ()

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        inserted = self.container_roles[f] == INSERT
        return frozenset({value}) if inserted or (known and value is not None) else frozenset()

    def forget(self, f: str, value: Any, known: bool) -> Any:
        return value

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        return REMOVED if not dropped.isdisjoint(self.mentions(f, value, known)) else value


class FifoQueue(Contents):
    """A first-in, first-out queue. `enqueue v` adds a value. `dequeue` returns the oldest value, or
    None if the queue is empty. The queue starts empty."""

    signatures: Signatures = {"enqueue": STORES, "dequeue": RETURNS}
    discipline = FIRST
    container_roles: Mapping[str, int] = {"enqueue": INSERT, "dequeue": REMOVE}
    removals = frozenset({"dequeue"})

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "enqueue":
            return (*state, value)
        if f != "dequeue":
            raise unknown_operation("fifo-queue", f, "enqueue and dequeue")
        if known and (state[0] if state else None) != value:
            return INCONSISTENT
        return state[1:]


class Stack(Contents):
    """A last-in, first-out stack. `push v` adds a value. `pop` returns the newest value, or None if
    the stack is empty. The stack starts empty."""

    signatures: Signatures = {"push": STORES, "pop": RETURNS}
    discipline = LAST
    container_roles: Mapping[str, int] = {"push": INSERT, "pop": REMOVE}
    removals = frozenset({"pop"})

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "push":
            return (*state, value)
        if f != "pop":
            raise unknown_operation("stack", f, "push and pop")
        if known and (state[-1] if state else None) != value:
            return INCONSISTENT
        return state[:-1]


class PriorityQueue(Contents):
    """A priority queue that returns its smallest value first. `insert v` adds a value. `remove-min`
    returns the smallest value, or None if the queue is empty. Values are compared as in Python, so
    [priority, item] sorts by priority first. The queue starts empty."""

    signatures: Signatures = {"insert": STORES, "remove-min": RETURNS}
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
