"""Hooks of the Redis plug-in that need no database object, such as parsing log timestamps.

`harness.registry.plugins` loads this module.
"""

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Final

from harness.errors import UsageError
from harness.redis.binaries import WHEELS, find_server, stand_in_notice, version_of, wheel_binaries

LIBRARIES: Final = ("redis", "hiredis")
DEFAULT_PORTS: Final = {"sentinel": 26379}

_MONTHS: Final = (
    "Jan",
    "Feb",
    "Mar",
    "Apr",
    "May",
    "Jun",
    "Jul",
    "Aug",
    "Sep",
    "Oct",
    "Nov",
    "Dec",
)
_LOG_TIMESTAMP: Final = re.compile(
    r"\d+:[A-Z] (\d\d) (\w{3}) (\d{4}) (\d\d:\d\d:\d\d\.\d{3}) ", re.ASCII
)


def log_time(line: str) -> datetime | None:
    """Return the timestamp at the start of a Redis log line, if any. Raises `ValueError`."""
    found = _LOG_TIMESTAMP.match(line)
    if found is None:
        return None
    day, month, year, time = found.groups()
    return datetime.fromisoformat(f"{year}-{_MONTHS.index(month) + 1:02}-{day} {time}")


def installed() -> Iterator[tuple[str, bool, str]]:
    """Yield (name, whether it is installed, its version or how to install it) for each server."""
    for kind in ("redis", "valkey"):
        try:
            binary = find_server(kind)
            notice = stand_in_notice(kind, None, version := version_of(binary))
            yield f"{kind}-server", not notice, notice or f"{version}, {binary}"
        except UsageError as e:
            yield f"{kind}-server", False, str(e)
    for package in WHEELS.values():
        for binary in wheel_binaries(package):
            try:
                yield f"wheel {package}", True, f"{version_of(binary)}, {binary}"
            except UsageError as e:
                yield f"wheel {package}", False, str(e)
