"""Parses the numbers and timestamps of history files.

Distinct numbers stay distinct. 1 and 1.0 are the same number, because many JSON writers print every
number as a float. A number that a float cannot hold, such as 1e400, or one with the suffix M and
more digits than a float has, becomes a `Decimal`: as floats, 1e400 and 1e500 would both be
infinite.

A timestamp is a number, or a date with a time of day, as databases and logs print it. Timestamps
are exact: a float has only 16 digits, and would merge the nanoseconds of seconds since 1970.
"""

import contextlib
import functools
import math
import re
from datetime import UTC, datetime
from decimal import ROUND_HALF_UP, Context, Decimal, InvalidOperation
from typing import Any, Final

from harness.history.values.strict_bool import with_strict_bools

# Python's default limit on the digits of an integer, which exists because parsing takes quadratic
# time.
DIGITS_MAX: Final = 4300
_FLOAT_DIGITS: Final = 15  # a float distinguishes all numbers with this many digits
_MAX_TIME_EXPONENT: Final = 400
# Python's operators round a `Decimal` to 28 digits. This context holds the sum of any two times.
EXACT: Final = Context(prec=DIGITS_MAX + 3 * _MAX_TIME_EXPONENT, rounding=ROUND_HALF_UP)
# A duration with more decimal places is a difference of floats (`float_durations`), and is rounded.
DURATION_PLACES: Final = 12
SECOND_EXPONENT: Final = 9  # a second has 10**9 nanoseconds

Time = int | Decimal


class RoundedFloat(float):
    """A number in a record that a float cannot hold exactly, with its text in case it is a time."""

    __slots__ = ("text",)
    text: str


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


def parse_decimal_or_time(text: str) -> float | Decimal:
    """Like `parse_decimal`, but return a `RoundedFloat` if digits are lost. Raises ValueError."""
    number = parse_decimal(text)
    is_short = len(text) <= _FLOAT_DIGITS and number != 0
    if is_short or type(number) is not float or repr(number) == text:
        return number
    rounded = RoundedFloat(number)
    rounded.text = text
    return rounded


def to_value(contents: Any) -> Any:
    """Return a field of a JSON or EDN record as a value, with plain floats and strict booleans."""
    kind = type(contents)
    if kind is int or kind is str:
        return contents
    if kind is list:
        return [to_value(each) for each in contents]
    if kind is dict:
        return {to_value(name): to_value(each) for name, each in contents.items()}
    if kind is NonStandardNumber:
        raise ValueError(f"{contents.text} is not a valid number in JSON")
    return float(contents) if kind is RoundedFloat else with_strict_bools(contents)


class NonStandardNumber:
    """NaN or Infinity, which Python writes into JSON. Only an ignored field may contain one."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __repr__(self) -> str:
        return self.text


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
_DAY_FORMATS = (
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%Y-%m-%d",
    "%d.%m.%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%d/%b/%Y",
    "%b %d %Y",
    "%B %d %Y",
    "%a %d %b %Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d-%m-%Y",
    "%m-%d-%Y",
)
_DATE_AND_CLOCK = re.compile(r"(.+?)[ T:_-]+(\d\d?:\d\d(?::\d\d)?) ?([AaPp][Mm])? ?(Z|[+-][\d:]+)?")


def parse_timestamp(value: Any) -> Time | None:
    """Parse a timestamp, or return None if it is invalid.

    Numbers keep their value, and dates are converted to nanoseconds. A whole number is an int.
    """
    kind = type(value)
    if kind is int:
        return int(value)
    if kind not in (str, float, RoundedFloat, Decimal):
        return None
    text = value.text if kind is RoundedFloat else str(value).strip()
    if len(text) > DIGITS_MAX:
        return None
    try:
        number = Decimal(text)
    except InvalidOperation:
        return _parse_date_ns(text)
    if not number.is_finite() or abs(number.adjusted()) > _MAX_TIME_EXPONENT:
        return None
    return simplify_time(number)


def simplify_time(time: Time) -> Time:
    """Return a time as an int if it is whole."""
    whole = int(time)
    return whole if whole == time else time


def add_times(first: Time, second: Time) -> Time:
    """Return the exact sum, which is an int only if both times are."""
    if type(first) is int and type(second) is int:
        return first + second
    return EXACT.add(first, second)


def round_time(time: Time | float, exponent: int = 0) -> int:
    """Return a time multiplied by 10**`exponent`, and rounded half up."""
    return int(EXACT.to_integral_value(EXACT.scaleb(Decimal(str(time)), exponent)))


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
    hours = int(hour)
    if half is not None:
        hours = hours % 12 + (12 if half.upper() == "PM" else 0)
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
