"""The lines that a driver's program reads and writes, see docs/drivers.md."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from harness.redis.drivers.calls import is_cached, key_of
from harness.running.hiding import Hider

ENDED: Final = "the driver program exited"
SHOWN: Final = 80  # characters of a line that is none
GIVEN: Final = re.compile(r'null|"OK"|"?-?\d+"?')  # as servers answer the calls: no password


class _Asked(msgspec.Struct, omit_defaults=True):
    """A line to the driver."""

    id: int
    key: str
    command: list[str]
    cached: bool = False


class Answer(msgspec.Struct):
    """An answer of the driver: a value or an error."""

    id: int
    value: Any = msgspec.UNSET
    error: str | None = None

    def __post_init__(self) -> None:
        if self.error is not None:
            self.value = None
        elif self.value is msgspec.UNSET:
            raise ValueError(
                'a reply of the driver program must have a "value" or an "error" field'
            )


def answers_in(line: bytes) -> Iterator[Answer]:
    """Yield the answers in a line: several if the program's threads print at the same time. Raises
    `MsgspecError` or ValueError if there is something else."""
    text, at = line.decode().rstrip(), 0
    while at < len(text):
        found, at = json.JSONDecoder().raw_decode(text, at)
        yield msgspec.convert(found, Answer)


class Driver:
    """A driver's program as it runs. `log`: takes the lines that are no answers, as libraries may
    print, too. `hide`: takes the password of the servers out of what it tells. `error`: why it
    can't be used any longer."""

    def __init__(
        self, process: asyncio.subprocess.Process, log: Callable[[bytes], object], hide: Hider
    ) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, process.stdout
        self._log, self._hide = log, hide
        self._waiting: dict[int, asyncio.Future[Answer]] = {}
        self.error: str | None = None

    async def listen(self) -> None:
        """Hand out the answers, until the program has ended."""
        line = b""
        try:
            while line := await self._output.readline():
                if line.startswith(b"{"):
                    for answer in answers_in(line):
                        self._waiting.pop(answer.id).set_result(self._without_password(answer))
                elif line.strip():
                    self._log(line)
            self.error = ENDED
        except (msgspec.MsgspecError, ValueError, KeyError):  # also for a line that does not end
            text = self._hide(line).decode(errors="replace").strip()
            self.error = (
                f"the driver program printed {text[:SHOWN]!r}, which is not a reply to a pending "
                "call"
            )
        for answered in self._waiting.values():
            answered.cancel()

    def _without_password(self, answer: Answer) -> Answer:
        if answer.error is not None:
            return Answer(answer.id, error=self._hide.in_text(answer.error))
        told = json.dumps(answer.value)
        if GIVEN.fullmatch(told):
            return answer
        hidden = self._hide.in_text(told)
        return answer if hidden == told else Answer(answer.id, value=hidden)

    async def call(self, number: int, command: list[str]) -> Answer:
        """Have a command performed. Is cancelled if the program ends."""
        answered: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        if self.error is not None or self._input.is_closing():
            answered.cancel()
        else:
            self._waiting[number] = answered
            asked = _Asked(number, key_of(command), command, is_cached(command))
            self._input.write(msgspec.json.encode(asked) + b"\n")
        return await answered
