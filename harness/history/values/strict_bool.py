"""Booleans from history files that do not compare equal to 1 and 0.

In Python True == 1, even in tuples and dict keys, which could hide an incorrect read. Parsers
therefore replace each bool with a `Truth`, which equals only itself and that bool. Comparing types
in every model would be easy to forget, and a string would collide with the reply "true".
"""

import enum
from typing import Any


class Truth(enum.Enum):
    """A bool from a history file that, unlike Python's bool, does not equal 1 or 0."""

    NO = False
    YES = True

    def __eq__(self, other: object) -> bool:
        return other is self or other is self.value

    def __hash__(self) -> int:
        return hash(self.value)

    def __bool__(self) -> bool:
        return bool(self.value)

    def __repr__(self) -> str:
        return "true" if self.value else "false"

    __str__ = __repr__


_TRUTH_BY_BOOL = (Truth.NO, Truth.YES)


def with_strict_bools(value: Any) -> Any:
    """Return JSON data with a `Truth` for each bool."""
    kind = type(value)
    if kind is bool:
        return _TRUTH_BY_BOOL[value]
    if kind is list:
        return [with_strict_bools(v) for v in value]
    if kind is dict:
        return {with_strict_bools(k): with_strict_bools(v) for k, v in value.items()}
    return value
