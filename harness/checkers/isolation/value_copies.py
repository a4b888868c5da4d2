"""Distinguishes several writes of the same value to one key.

The analysis in Python needs unique values, so `SeparatedReads` wraps each repeat in a `Copy`.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Copy:
    """One of several writes of `value` to a key. It is printed as the value."""

    value: Hashable
    number: int

    def __str__(self) -> str:
        return str(self.value)

    def __repr__(self) -> str:
        return repr(self.value)


def original(value: Any) -> Any:
    """Unwrap a `Copy`, or each `Copy` in a list, to the value that the history recorded."""
    if isinstance(value, tuple):
        return tuple(each.value if isinstance(each, Copy) else each for each in value)
    return value.value if isinstance(value, Copy) else value
