"""How a Redis-compatible server differs from Redis, as far as its connections must know."""

from collections.abc import Container, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client.parsers import rejection_text

PING_ECHO: Final = "PING MESSAGE"  # the form of PING that returns its argument
# Commands that change no data, so the rest of a pipeline means the same without them.
INSPECTIONS: Final = frozenset(
    {"ROLE", "INFO", "TIME", "COMMAND", "CLIENT", "CLUSTER", "READONLY", "READWRITE"}
)


class NotSent(rx.ResponseError):
    """A command was withheld, because the server lacks it or the user has excluded it."""

    def __init__(self, command: Sequence[Any]) -> None:
        super().__init__(f"the harness does not send {_text(command[0])} to this server")


def is_missing(command: Sequence[Any], missing: Container[str]) -> bool:
    """Return whether `missing` has a command's name, alone or with its subcommand."""
    name, *rest = map(_text, command[:2])
    return name in missing or " ".join([name, *rest]) in missing


# A target may return its own imitation of `RedisConnection`, which has neither attribute below.


def missing_on(connection: object) -> frozenset[str]:
    """Return the commands that must not be sent on a connection."""
    return getattr(connection, "missing", frozenset())


def is_declared_definite(connection: object, error: Exception) -> bool:
    """Return whether a connection's database declares that an error means "not executed"."""
    text, is_definite = rejection_text(error), getattr(connection, "is_definite", None)
    return bool(text and is_definite and is_definite(text))


def _text(argument: Any) -> str:
    return argument.decode("latin-1") if isinstance(argument, bytes) else str(argument)
