"""A connection for long pipelines, which parses all available replies in one loop.

`RedisConnection` awaits each reply separately, which costs more than the server's own work.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from typing import Any, Final

import hiredis

from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.redis.client.parsers import parse_error
from harness.redis.client.support import NotSent, is_missing
from harness.redis.command_table import BLOCKING_POPS
from harness.redis.resp import parse_tree

READ_BYTES: Final = 1 << 18
_LONG_INTEGER: Final = re.compile(rb":(\d{19,20})\r\n")
_MAY_BLOCK: Final = frozenset(map(str.encode, (*BLOCKING_POPS, "WAIT", "WAITAOF")))
END_MARK: Final = b"harness:end-of-pipeline"
SECOND_MARK: Final = END_MARK + b"-2"
_INCOMPLETE: Final = object()  # hiredis's default, False, is also a RESP3 reply


class Interrupted(Exception):
    """A server was unreachable, too slow or not ready, which proves nothing about its data."""


class Rejected(Interrupted):
    """A server returned an error for a command that a comparison needs."""


class NoReply(Interrupted):
    """A server sent no complete reply within the timeout."""


class ExtraReply(Interrupted):
    """A server sent more replies than it had received commands."""


class _TreeParser:
    """A replacement for hiredis's parser that retains the RESP type of each value."""

    def __init__(self) -> None:
        self._data = b""

    def feed(self, data: bytes) -> None:
        self._data += data

    def gets(self) -> object:
        try:
            reply, end = parse_tree(self._data, 0)
        except ValueError:
            return _INCOMPLETE
        if end > len(self._data):
            return _INCOMPLETE
        self._data = self._data[end:]
        return reply


class Pipeline:
    """Connects on first use, and again after `close`. All methods raise `Interrupted`.

    Args:
        missing: The commands that `calls` never sends; `NotSent` replaces their replies.
        text: Decode replies as Latin-1, and allow reads on a cluster's replica.
        typed: Return every reply, including an error, as a `Tree`.
    """

    def __init__(
        self,
        address: Address,
        credentials: Credentials,
        timeout_s: float,
        missing: frozenset[str] = frozenset(),
        *,
        text: bool = False,
        typed: bool = False,
    ) -> None:
        self.address = address
        self._credentials, self._timeout_s = credentials, timeout_s
        self._missing, self._text, self._typed = missing, text, typed
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._parser: Any = None

    def another(self, *, text: bool = False, typed: bool = False) -> Pipeline:
        """Return a second connection to the same server."""
        return Pipeline(
            self.address, self._credentials, self._timeout_s, self._missing, text=text, typed=typed
        )

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Pipeline commands, and return their replies, with errors as exceptions."""
        if self._missing and any(map(self._is_missing, commands)):
            replies = iter(await self.calls(*(c for c in commands if not self._is_missing(c))))
            return [self._unsent(c) if self._is_missing(c) else next(replies) for c in commands]
        received: list[Any] = []
        for end, command in enumerate(commands, 1):
            # Some servers stall a pipeline behind a command that blocks (`STALLED_PIPELINE`).
            if end == len(commands) or command[0] in _MAY_BLOCK or b"BLOCK" in command:
                await self.send(*commands[len(received) : end])
                received += await self.receive(end - len(received))
        return received

    async def counted_calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Like `calls`, but raise `ExtraReply` if the reply to a final ECHO is displaced.

        After an extra reply, a pipeline would seem complete while the server still executes it.
        """
        *replies, last = await self.calls(*commands, ("ECHO", END_MARK))
        if last in (END_MARK, b"QUEUED") or isinstance(last, NotSent):
            return replies
        if isinstance(last, Exception):
            # Either ECHO was refused, or this error displaced its reply. A second ECHO decides.
            following = await self.call("ECHO", SECOND_MARK)
            if following == SECOND_MARK or str(following) == str(last):
                return replies
        else:
            (following,) = await self.receive(1)
        extra = 1
        while following != END_MARK:
            (following,) = await self.receive(1)
            extra += 1
        self.close()
        raise ExtraReply(f"{extra} extra {'reply' if extra == 1 else 'replies'}")

    async def call(self, *command: Any) -> Any:
        """Send one command, and return its reply or its error."""
        return (await self.calls(command))[0]

    async def send(self, *commands: Sequence[Any]) -> None:
        """Send commands without waiting for their replies."""
        if self._streams is None:
            await self._open()
        assert self._streams is not None
        self._streams[1].write(b"".join([hiredis.pack_command(tuple(c)) for c in commands]))

    async def receive(self, count: int) -> list[Any]:
        """Return the next replies. Any failure closes the connection, as replies remain unread."""
        if self._streams is None:
            raise Interrupted("the connection was closed")
        reader, parser = self._streams[0], self._parser
        replies: list[Any] = []
        try:
            while len(replies) < count:
                if (reply := parser.gets()) is not _INCOMPLETE:
                    replies.append(reply)
                    continue
                async with asyncio.timeout(self._timeout_s):
                    data = await reader.read(READ_BYTES)
                if not data:
                    raise Interrupted("the server closed the connection")
                parser.feed(_LONG_INTEGER.sub(_in_range, data))
        except TimeoutError as e:
            raise NoReply(f"no reply within {self._timeout_s:g} s") from e
        except MemoryError as e:  # hiredis allocates an array as soon as it knows the length
            raise NoReply("a reply announced more elements than fit in memory") from e
        except (OSError, hiredis.ProtocolError) as e:
            raise Interrupted(str(e)) from e
        finally:
            if len(replies) < count:
                self.close()
        return replies

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None

    def _unsent(self, command: Sequence[Any]) -> object:
        return (ord("-"), b"ERR unknown command") if self._typed else NotSent(_name(command))

    def _is_missing(self, command: Sequence[Any]) -> bool:
        return is_missing(_name(command), self._missing)

    async def _open(self) -> None:
        try:
            async with asyncio.timeout(self._timeout_s):
                self._streams = await asyncio.open_connection(*self.address, limit=READ_BYTES)
        except OSError as e:
            raise Interrupted(f"cannot connect: {str(e) or 'timeout'}") from e
        self._parser = hiredis.Reader(
            replyError=parse_error,
            encoding="latin-1" if self._text else None,
            notEnoughData=_INCOMPLETE,
        )
        user, password = self._credentials.encoded()
        if user or password:
            reply = await self.call("AUTH", *([user] if user else []), password or "")
            if isinstance(reply, Exception):
                self.close()
                raise Interrupted(f"AUTH failed: {reply}")
        if self._text:
            await self.call("READONLY")
        if self._typed:
            self._parser = _TreeParser()


def _in_range(integer: re.Match[bytes]) -> bytes:
    """Turn an unsigned integer, which Kvrocks sends and hiredis rejects, into a simple string."""
    return integer[0] if int(integer[1]) < 2**63 else b"+" + integer[0][1:]


def _name(command: Sequence[Any]) -> list[str]:
    return [w.decode("latin-1") if isinstance(w, bytes) else str(w) for w in command[:2]]
