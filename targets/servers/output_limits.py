"""client-output-buffer-limit: how many bytes of replies a client may leave unread."""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from targets.engine.parsing import quote_for_error

CLIENT_CLASSES = ("normal", "slave", "pubsub")
_UNITS = {
    "": 1,
    "b": 1,
    "k": 1000,
    "kb": 1 << 10,
    "m": 10**6,
    "mb": 1 << 20,
    "g": 10**9,
    "gb": 1 << 30,
}
_SIZE = re.compile(r"(\d{1,15})([a-z]*)")
DEFAULT_OUTPUT_LIMITS = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"


class OutputLimit(NamedTuple):
    """The output buffer limit of one client class. A size of 0 means no limit.

    A client is disconnected if its unsent replies exceed `hard` bytes, or exceed `soft` bytes for
    more than `seconds`.
    """

    hard: int
    soft: int
    seconds: int

    def exceeded(self, size: int, since: float | None, now: float) -> tuple[bool, float | None]:
        """Check `size` unsent bytes; return (whether to disconnect, the new value of `since`).

        `since` is when the client began to exceed the soft limit, or None.
        """
        if self.hard and size > self.hard:
            return True, since
        if not self.soft or size <= self.soft:
            return False, None
        since = now if since is None else since
        return now - since > self.seconds, since


@lru_cache(maxsize=100)
def parse_output_limits(
    text: str, others: str = DEFAULT_OUTPUT_LIMITS
) -> Mapping[str, OutputLimit]:
    """Parse client-output-buffer-limit into limits by client class. Raises ValueError.

    Args:
        text: Groups of four values: class, hard limit, soft limit and seconds.
        others: Limits in the same format, for the classes that `text` omits.
    """
    fields = text.lower().split()
    if not fields or len(fields) % 4:
        raise ValueError(
            "expected four values for each client class: the class, a hard limit, a soft limit, "
            "and seconds"
        )
    limits = {} if text == DEFAULT_OUTPUT_LIMITS else dict(parse_output_limits(others))
    for i in range(0, len(fields), 4):
        name, hard, soft, seconds = fields[i : i + 4]
        name = "slave" if name == "replica" else name
        if name not in CLIENT_CLASSES:
            raise ValueError(
                f"'{quote_for_error(name.encode())}' is not a client class: "
                "expected normal, replica or pubsub"
            )
        if not seconds.isdecimal() or len(seconds) > 9:
            raise ValueError(f"'{quote_for_error(seconds.encode())}' is not a number of seconds")
        limits[name] = OutputLimit(parse_byte_size(hard), parse_byte_size(soft), int(seconds))
    return limits


def format_output_limits(limits: Mapping[str, OutputLimit]) -> str:
    """Return the limits as one text, as CONFIG GET does."""
    return " ".join(f"{name} {' '.join(map(str, limits[name]))}" for name in CLIENT_CLASSES)


def parse_byte_size(word: str) -> int:
    """Parse a size in the syntax of redis.conf, such as `256mb`. Raises ValueError."""
    found = _SIZE.fullmatch(word)
    if found is None or found[2] not in _UNITS:
        raise ValueError(
            f"'{quote_for_error(word.encode())}' is not a number of bytes, such as 256mb"
        )
    return int(found[1]) * _UNITS[found[2]]
