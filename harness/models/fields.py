"""Models of hashes and sorted sets, which both map fields to values."""

from collections.abc import Hashable, Mapping
from typing import Any

from harness.models.base import (
    ANY,
    INCONSISTENT,
    KEEP,
    REMOVED,
    Model,
    require_list,
    require_number,
    unknown_operation,
)
from harness.models.signatures import FLAG, LOOKS_UP, OBSERVES, RETURNS, Signature, Signatures


class _FieldMapModel:
    """The base of `Hash` and `SortedSet`. A state is the set of (field, value) pairs.

    Attributes:
        names: The names of the operations that set, get and delete a field.
        model: The model's name, for error messages.
    """

    recurs = True
    names: tuple[str, str, str]
    model: str

    def __init__(self) -> None:
        self.part_model: Model = _SingleFieldModel(self.names)

    def init(self) -> frozenset[Any]:
        return frozenset()

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        if f == "read":
            return state if not known or _field_value_pairs(value) == state else INCONSISTENT
        part = self.part(f, value, known)
        if part is None:
            raise unknown_operation(self.model, f, f"{', '.join(self.names)} and read")
        field, field_value = part
        before = dict(state).get(field)
        after = self.part_model.step(before, f, field_value, known)
        if after is INCONSISTENT or after == before:
            return after if after is INCONSISTENT else state
        others = frozenset(pair for pair in state if pair[0] != field)
        return others if after is None else others | {(field, after)}

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        if f == "read" or (f == self.names[1] and not known):
            return (_field_value_pairs(value) if known else ANY), KEEP
        return None

    def validate(self, f: str, value: Any, known: bool) -> None:
        """Raise ValueError for a value of the wrong type."""
        if f == "read":
            if known and value is not None:
                require_list(value, "a list of pairs")
                for pair in value:
                    require_list(pair, "a list of pairs", 2)
        elif f == self.names[0]:
            require_list(
                value,
                "a pair, optionally followed by a boolean that indicates whether the entry is new",
                2,
                3,
            )
        elif isinstance(value, tuple) or (f == "pop-min" and known and value is not None):
            require_list(value, "a pair", 2)

    def reads(self, f: str, value: Any) -> bool:
        return f in ("read", self.names[1])

    def part(self, f: str, value: Any, known: bool) -> tuple[Hashable, Any] | None:
        put, get, delete = self.names
        if f == put:
            return value[0], value[1:]
        if f == get:
            return value if isinstance(value, tuple) else (value, None)
        if f == delete:
            return value if isinstance(value, tuple) else (value, None)
        return None

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        if f == "read":
            return (
                frozenset(field for field, _ in _field_value_pairs(value)) if known else frozenset()
            )
        part = self.part(f, value, known)
        return frozenset({part[0]}) if part is not None else frozenset()

    def forget(self, f: str, value: Any, known: bool) -> Any:
        put, _, delete = self.names
        if f == put:
            return value[:2]
        if f != delete or not isinstance(value, tuple):
            return value
        # A field that is itself a list stays wrapped, or it would be read as [field, whether it
        # existed].
        return (value[0], None) if isinstance(value[0], tuple) else value[0]

    def without(self, f: str, value: Any, known: bool, dropped: frozenset[Hashable]) -> Any:
        if f == "read":
            return (
                tuple(p for p in _field_value_pairs(value) if p[0] not in dropped)
                if known
                else value
            )
        return REMOVED if not dropped.isdisjoint(self.mentions(f, value, known)) else value


class Hash(_FieldMapModel):
    """A hash that maps fields to values, like a Redis hash. `set` [field, value] completes with the
    same value, or with [field, value, whether the field is new]. `get` completes with [field, value
    seen or null]. `delete` field completes with the field, or with [field, whether it existed].
    `read` returns all [field, value] pairs. The hash starts empty."""

    signatures: Signatures = {
        "set": Signature(2, FLAG, "write"),
        "get": LOOKS_UP,
        "delete": Signature(1, FLAG),
        "read": OBSERVES,
    }
    names = ("set", "get", "delete")
    model = "hash"


class SortedSet(_FieldMapModel):
    """A set of members ordered by score, like a Redis sorted set. `add` [member, score] completes
    with the same value, or with [member, score, whether the member is new]. `score` completes with
    [member, score seen or null]. `remove` member completes with the member, or with [member,
    whether it existed]. `pop-min` returns the lowest [member, score], by score and then by member,
    or null. `read` returns all [member, score] pairs. The set starts empty."""

    signatures: Signatures = {
        "add": Signature(2, FLAG, "write"),
        "score": LOOKS_UP,
        "remove": Signature(1, FLAG),
        "pop-min": RETURNS,
        "read": OBSERVES,
    }
    names = ("add", "score", "remove")
    model = "sorted-set"
    removals = frozenset({"pop-min"})

    def step(self, state: frozenset[Any], f: str, value: Any, known: bool) -> Any:
        if f != "pop-min":
            return super().step(state, f, value, known)
        least = min(state, key=lambda pair: (pair[1], pair[0]), default=None)
        if known and least != value:
            return INCONSISTENT
        return state - {least}

    def validate(self, f: str, value: Any, known: bool) -> None:
        super().validate(f, value, known)
        if f == "add":
            require_number(value[1], "score")

    def sort_key(self, f: str, value: Any) -> Any:
        """Return the sort key of the element that an operation adds; None if it adds nothing."""
        return (value[1], value[0]) if f == "add" else None

    def mentions(self, f: str, value: Any, known: bool) -> frozenset[Hashable]:
        if f == "pop-min":
            return frozenset({value[0]}) if known and value is not None else frozenset()
        return super().mentions(f, value, known)


class _SingleFieldModel:
    """The model of one field of a hash or sorted set. The state is the field's value, or None.

    The value of an operation omits the field's name; see `_FieldMapModel.part`.
    """

    recurs = True

    def __init__(self, names: tuple[str, str, str]) -> None:
        self._put, self._get, self._delete = names

    def init(self) -> None:
        return None

    def step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        if f == self._get:
            return state if not known or value == state else INCONSISTENT
        installs, result = (value[0], value[1:]) if f == self._put else (None, (value,))
        # A put reports whether the field is new, and a delete reports whether the field existed.
        expected_result = state is None if f == self._put else state is not None
        if known and result and result[0] is not None and result[0] != expected_result:
            return INCONSISTENT
        return installs

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        if f == self._get:
            return (value if known else ANY), KEEP
        result = value[1] if f == self._put and len(value) > 1 else None
        if f == self._delete:
            result = value
        if not known or result is None:
            return ANY, value[0] if f == self._put else None
        if f == self._put:
            return (None, value[0]) if result else None
        return None if result else (None, KEEP)


def _field_value_pairs(value: Any) -> frozenset[Any]:
    if isinstance(value, Mapping):
        return frozenset(value.items())
    return frozenset(value or ())
