"""A counting semaphore, which is decided without a search.

A release is always legal, and an acquire only needs enough permits. So it suffices to test one
order, with each release as early as possible and each acquire as late as possible.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from harness.history.columns import OPEN
from harness.models.base import INCONSISTENT, Operation, unknown_operation
from harness.models.signatures import Signature, Signatures


class Semaphore:
    """A counting semaphore. `acquire n` and `release n` take and return n permits, or one permit if
    the value is None. The semaphore starts with 1 permit, or `initial`, and releases may raise the
    count above that."""

    signatures: Signatures = {
        "acquire": Signature(1, kind="update"),
        "release": Signature(1, kind="update"),
    }
    recurs = True

    def __init__(self, initial: int = 1) -> None:
        self._initial = initial

    def init(self) -> int:
        return self._initial

    def step(self, state: int, f: str, value: Any, known: bool) -> Any:
        if f not in ("acquire", "release"):
            raise unknown_operation("semaphore", f, "acquire and release")
        permits = _parse_permit_count(value)
        if f == "release":
            return state + permits
        return state - permits if state >= permits else INCONSISTENT

    def decided(self, operations: Sequence[Operation]) -> bool | None:
        """Return whether the operations are linearizable, without a search."""
        return never_negative(
            self._initial,
            ((op.call, _parse_permit_count(op.value)) for op in operations if op.f == "release"),
            ((op.ret, _parse_permit_count(op.value)) for op in operations if op.f == "acquire"),
        )


def _parse_permit_count(value: Any) -> int:
    if value is None:
        return 1
    if type(value) is not int or value < 0:
        raise ValueError(
            f"{value!r} is not a valid number of permits; expected a non-negative integer"
        )
    return value


def never_negative(
    balance: int, deposits: Iterable[tuple[int, int]], withdrawals: Iterable[tuple[int, int]]
) -> bool:
    """Return whether a balance that starts at `balance` never becomes negative.

    `deposits` and `withdrawals` are (position in the history, amount). A withdrawal at OPEN is
    assumed not to have happened.
    """
    changes = [(at, -amount) for at, amount in deposits]
    changes += [(at, amount) for at, amount in withdrawals if at != OPEN]
    for _, amount in sorted(changes):  # at the same position, deposits sort first
        balance -= amount
        if balance < 0:
            return False
    return True
