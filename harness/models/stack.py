"""A stack: last in, first out."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from harness.models.base import INCONSISTENT, INSERT, LAST, REMOVE, unknown_operation
from harness.models.containers import Contents


class Stack(Contents):
    """A last-in, first-out stack. `push v` adds a value. `pop` returns the newest value, or None if
    the stack is empty. The stack starts empty."""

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
