"""A counting semaphore, and the test that decides it without a search.

Nothing forbids a release, and an acquire only needs enough permits. So a history is linearizable if
it is with each release as early as possible and each acquire as late as possible.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT, Operation, unknown_operation


class Semaphore:
    """A counting semaphore. `acquire n` and `release n` take and return n permits, or one permit if
    the value is None. The semaphore starts with 1 permit, or `initial`, and releases may raise the
    count above that."""

    recurs = True

    def __init__(self, initial: int = 1) -> None:
        self._initial = initial

    def init(self) -> int:
        return self._initial

    def step(self, state: int, f: str, value: Any, known: bool) -> Any:
        if f not in ("acquire", "release"):
            raise unknown_operation("semaphore", f, "acquire and release")
        permits = _permits(value)
        if f == "release":
            return state + permits
        return state - permits if state >= permits else INCONSISTENT

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        return suffices(
            self._initial,
            ((op.call, _permits(op.value)) for op in operations if op.f == "release"),
            ((op.ret, _permits(op.value)) for op in operations if op.f == "acquire"),
        )


def _permits(value: Any) -> int:
    if value is None:
        return 1
    if type(value) is not int or value < 0:
        raise ValueError(
            f"{value!r} is not a valid number of permits; expected a non-negative integer"
        )
    return value


def suffices(
    first: int, given: Iterable[tuple[int, int]], taken: Iterable[tuple[int, int]]
) -> bool:
    """Return whether there is always enough of something. `first`: how much there is at first.
    `given`, `taken`: (position in the history, how much); what is taken at OPEN may not be."""
    changes = [(at, -much) for at, much in given]
    changes += [(at, much) for at, much in taken if at != OPEN]
    for _, much in sorted(changes):  # at the same position it is given first
        first -= much
        if first < 0:
            return False
    return True
