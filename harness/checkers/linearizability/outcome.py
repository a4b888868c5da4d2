"""The resource budget of a linearizability check, and its outcome for one key."""

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from harness.checkers.budget import Meter
from harness.history.columns import OPEN, Columns


class Budget(Struct, frozen=True):
    """The resource limits of one linearizability check.

    `configurations`, `bytes` and `steps` are deterministic, so verdicts that depend on them are
    reproducible.

    Attributes:
        configurations: The maximum number of configurations (search states) that the search visits.
        bytes: The maximum memory for stored configurations and model states.
        meter: Limits the actual time and memory of the process, which are not reproducible.
        steps: The maximum number of calls of a slow model's `step`, or None for no limit. One
            configuration may need a call for each operation of unknown outcome.
    """

    configurations: int = 5_000_000
    bytes: int = 1 << 30
    meter: Meter | None = None
    steps: int | None = None


def default_budget(operations: int, steps: int | None = None) -> Budget:
    """Return the default budget for a history with the given number of operations."""
    return Budget(configurations=max(5_000_000, 32 * operations), steps=steps)


class KeyOutcome(Struct):
    """The result of checking one key for linearizability.

    Attributes:
        valid: Whether the key is linearizable, or None if that is undecided.
        how: The algorithm that decided, or the reason for no decision, such as an exhausted limit.
        configurations: The number of configurations (search states) visited.
        bytes: The memory used.
        order: The indices of the entries in a linearization, if one was requested.
        core: The indices of entries that suffice for the violation, if the algorithm finds them.
        stuck: The index of the entry whose completion could not be linearized, or -1.
        about: Values such that the history restricted to these values is still a violation.
        counted: Whether the violation is an incorrect size, and `core` holds exactly the operations
            that the size must count. Such a counterexample is not shrunk.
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
    def has_operation_indices(self) -> bool:
        return bool(self.order or self.core) or self.stuck >= 0


def with_indices_mapped(outcome: KeyOutcome, to: Callable[[int], int]) -> KeyOutcome:
    """Return the outcome with the indices of its operations mapped by `to`."""
    return replace(
        outcome,
        order=[to(i) for i in outcome.order],
        core=[to(i) for i in outcome.core],
        stuck=to(outcome.stuck) if outcome.stuck >= 0 else -1,
    )


def hardness(columns: Columns, rows: Sequence[int], outcome: KeyOutcome) -> dict[str, Any]:
    """Return statistics that explain why the search could not decide a key.

    The less obvious entries of the result are:

    - `at_once`: the peak concurrency of completed operations.
    - `unknown`: the number of operations of unknown outcome.
    - `explained`: the number of completed operations that a partial linearization covers.
    - `spent`: the name of the exhausted limit.
    """
    returned = sorted(columns.ret[row] for row in rows if columns.ret[row] != OPEN)
    called = sorted(columns.call[row] for row in rows if columns.ret[row] != OPEN)
    peak = ended = 0
    for begun, call in enumerate(called, 1):
        while returned[ended] < call:
            ended += 1
        peak = max(peak, begun - ended)
    stuck = columns.ret[rows[outcome.stuck]] if outcome.stuck >= 0 else 0
    return {
        "operations": len(rows),
        "at_once": peak,
        "unknown": len(rows) - len(returned),
        "explained": sum(ret < stuck for ret in returned),
        "configurations": outcome.configurations,
        "bytes": outcome.bytes,
        "spent": outcome.how,
    }


def hardness_text(hard: dict[str, Any]) -> str:
    """Format the statistics that `hardness` returns as part of a sentence."""
    unknown = f", {hard['unknown']} with unknown outcome" if hard["unknown"] else ""
    return (
        f"{hard['operations']} operations, up to {hard['at_once']} concurrent{unknown}; a "
        f"linearization was found for the first {hard['explained']} completed operations"
    )
