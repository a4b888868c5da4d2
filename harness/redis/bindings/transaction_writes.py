"""The commands that bring a value into a register, or to the end of a list.

The number of a value tells which they were, so that whoever reads it knows what the log has of it.
Most are written by one command; the key of the others gets its value from another key.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.client import WrongReply, replies
from harness.workloads.values import Values

APART: Final = 100_000_000  # the numbers of each way begin so much after those of the one before
SET, RENAME, COPY, MSET = range(4)
RPUSH, LMOVE = range(2)
OF_REGISTERS: Final = (SET, SET, SET, SET, SET, RENAME, COPY, MSET)
OF_LISTS: Final = (RPUSH, RPUSH, RPUSH, RPUSH, RPUSH, LMOVE)
NEVER: Final = 9 * APART  # the first number of those that are never written


class Writes:
    """`appends`: to lists; else registers are written."""

    def __init__(self, values: Values, *, appends: bool) -> None:
        self._values = values
        self._appends = appends

    def commands(self, name: str, number: int) -> Sequence[tuple[Any, ...]]:
        """Return the commands that write a number."""
        way, value, spare = number // APART, self._values.stored(number), f"{name}-"
        if self._appends:
            if way == LMOVE:
                return ("RPUSH", spare, value), ("LMOVE", spare, name, "LEFT", "RIGHT")
            return (("RPUSH", name, value),)
        if way == RENAME:
            return ("SET", spare, value), ("RENAME", spare, name)
        if way == COPY:
            return ("SET", spare, value), ("COPY", spare, name, "REPLACE")
        return (("MSET" if way == MSET else "SET", name, value),)

    def check(self, number: int, command: str, reply: Any) -> None:
        """Check the reply to the last of the commands. Raises `WrongReply`."""
        if command == "RPUSH":
            replies.integer(command, reply, least=1)
        elif command == "COPY":
            replies.integer(command, reply, least=1, most=1)
        elif command != "LMOVE":
            replies.ok(command, reply)
        elif self._values.number(command, reply) != number:
            raise WrongReply(command, reply, f"{number}, the element of the source list")

    def logged(self, name: str, number: int) -> tuple[str, ...]:
        """Return what the log has of a number that was written."""
        command, key, *_ = self.commands(name, number)[0]
        return command, key, str(number)
