"""A generator of unique identifiers."""

from collections.abc import Hashable
from typing import Any

from harness.models.base import ANY, INCONSISTENT, KEEP, REMOVED, Model, unknown_operation
from harness.models.signatures import RETURNS, Signatures


class UniqueIds:
    """A generator of unique identifiers. `generate` must return an identifier that was never
    returned before."""

    signatures: Signatures = {"generate": RETURNS}
    recurs = False

    def __init__(self) -> None:
        self.part_model: Model = _SingleIdModel()

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        if f != "generate":
            raise unknown_operation("unique-ids", f, "generate")
        if not known:
            return state  # an identifier that no client received cannot be a duplicate
        return INCONSISTENT if value in state else state | {value}

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        """Declare that a `generate` of unknown outcome is always legal and changes nothing."""
        return None if known else (ANY, KEEP)

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        """Partition the history by the returned identifier; see `Partitionable`."""
        return (value, None) if known else None

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        """Return the identifier that an operation returned as a set, which is empty if unknown."""
        return frozenset({value}) if known else frozenset()

    def forget(self, f: str, value: Any, known: bool) -> Any:
        """Return the value unchanged, because `generate` has no separate result to remove."""
        return value

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        """Return REMOVED if the operation returned a `dropped` identifier, else its value."""
        return REMOVED if known and value in dropped else value


class _SingleIdModel:
    """The model of one identifier. The state is whether it has already been returned."""

    recurs = False

    def init(self) -> bool:
        return False

    def step(self, state: bool, f: str, value: Any, known: bool) -> Any:
        return INCONSISTENT if state else True

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any]:
        """Return the (required, resulting) states: not yet returned, then returned."""
        return False, True
