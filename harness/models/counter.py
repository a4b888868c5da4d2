"""The counter model: an addition returns the new total."""

from typing import Any

from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    require_list,
    require_number,
    unknown_operation,
)
from harness.models.signatures import NUMBER, OBSERVES, Signature, Signatures


class Counter:
    """A counter that supports additions and reads. `add` is invoked with d, and completes with (d,
    new value), or with d alone if the new value is unknown. `read` returns the value. The initial
    value is 0, or `initial`."""

    signatures: Signatures = {"add": Signature(1, NUMBER, "write"), "read": OBSERVES}
    recurs = True
    cumulative = True

    def __init__(self, initial: int = 0) -> None:
        self._initial = initial

    def init(self) -> int:
        return self._initial

    def step(self, state: int, f: str, value: Any, known: bool) -> Any:
        if f == "add":
            delta, after = value if isinstance(value, tuple) else (value, None)
            if after is not None and after != state + delta:
                return INCONSISTENT
            return state + delta
        if f == "read":
            return state if not known or value == state else INCONSISTENT
        raise unknown_operation("counter", f, "add and read")

    def validate(self, f: str, value: Any, known: bool) -> None:
        """Raise ValueError for a value of the wrong type."""
        if f == "add":
            amount, after = value, None
            if isinstance(value, tuple):
                require_list(value, "an amount, or [amount, sum]", 2)
                amount, after = value
            require_number(amount, "amount")
            if after is not None:
                require_number(after, "sum")
        elif f == "read" and known and value is not None:
            require_number(value, "value")

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        if f == "read":
            return (value if known else ANY), KEEP
        if not known:
            return None
        delta, after = value if isinstance(value, tuple) else (value, None)
        return (after - delta, after) if after is not None else None
