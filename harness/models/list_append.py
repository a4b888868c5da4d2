"""An append-only list."""

from collections.abc import Hashable
from typing import Any

from harness.models.base import ANY, INCONSISTENT, KEEP, REMOVED, unknown_operation
from harness.models.signatures import OBSERVES, Signature, Signatures


class ListAppend:
    """An append-only list. `append` is invoked with v, and completes with (v, new length), or with
    (v, None) or v alone if the length is unknown. `read` returns the whole list. The list starts
    empty, or as `initial`."""

    signatures: Signatures = {"append": Signature(1, (int,), "write"), "read": OBSERVES}
    recurs = False

    def __init__(self, initial: tuple[Any, ...] = ()) -> None:
        self._initial = initial

    def init(self) -> tuple[Any, ...]:
        return self._initial

    def step(self, state: tuple[Any, ...], f: str, value: Any, known: bool) -> Any:
        if f == "append":
            element, length = _parse_append(value, known)
            if length is not None and length != len(state) + 1:
                return INCONSISTENT
            return (*state, element)
        if f == "read":
            return state if not known or tuple(value or ()) == state else INCONSISTENT
        raise unknown_operation("list", f, "append and read")

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        if f != "read":
            return None
        return (tuple(value or ()) if known else ANY), KEEP

    def reaches(self, state: tuple[Any, ...], later: tuple[Any, ...]) -> bool:
        return later[: len(state)] == state

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        if f == "append":
            return frozenset({_parse_append(value, known)[0]})
        return frozenset(value or ()) if known else frozenset()

    def forget(self, f: str, value: Any, known: bool) -> Any:
        return (_parse_append(value, known)[0], None) if f == "append" and known else value

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Remove the dropped values. Also remove the reported lengths, which counted those
        values."""
        if f == "append":
            element = _parse_append(value, known)[0]
            if element in dropped:
                return REMOVED
            return (element, None) if known else element
        return tuple(v for v in value or () if v not in dropped) if known else value


def _parse_append(value: Any, known: bool) -> tuple[Any, int | None]:
    """Return (element, list length after the append or None) from an append's value."""
    paired = (
        known and isinstance(value, tuple) and len(value) == 2 and isinstance(value[1], int | None)
    )
    return value if paired else (value, None)
