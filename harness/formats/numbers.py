"""Numbers of files, so that different ones stay different.

1 and 1.0 are the same number: many writers of JSON print each number as a float. A number that a
float can't hold, such as 1e400, or that was printed with M and has more digits than a float, is
kept as a `Decimal`: as floats, 1e400 and 1e500 would both be infinite.
"""

from __future__ import annotations

import math
from decimal import Decimal, InvalidOperation
from typing import Final

DIGITS_MAX: Final = 4300  # of a number: Python's own limit, as longer ones take quadratic time


def integer(text: str) -> int:
    """Return the integer that a text is. Raises ValueError."""
    if len(text) > DIGITS_MAX:
        raise ValueError(_too_long(text))
    return int(text)


def decimal(text: str, *, exact: bool = False) -> float | Decimal:
    """Return the number that a text is. `exact`: all its digits count. Raises ValueError."""
    if len(text) > DIGITS_MAX:
        raise ValueError(_too_long(text))
    number = float(text)
    if not exact and not math.isinf(number):
        return number
    try:
        whole = Decimal(text)
    except InvalidOperation:
        raise ValueError(f"{brief(text)} is not a number") from None
    return number if not math.isinf(number) and Decimal(repr(number)) == whole else whole


def brief(text: str) -> str:
    """Return the text of a number as errors show it."""
    return text if len(text) <= 40 else f"{text[:20]}…"


def _too_long(text: str) -> str:
    return f"the number {brief(text)} has {len(text)} digits, but the limit is {DIGITS_MAX}"
