"""Reads by ranges of keys and values."""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, NamedTuple

from harness.history.columns import freeze

Step = tuple[str, Any, Any]
Number = int | float | Decimal


class Between(NamedTuple):
    """Numbers between two bounds, which belong to them; None: open."""

    low: Number | None = None
    high: Number | None = None

    def __str__(self) -> str:
        return " to ".join("…" if bound is None else str(bound) for bound in self)

    def has(self, value: Any) -> bool:
        """Return whether a value is inside. Without bounds, every value is."""
        if value is None or self == ALL:
            return value is not None
        if not is_number(value):
            return False
        return (self.low is None or self.low <= value) and (self.high is None or value <= self.high)


ALL: Final = Between()


class Asked(NamedTuple):
    """What a select asked for. `group`: what stands before its keys."""

    keys: Between
    values: Between
    group: str = ""

    def has_key(self, key: Hashable) -> bool:
        """Return whether it asked for a key."""
        if self.group:
            if not isinstance(key, str) or not key.startswith(self.group):
                return False
            key = _read(key.removeprefix(self.group))
        return self.keys.has(key)

    def recorded(self) -> dict[str, Any]:
        """Return the ranges as they are recorded."""
        return {"keys": tuple(self.keys), "values": tuple(self.values)}

    def __str__(self) -> str:
        ranges = ("keys", self.keys), ("values", self.values)
        return " with ".join(f"{name} {its}" for name, its in ranges if its != ALL) or "all"


def selected(asked: Any, rows: Any, group: str, *, known: bool) -> Step:
    """Return a select. `group`: what stands before its keys. `known`: whether it has rows. Raises
    ValueError where it is none."""
    ranges = asked if isinstance(asked, dict) else {"": asked}
    for name, its in ranges.items():
        if name not in ("keys", "values") or not _is_range(its):
            raise ValueError(
                f"{its!r} is not a valid range of keys or values; expected [first, last]"
            )
    where = Asked(Between(*(ranges.get("keys") or ())), Between(*(ranges.get("values") or ())))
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
    """Return whether a value has a place among the numbers."""
    return isinstance(value, Number) and not isinstance(value, bool) and value == value


def in_group(group: str, key: Hashable) -> Hashable:
    """Return the name of a key in a group. `group`: what stands before it, empty where there are no
    groups."""
    return f"{group}{spelled(key)}" if group else key


def spelled(value: Any) -> str:
    """Return the name of a key or a group: 1 and 1.0 have the same, the text "1" has another."""
    if isinstance(value, str) and not isinstance(_read(value), str):
        return f'"{value}"'
    return str(int(value) if isinstance(value, float) and value.is_integer() else value)


def _read(text: str) -> Number | str:
    """Return the number that a text is, or the text."""
    for kind in (int, float):
        with suppress(ValueError):
            return kind(text)
    return text


def _is_list(its: object) -> bool:
    return isinstance(its, list | tuple)


def _is_range(its: Any) -> bool:
    return its is None or (
        _is_list(its) and len(its) == 2 and all(b is None or is_number(b) for b in its)
    )
