"""The harness's side of the line protocol of drivers; see docs/reference/driver-protocol.md."""

import asyncio
import json
import re
from collections.abc import Callable, Container, Iterator
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from harness.environments.embedded import is_log_record
from harness.inputs.known_secrets import redact, redact_evidence

DRIVER_EXITED: Final = "the driver program exited"
MAX_SHOWN_CHARS: Final = 80  # how much of an invalid line an error message quotes
MAX_CLIENT_CHARS: Final = 200  # how much of a client's construction is stored
_ANY_ID: Final = range(1 << 63)
# Ordinary replies, which cannot contain a password.
SAFE_VALUE: Final = re.compile(r'null|"OK"|"?-?\d+"?|\[[^"]*\]')


class DriverReply(msgspec.Struct):
    """A reply line from the driver, with a value or an error.

    Attributes:
        type: The outcome of an abstract operation, which its caller validates.
    """

    id: int
    value: Any = msgspec.UNSET
    error: str | None = None
    type: Any = None

    def __post_init__(self) -> None:
        if self.error is not None or (self.type is not None and self.value is msgspec.UNSET):
            self.value = None
        elif self.value is msgspec.UNSET:
            raise ValueError(
                'a reply of the driver program must have a "value" or an "error" field'
            )


class ClientReport(msgspec.Struct):
    """A line in which the driver reports how it constructed the library's client."""

    client: str


def parse_replies(
    line: bytes, pending_ids: Container[int] = _ANY_ID
) -> Iterator[DriverReply | ClientReport | bytes]:
    """Yield the replies in a line, which has several if the driver's threads print concurrently.

    A structured log record is yielded as bytes.
    Raises `MsgspecError` or `ValueError` if the line contains anything else.
    """
    text, at = line.decode().rstrip(), 0
    while at < len(text):
        start = at
        found, at = json.JSONDecoder().raw_decode(text, start)
        if isinstance(found, dict) and found.keys() == {"client"}:
            yield msgspec.convert(found, ClientReport)
        elif isinstance(found, dict) and is_log_record(found, pending_ids):
            yield f"{text[start:at]}\n".encode()
        else:
            yield msgspec.convert(found, DriverReply)


class DriverPipes:
    """The standard input and output of a running driver.

    Args:
        log: Receives the output lines that are not replies, because libraries may print too.
        hide: Redacts the servers' password from the driver's output.

    Attributes:
        error: Why the driver is no longer usable, or None.
        client: The construction of the client that the driver reported last, or None.
        other_output: The last line since the latest request that was not a reply, or "".
    """

    def __init__(self, process: asyncio.subprocess.Process, log: Callable[[bytes], object]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._input, self._output = process.stdin, process.stdout
        self._log = log
        self._pending_calls: dict[int, asyncio.Future[DriverReply]] = {}
        self.error: str | None = None
        self.client: str | None = None
        self.other_output = ""

    async def listen(self) -> None:
        """Deliver replies to their callers until the driver exits."""
        line = b""
        try:
            while line := await self._output.readline():
                if line.startswith(b"{"):
                    for reply in parse_replies(line, self._pending_calls):
                        self._receive(reply)
                elif line.strip():
                    self._receive(line)
                line = b""
            self.error = DRIVER_EXITED
        except msgspec.MsgspecError, ValueError, KeyError, RecursionError:
            self.error = (
                f"the driver program printed {self._quote(line)!r}, which is not a reply to "
                "a pending call"
                if line  # otherwise `readline` has raised
                else "the driver program printed a line that is longer than 64 KiB"
            )
        for future in self._pending_calls.values():
            future.cancel()

    def _quote(self, line: bytes) -> str:
        return redact(line.decode(errors="replace")).strip()[:MAX_SHOWN_CHARS]

    def _receive(self, reply: DriverReply | ClientReport | bytes) -> None:
        if isinstance(reply, bytes):
            self._log(reply)
            self.other_output = self._quote(reply)
        elif isinstance(reply, ClientReport):
            text = " ".join(redact(reply.client).split())
            self.client = text[:MAX_CLIENT_CHARS] or None
        else:
            self._pending_calls.pop(reply.id).set_result(self._without_password(reply))

    def _without_password(self, reply: DriverReply) -> DriverReply:
        if reply.error is not None:
            return replace(reply, error=redact(reply.error))
        text = json.dumps(reply.value)
        if SAFE_VALUE.fullmatch(text):
            return reply
        hidden = redact_evidence(text)
        return reply if hidden == text else replace(reply, value=hidden)

    def send(self, number: int, request: object) -> asyncio.Future[DriverReply]:
        """Send a request with the id `number`. The future is cancelled if the driver fails."""
        self.other_output = ""
        future: asyncio.Future[DriverReply] = asyncio.get_running_loop().create_future()
        if self.error is not None or self._input.is_closing():
            future.cancel()
        else:
            self._pending_calls[number] = future
            self._input.write(msgspec.json.encode(request) + b"\n")
        return future
