"""Parses `select` micro-operations: predicate reads over ranges of keys and values."""

from collections.abc import Hashable
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, NamedTuple

from harness.history.columns import freeze

Step = tuple[str, Any, Any]
Number = int | float | Decimal


class InclusiveRange(NamedTuple):
    """An inclusive range of numbers. A bound of None is unlimited."""

    low: Number | None = None
    high: Number | None = None

    def __str__(self) -> str:
        return " to ".join("…" if bound is None else str(bound) for bound in self)

    def has(self, value: Any) -> bool:
        """Return whether a value is in the range. The unbounded range contains all but None."""
        if value is None or self == ALL:
            return value is not None
        if not is_number(value):
            return False
        return (self.low is None or self.low <= value) and (self.high is None or value <= self.high)


ALL: Final = InclusiveRange()


class Predicate(NamedTuple):
    """The key range and the value range of a `select` micro-operation.

    Attributes:
        group: The prefix of the select's keys, if the history has independent groups of keys.
    """

    keys: InclusiveRange
    values: InclusiveRange
    group: str = ""

    def has_key(self, key: Hashable) -> bool:
        """Return whether a key has the select's prefix (`group`) and lies in its key range."""
        if self.group:
            if not isinstance(key, str) or not key.startswith(self.group):
                return False
            key = _parse_number(key.removeprefix(self.group))
        return self.keys.has(key)

    def recorded(self) -> dict[str, Any]:
        """Return the two ranges in the format of a history file."""
        return {"keys": tuple(self.keys), "values": tuple(self.values)}

    def __str__(self) -> str:
        ranges = ("keys", self.keys), ("values", self.values)
        return (
            " with ".join(f"{name} {bounds}" for name, bounds in ranges if bounds != ALL) or "all"
        )


def parse_select(query: Any, rows: Any, group: str, *, known: bool) -> Step:
    """Parse a `select` micro-operation. Raises ValueError if it is malformed.

    Args:
        query: The ranges of keys and values, as recorded.
        rows: The recorded result.
        group: The prefix of the select's keys.
        known: Whether the result is known.
    """
    ranges = query if isinstance(query, dict) else {"": query}
    for name, bounds in ranges.items():
        if name not in ("keys", "values") or not _is_range(bounds):
            raise ValueError(
                f"{bounds!r} is not a valid range of keys or values; expected [first, last]"
            )
    where = Predicate(
        InclusiveRange(*(ranges.get("keys") or ())), InclusiveRange(*(ranges.get("values") or ()))
    )
    if not known:
        return "select", where._replace(group=group), ()
    if not _is_list(rows) or not all(_is_list(row) and len(row) == 2 for row in rows):
        raise ValueError(f"{rows!r} is not a valid select result; expected [[key, value], …]")
    found = [(freeze(key), freeze(value)) for key, value in rows]
    for key, value in found:
        if not where.has_key(key) or not where.values.has(value):
            raise ValueError(
                f"a select step returned the row {[key, value]}, which is outside its range {where}"
            )
    if len(dict(found)) < len(found):
        raise ValueError(f"a select step returned the same key twice: {rows!r}")
    named = tuple((in_group(group, key), value) for key, value in found)
    return "select", where._replace(group=group), named


def is_number(value: Any) -> bool:
    """Return whether a value can be compared with a range: a number, but not a boolean or NaN."""
    return isinstance(value, Number) and not isinstance(value, bool) and value == value


def in_group(group: str, key: Hashable) -> Hashable:
    """Prefix a key with the name of its group, an independent set of keys.

    `group` is empty if the history has no groups.
    """
    return f"{group}{canonical_name(key)}" if group else key


def canonical_name(value: Any) -> str:
    """Return the canonical name of a key, or of a group of keys.

    The numbers 1 and 1.0 get the same name, and the string "1" gets a different name.
    """
    if isinstance(value, str) and not isinstance(_parse_number(value), str):
        return f'"{value}"'
    return str(int(value) if isinstance(value, float) and value.is_integer() else value)


def _parse_number(text: str) -> Number | str:
    """Parse a string as a number, or return it unchanged."""
    for kind in (int, float):
        with suppress(ValueError):
            return kind(text)
    return text


def _is_list(value: object) -> bool:
    return isinstance(value, list | tuple)


def _is_range(bounds: Any) -> bool:
    return bounds is None or (
        _is_list(bounds) and len(bounds) == 2 and all(b is None or is_number(b) for b in bounds)
    )
