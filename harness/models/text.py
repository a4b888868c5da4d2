"""A string with put, append and get, as in the key-value store of MIT 6.824."""

from typing import Any

from harness.models.base import ANY, INCONSISTENT, KEEP, unknown_operation
from harness.models.signatures import OBSERVES, STORES, Signatures


class Text:
    """A string that can be replaced, appended to and read. Operations: `put s`, `append s` and
    `get`, where None is the empty string. The string starts empty, or as `initial`. A number is
    treated as its digits, because CSV does not distinguish numbers from strings."""

    signatures: Signatures = {"put": STORES, "append": STORES, "get": OBSERVES}
    recurs = True

    def __init__(self, initial: str = "") -> None:
        self._initial = _as_text(initial)

    def init(self) -> str:
        return self._initial

    def step(self, state: str, f: str, value: Any, known: bool) -> Any:
        if f == "put":
            return _as_text(value)
        if f == "append":
            return state + _as_text(value)
        if f == "get":
            return state if not known or _as_text(value) == state else INCONSISTENT
        raise unknown_operation("text", f, "get, put and append")

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Return the (required, resulting) states of a `get` or `put`; None for an `append`."""
        if f == "get":
            return (_as_text(value) if known else ANY), KEEP
        return (ANY, _as_text(value)) if f == "put" else None

    def appended(self, f: str, value: Any) -> Any:
        """Return the string that an operation appends, which is empty except for an `append`."""
        return _as_text(value) if f == "append" else ""

    def reaches(self, state: str, later: str) -> bool:
        """Return whether appends can turn `state` into `later`."""
        return later.startswith(state)


def _as_text(value: Any) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, tuple):
        raise ValueError("model text supports strings and numbers, not lists or maps")
    return "" if value is None else str(value)
