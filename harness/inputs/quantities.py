"""Parses durations, sizes, numbers and lists, in the same way for every option.

A duration is `30s`, `500ms`, `2m`, `1.5h` or `1m30s`, with the units of Go and systemd. Each option
defines the unit of a plain number, usually seconds.
"""

import math
import re
from collections.abc import Sequence
from decimal import Decimal

from harness.errors import UsageError

UNITS = {
    **dict.fromkeys(("us", "µs", "μs"), Decimal("1e-6")),
    **dict.fromkeys(("ms", "msec"), Decimal("1e-3")),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), Decimal(1)),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), Decimal(60)),
    **dict.fromkeys(("h", "hr", "hour", "hours"), Decimal(3600)),
    **dict.fromkeys(("d", "day", "days"), Decimal(86400)),
}
THOUSANDS = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9}
SIZES = {"": 1, "k": 10**3, "ki": 2**10, "m": 10**6, "mi": 2**20}
_NUMBER = r"((?:\d+\.?\d*|\.\d+)(?:e[+-]?\d{1,3})?)"
# Every command imports this module, so `re` compiles these patterns only when they are used.
_PLAIN_NUMBER = rf"(?a){_NUMBER}"
_DURATION = rf"(?a)(?:{_NUMBER}\s*([a-zµμ]+)\s*)+"
_DURATION_TERM = rf"(?a){_NUMBER}\s*([a-zµμ]+)"
_COUNT = rf"(?a){_NUMBER}\s*([kmg]?)(?:/s)?"
_SIZE = rf"(?a){_NUMBER}\s*((?:[km]i?)?)b?"


def parse_duration_s(text: str | float, what: str, *, bare: str = "s") -> float:
    """Parse a duration into seconds. Raises `UsageError`.

    Args:
        what: The option's name, for error messages.
        bare: The unit to assume for a plain number.
    """
    if isinstance(text, int | float):
        return float(Decimal(text) * UNITS[bare])
    normalized = text.strip().lower()
    if re.fullmatch(_PLAIN_NUMBER, normalized):
        return float(Decimal(normalized) * UNITS[bare])
    parts = re.findall(_DURATION_TERM, normalized) if re.fullmatch(_DURATION, normalized) else []
    if not parts or any(unit not in UNITS for _, unit in parts):
        raise UsageError(f"{what} {text}: expected a duration such as 30s, 500ms, 2m or 1.5h")
    return float(sum(Decimal(number) * UNITS[unit] for number, unit in parts))


def parse_quantity(text: str | float, what: str) -> float:
    """Return a number, which may be written as `20k` or `1.5M`. Raises `UsageError`."""
    if isinstance(text, int | float):
        return text
    normalized = text.strip().lower().replace("_", "")
    if re.fullmatch(_PLAIN_NUMBER, normalized):
        return float(normalized)
    found = re.fullmatch(_COUNT, normalized)
    if found is None:
        raise UsageError(f"{what} {text}: expected a number such as 500 or 20k")
    return float(Decimal(found[1]) * THOUSANDS[found[2]])


def parse_whole_number(text: str | int, what: str) -> int:
    """Return a whole number, which may be written as `100k`. Raises `UsageError`."""
    found = parse_quantity(text, what)
    if not math.isfinite(found) or found != int(found):
        raise UsageError(f"{what} {text}: expected a whole number such as 500 or 20k")
    return int(found)


def parse_byte_size(text: str | int, what: str) -> int:
    """Return the bytes in a size such as `100`, `10kB` or `64KiB`. Raises `UsageError`."""
    found = re.fullmatch(_SIZE, str(text).strip().lower())
    # Unparsable text becomes a fraction, so that the next check rejects it with the same message.
    size = Decimal(found[1]) * SIZES[found[2]] if found is not None else Decimal("0.5")
    if size != int(size):
        raise UsageError(f"{what} {text}: expected a size such as 100, 10kB or 1MB")
    return int(size)


def parse_gate(given: str | Sequence[str]) -> tuple[str, ...]:
    """Return the check ids in the comma-separated values of --gate. Raises `UsageError`."""
    texts = [given] if isinstance(given, str) else given
    ids = tuple(dict.fromkeys(filter(None, map(str.strip, ",".join(texts).split(",")))))
    if texts and not ids:
        raise UsageError("--gate is empty: name a check, such as linearizable")
    return ids


def split_list(text: str) -> list[str]:
    """Split a list at commas, semicolons and whitespace."""
    return [item for item in re.split(r"[\s,;]+", text) if item]
