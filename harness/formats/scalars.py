"""Parses the numbers and timestamps of history files.

Distinct numbers stay distinct. 1 and 1.0 are the same number, because many JSON writers print every
number as a float. A number that a float cannot hold, such as 1e400, or one with the suffix M and
more digits than a float has, becomes a `Decimal`: as floats, 1e400 and 1e500 would both be
infinite.

A timestamp is a number, or a date with a time of day, as databases and logs print it.
"""

from __future__ import annotations

import contextlib
import functools
import math
import re
from datetime import UTC, datetime
from decimal import Decimal, InvalidOperation
from typing import Any, Final

# Python's default limit on the digits of an integer, which exists because parsing takes quadratic
# time.
DIGITS_MAX: Final = 4300


def parse_integer(text: str) -> int:
    """Parse an integer. Raises ValueError."""
    if len(text) > DIGITS_MAX:
        raise ValueError(_too_long_message(text))
    return int(text)


def parse_decimal(text: str, *, exact: bool = False) -> float | Decimal:
    """Parse a decimal number. With `exact`, no digits are lost to rounding. Raises ValueError."""
    if len(text) > DIGITS_MAX:
        raise ValueError(_too_long_message(text))
    number = float(text)
    if not exact and not math.isinf(number):
        return number
    try:
        whole = Decimal(text)
    except InvalidOperation:
        raise ValueError(f"{abbreviate_number(text)} is not a number") from None
    return number if not math.isinf(number) and Decimal(repr(number)) == whole else whole


def abbreviate_number(text: str) -> str:
    """Shorten the text of a long number for an error message."""
    return text if len(text) <= 40 else f"{text[:20]}…"


def _too_long_message(text: str) -> str:
    return (
        f"the number {abbreviate_number(text)} has {len(text)} digits, but the limit "
        f"is {DIGITS_MAX}"
    )


_UTC_SUFFIX = re.compile(r"\s*(UTC|GMT)\Z")
_FRACTION = re.compile(r"(:\d\d)[.,](\d+)")
# Go prints a zone's name after its offset, and then a reading of the monotonic clock.
_GO_SUFFIX = re.compile(r"(?<=[+-]\d{4}) [A-Z]+( m=\S+)?\Z")
_DAY_FORMATS = ("%Y/%m/%d", "%Y.%m.%d", "%Y-%m-%d", "%d.%m.%Y", "%d %b %Y", "%d %B %Y", "%d-%b-%Y",
         "%d/%b/%Y", "%b %d %Y", "%B %d %Y", "%a %d %b %Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y",
         "%m-%d-%Y")  # fmt: skip
_DATE_AND_CLOCK = re.compile(r"(.+?)[ T:_-]+(\d\d?:\d\d(?::\d\d)?) ?([AaPp][Mm])? ?(Z|[+-][\d:]+)?")


def parse_timestamp(value: Any) -> float | None:
    """Parse a timestamp, or return None if it is invalid.

    Numbers are returned unchanged, and dates are converted to nanoseconds.
    """
    kind = type(value)
    if kind is int:
        return int(value)
    if kind is float and math.isfinite(value):
        return int(value) if value.is_integer() else float(value)
    if kind is not str:
        return None
    text = value.strip()
    try:
        return int(text) if text.lstrip("-").isdigit() else parse_timestamp(float(text))
    except ValueError:
        return _parse_date_ns(text)


def _parse_date_ns(text: str) -> int | None:
    """Convert a date such as 2024-05-17 09:30:00.123456789+02:00 to nanoseconds since 1970.

    The default time zone is UTC.
    """
    # The fraction is parsed separately, because `datetime` keeps only microseconds.
    fraction = _FRACTION.search(text)
    whole = _UTC_SUFFIX.sub("+00:00", _GO_SUFFIX.sub("", _FRACTION.sub(r"\1", text, count=1)))
    try:
        date = datetime.fromisoformat(whole)
    except ValueError:
        try:
            date = datetime.fromisoformat(_to_iso_format(whole))
        except ValueError:
            return None
    if date.tzinfo is None:
        date = date.replace(tzinfo=UTC)
    digits = fraction.group(2)[:9].ljust(9, "0") if fraction else "0"
    return int(date.timestamp()) * 10**9 + int(digits)


def _to_iso_format(text: str) -> str:
    """Return a date and time such as 17 May 2024 9:30:00 PM in ISO 8601. Raises ValueError."""
    match = _DATE_AND_CLOCK.fullmatch(" ".join(text.replace(",", " ").split()))
    if match is None:
        raise ValueError(text)
    day, clock, half, zone = match.groups()
    hour, _, rest = clock.partition(":")
    if half is not None and not 1 <= int(hour) <= 12:
        raise ValueError(text)
    hours = int(hour) if half is None else int(hour) % 12 + 12 * (half.upper() == "PM")
    return f"{_parse_day(day)}T{hours:02}:{rest}{zone or ''}"


@functools.lru_cache(maxsize=64)  # a history spans few days, and strptime is slow
def _parse_day(text: str) -> str:
    """Convert a calendar date to ISO 8601. Raises ValueError if it is invalid or ambiguous.

    For example, 17/05/2024 is unambiguous, but 02/05/2024 could be in February or May.
    """
    days = set()
    for pattern in _DAY_FORMATS:
        with contextlib.suppress(ValueError):
            days.add(datetime.strptime(text, pattern).date().isoformat())
    (day,) = days
    return day
