"""Sets: one that only grows, and one with removals."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from typing import Any

from harness.history.columns import Marker
from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    REMOVED,
    Model,
    Operation,
    require_list,
    require_number,
    unknown_operation,
)
from harness.models.growing import decided
from harness.models.presence import placed, split

NEVER = Marker("NEVER")  # required by a read that returned an element twice: no state is equal


class _Elements:
    """The common part of both: a state is the set of its elements."""

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        if f == "read":
            fits = not known or (len(value) == len(state) and frozenset(value) == state)
            return state if fits else INCONSISTENT
        if f == "size":
            return state if not known or value == len(state) else INCONSISTENT
        if f == "any":
            fits = not known or (value in state if state else value is None)
            return state if fits else INCONSISTENT
        if f not in ("add", "remove", "contains"):
            raise unknown_operation("set", f, "add, remove, contains, size, any and read")
        element, result = split(value)
        inside = element in state
        if f == "contains":
            return state if not known or result is None or result == inside else INCONSISTENT
        if known and result is not None and result == (inside if f == "add" else not inside):
            return INCONSISTENT
        return state | {element} if f == "add" else state - {element}

    def validate(self, f: str, value: Any, known: bool) -> None:
        """Raise ValueError for a value of the wrong type."""
        if f == "size" and known:
            require_number(value, "size")
        elif f == "read" and known:
            require_list(value, "a list of elements")

    def reads(self, f: str, value: Any) -> bool:
        return f in ("contains", "size", "any", "read")

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        if f in ("contains", "size", "any") and not known:
            return ANY, KEEP
        if f != "read" or not known:
            return None
        members = frozenset(value)
        return (members if len(members) == len(value) else NEVER), KEEP

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        if f == "read":
            return frozenset(value) if known else frozenset()
        if f == "size" or value is None:
            return frozenset()
        return frozenset({split(value)[0]})

    def forget(self, f: str, value: Any, known: bool) -> Any:
        if f not in ("add", "remove"):
            return value
        element = split(value)[0]
        # A bare list could be read as [element, result].
        return element if split(element)[0] is element else (element, None)

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        if f == "read":
            return tuple(v for v in value if v not in dropped) if known else value
        if f == "size" or (f == "any" and value is None):
            return REMOVED  # the values that are dropped may count
        return REMOVED if split(value)[0] in dropped else value

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        return decided(operations)


class GrowSet(_Elements):
    """A set with `add e` and `read` of all members, in any order. Initially empty."""

    recurs = False

    def reaches(self, state: frozenset[Any], later: Any) -> bool:
        return later is not NEVER and state <= later


class Set(_Elements):
    """A set that supports adding, removing and querying elements. `add e` and `remove e` complete
    with e or [e, whether the set changed]. `contains` completes with [e, whether it is a member].
    `size` returns the number of members. `any` returns one member, or None if the set is empty.
    `read` returns all members, in any order. Elements must not be lists. The set starts empty."""

    recurs = True

    def __init__(self) -> None:
        self.part_model: Model = _Member()

    def suited(self, names: Collection[str]) -> Model:
        return GrowSet() if {"add", "read"}.issuperset(names) else self

    def placed(self, operations: Sequence[Operation]) -> list[tuple[int, int, int]] | None:
        return placed(operations)

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        return None if f in ("read", "size", "any") else split(value)


class _Member:
    """One element: a state is whether it is a member. Values of operations are their results."""

    recurs = True

    def init(self) -> bool:
        return False

    def step(self, state: bool, f: str, value: Any, known: bool) -> Any:
        requires, installs = self.versions(f, value, known)
        if requires is not ANY and requires != state:
            return INCONSISTENT
        return state if installs is KEEP else installs

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        if f == "contains":
            return (value if known and value is not None else ANY), KEEP
        inside = f == "add"
        if not known or value is None:
            return ANY, inside
        return (not inside, inside) if value else (inside, KEEP)
