"""What a check may use, and what comes out of it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.checkers.budget import Meter
from harness.history.columns import OPEN, Columns


class Budget(Struct, frozen=True):
    """Limits of one check. `bytes`: for the configurations and states that it keeps. Both keep a
    verdict reproducible. `meter`: measures what the process uses, which is not reproducible."""

    configurations: int = 5_000_000
    bytes: int = 1 << 30
    meter: Meter | None = None


def budget_of(operations: int) -> Budget:
    """Return the default budget for a history of that many operations."""
    return Budget(configurations=max(5_000_000, 32 * operations))


class Outcome(Struct):
    """The outcome of one partition. `how`: the algorithm that decided it; where `valid` is None
    (undecided), the reason, such as the limit that was reached.

    `order`: indices of a linearization, if asked for. `core`: indices of entries that suffice for
    the violation, where the algorithm names them. `stuck`: index of the entry whose return could
    not be linearized, or -1. `about`: values of which every trace suffices for the violation.
    `counted`: a number of values is wrong, and `core` has just those that count: it is not shrunk.
    """

    valid: bool | None
    how: str
    configurations: int = 0
    bytes: int = 0
    order: list[int] = []
    core: list[int] = []
    stuck: int = -1
    about: tuple[Hashable, ...] = ()
    counted: bool = False

    @property
    def names_operations(self) -> bool:
        return bool(self.order or self.core) or self.stuck >= 0


def with_indices_mapped(outcome: Outcome, to: Callable[[int], int]) -> Outcome:
    """Return the outcome with the indices of its operations mapped by `to`."""
    return replace(
        outcome,
        order=[to(i) for i in outcome.order],
        core=[to(i) for i in outcome.core],
        stuck=to(outcome.stuck) if outcome.stuck >= 0 else -1,
    )


def hardness(columns: Columns, rows: Sequence[int], outcome: Outcome) -> dict[str, Any]:
    """Return the size of a key's problem: the number of `operations`, of completed ones that were
    concurrent `at_once` at most, of those of `unknown` outcome, of completed ones that a partial
    linearization `explained`, and what was spent."""
    returned = sorted(columns.ret[row] for row in rows if columns.ret[row] != OPEN)
    called = sorted(columns.call[row] for row in rows if columns.ret[row] != OPEN)
    most = ended = 0
    for begun, call in enumerate(called, 1):
        while returned[ended] < call:
            ended += 1
        most = max(most, begun - ended)
    stuck = columns.ret[rows[outcome.stuck]] if outcome.stuck >= 0 else 0
    return {
        "operations": len(rows),
        "at_once": most,
        "unknown": len(rows) - len(returned),
        "explained": sum(ret < stuck for ret in returned),
        "configurations": outcome.configurations,
        "bytes": outcome.bytes,
        "spent": outcome.how,
    }


def hardness_words(hard: dict[str, Any]) -> str:
    """Return `hardness` in words: `200 operations, 14 concurrent, 9 of unknown outcome; …`."""
    unknown = f", {hard['unknown']} with unknown outcome" if hard["unknown"] else ""
    return (
        f"{hard['operations']} operations, up to {hard['at_once']} concurrent{unknown}; a "
        f"linearization was found for the first {hard['explained']} completed operations"
    )
