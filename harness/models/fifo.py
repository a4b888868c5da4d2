"""A queue: first in, first out."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from harness.models.base import FIRST, INCONSISTENT, INSERT, REMOVE, unknown_operation
from harness.models.containers import Contents


class FifoQueue(Contents):
    """A first-in, first-out queue. `enqueue v` adds a value. `dequeue` returns the oldest value, or
    None if the queue is empty. The queue starts empty."""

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
