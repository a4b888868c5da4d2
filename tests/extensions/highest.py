"""A model of a register that keeps the highest value written."""

from typing import Any

from harness.models.base import INCONSISTENT


class Highest:
    """`write` of a number, and `read` of the highest one. Initially 0."""

    recurs = False  # an earlier state never returns, which shortens the search

    def init(self) -> int:
        return 0

    def step(self, state: int, f: str, value: Any, known: bool) -> Any:
        if f == "write":
            return max(state, value)
        if f == "read":
            return state if not known or value == state else INCONSISTENT
        raise ValueError(f"model Highest supports read and write, not {f!r}")
