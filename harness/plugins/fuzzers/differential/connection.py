"""A connection for long pipelines, which parses all available replies in one loop.

`RedisConnection` awaits each reply separately, which costs more than the server's own work.
"""

import asyncio
import contextlib
import re
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from typing import Any, ClassVar, Final, NamedTuple

import hiredis

from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.differential.events import EXTRA_REPLY, STALLED_REPLY, UNFINISHED_REPLY
from harness.redis.client.parsers import parse_error
from harness.redis.client.support import NotSent, is_missing
from harness.redis.command_table import BLOCKING_POPS
from harness.redis.resp import parse_tree

READ_BYTES: Final = 1 << 18
_LONG_INTEGER: Final = re.compile(rb":(\d{19,20})\r\n")
_MAY_BLOCK: Final = frozenset(map(str.encode, (*BLOCKING_POPS, "WAIT", "WAITAOF")))
END_MARK: Final = b"harness:end-of-pipeline"
SECOND_MARK: Final = END_MARK + b"-2"
_MARK_REPLY: Final = b"$%d\r\n%s\r\n" % (len(END_MARK), END_MARK)
_TIMEOUT_S: Final = ContextVar[float | None]("timeout_s", default=None)
_INCOMPLETE: Final = object()  # hiredis's default, False, is also a RESP3 reply


class Interrupted(Exception):
    """A server was unreachable, too slow or not ready, which proves nothing about its data."""


class Rejected(Interrupted):
    """A server returned an error for a command that a comparison needs."""


class NoReply(Interrupted):
    """A server sent no complete reply within the timeout."""


class BadFraming(Interrupted):
    """A server did not send exactly one complete reply for each command."""

    aspect: ClassVar[str]


class ExtraReply(BadFraming):
    """A server sent more replies than it had received commands."""

    aspect = EXTRA_REPLY


class UnfinishedReply(BadFraming):
    """A server replied to a later command. Replies are ordered, so the rest can never arrive."""

    aspect = UNFINISHED_REPLY


class StalledReply(BadFraming):
    """A command that does not block timed out, although another connection was served."""

    aspect = STALLED_REPLY


@contextlib.contextmanager
def reply_timeout(seconds: float | None) -> Iterator[None]:
    """Replace the timeout of `counted_calls` in this task and in the tasks that it creates."""
    token = _TIMEOUT_S.set(seconds)
    try:
        yield
    finally:
        _TIMEOUT_S.reset(token)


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


class Wait(NamedTuple):
    """A wait for replies, in seconds on the event loop's clock."""

    seconds: float = 0.0
    began: float = 0.0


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
        self.longest_wait = Wait()

    def another(self, *, text: bool = False, typed: bool = False) -> Pipeline:
        """Return a second connection to the same server."""
        return Pipeline(
            self.address, self._credentials, self._timeout_s, self._missing, text=text, typed=typed
        )

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Pipeline commands, and return their replies, with errors as exceptions."""
        return await self._calls(commands, counted=False)

    async def counted_calls(self, *commands: Sequence[Any]) -> list[Any]:
        """Like `calls`, but raise `BadFraming` if the reply to a final ECHO is displaced.

        After an extra reply, a pipeline would seem complete while the server still executes it.
        """
        return await self._calls(commands, counted=not self.is_missing(("ECHO",)))

    async def _calls(self, commands: Sequence[Sequence[Any]], *, counted: bool) -> list[Any]:
        if self._missing and any(map(self.is_missing, commands)):
            sent = [c for c in commands if not self.is_missing(c)]
            replies = iter(await self._calls(sent, counted=counted))
            return [self._unsent(c) if self.is_missing(c) else next(replies) for c in commands]
        received: list[Any] = []
        # Some servers stall a pipeline behind a command that blocks (`STALLED_PIPELINE`).
        for at in (*_blocking_positions(commands), len(commands)):
            if counted:
                received += await self._call_with_mark(commands[len(received) : at])
            if rest := commands[len(received) : at + 1]:
                await self.send(*rest)
                received += await self.receive(len(rest))
        return received

    async def _call_with_mark(self, commands: Sequence[Sequence[Any]]) -> list[Any]:
        await self.send(*commands, ("ECHO", END_MARK))
        *replies, last = await self.receive(len(commands) + 1, marked=True)
        if (last := self._untyped(last)) in (END_MARK, b"QUEUED"):
            return replies
        if isinstance(last, Exception):
            # Either ECHO was refused, or this error displaced its reply. A second ECHO decides.
            await self.send(("ECHO", SECOND_MARK))
        following, extra = self._untyped(*await self.receive(1)), 1
        if isinstance(last, Exception) and str(following) in (str(SECOND_MARK), str(last)):
            return replies
        while following != END_MARK:
            following, extra = self._untyped(*await self.receive(1)), extra + 1
        self.close()
        raise ExtraReply(f"{extra} extra {'reply' if extra == 1 else 'replies'}")

    def _untyped(self, reply: Any) -> Any:
        if not self._typed:
            return reply
        return Rejected(reply[1]) if reply[0] in b"-!" else reply[1]

    async def call(self, *command: Any) -> Any:
        """Send one command, and return its reply or its error."""
        return (await self.calls(command))[0]

    async def raw(self, data: bytes) -> bytes:
        """Send packed commands and an ECHO, and return the bytes before the ECHO's reply."""
        await self.send()
        assert self._streams is not None
        (reader, writer), received = self._streams, bytearray()
        writer.write(data + b"*2\r\n$4\r\nECHO\r\n" + _MARK_REPLY)
        try:
            while not received.endswith(_MARK_REPLY):
                if not (part := await self._read_unless_stalled(reader)):
                    raise Interrupted("the server closed the connection")
                received += part
        except TimeoutError as e:
            raise NoReply(f"no reply within {self._timeout_s:g} s") from e
        except OSError as e:
            raise Interrupted(str(e)) from e
        finally:
            if not received.endswith(_MARK_REPLY):
                self.close()
        return bytes(received[: -len(_MARK_REPLY)])

    async def send(self, *commands: Sequence[Any]) -> None:
        """Send commands without waiting for their replies."""
        if self._streams is None:
            await self._open()
        assert self._streams is not None
        self._streams[1].write(b"".join([hiredis.pack_command(tuple(c)) for c in commands]))

    async def receive(self, count: int, *, marked: bool = False) -> list[Any]:
        """Return the next replies. Any failure closes the connection, as replies remain unread.

        Args:
            marked: No command blocks, and the last command echoes `END_MARK`.
        """
        if self._streams is None:
            raise Interrupted("the connection was closed")
        reader, parser, tail = self._streams[0], self._parser, b""
        replies: list[Any] = []
        now = asyncio.get_running_loop().time
        began = now()
        try:
            while len(replies) < count:
                if (reply := parser.gets()) is not _INCOMPLETE:
                    replies.append(reply)
                    continue
                if not marked:
                    data = await _read(reader, self._timeout_s)
                elif tail == _MARK_REPLY:
                    raise UnfinishedReply("an unfinished reply")
                else:
                    data = await self._read_unless_stalled(reader)
                    tail = (tail + data)[-len(_MARK_REPLY) :]
                if not data:
                    raise Interrupted("the server closed the connection")
                parser.feed(_LONG_INTEGER.sub(_in_range, data))
        except TimeoutError as e:
            raise NoReply(f"no reply within {self._timeout_s:g} s") from e
        except MemoryError as e:  # hiredis allocates an array as soon as it knows the length
            raise NoReply("a reply announced more elements than fit in memory") from e
        except hiredis.ProtocolError as e:
            raise NoReply(f"an unreadable reply ({e})") from e
        except OSError as e:
            raise Interrupted(str(e)) from e
        finally:
            if len(replies) < count:
                self.close()
        self.longest_wait = max(self.longest_wait, Wait(now() - began, began))
        return replies

    async def _read_unless_stalled(self, reader: asyncio.StreamReader) -> bytes:
        """Read, and try another connection halfway through the timeout.

        A slow command or a loaded machine delays that connection too, or ends in the second half.
        """
        half_s, is_served = (_TIMEOUT_S.get() or self._timeout_s) / 2, False
        with contextlib.suppress(TimeoutError):
            return await _read(reader, half_s)
        other = Pipeline(self.address, self._credentials, half_s / 5, self._missing)
        with contextlib.closing(other), contextlib.suppress(Interrupted):
            is_served = await other.call("ECHO", END_MARK) == END_MARK
        try:
            return await _read(reader, half_s)
        except TimeoutError as e:
            if not is_served:
                raise
            raise StalledReply(
                f"no complete reply within {2 * half_s:g} s while it served another connection"
            ) from e

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None

    def _unsent(self, command: Sequence[Any]) -> object:
        return (ord("-"), b"ERR unknown command") if self._typed else NotSent(_name(command))

    def is_missing(self, command: Sequence[Any]) -> bool:
        return bool(self._missing) and is_missing(_name(command), self._missing)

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


async def _read(reader: asyncio.StreamReader, timeout_s: float) -> bytes:
    async with asyncio.timeout(timeout_s):
        return await reader.read(READ_BYTES)


def may_block(command: Sequence[Any]) -> bool:
    return command[0] in _MAY_BLOCK or b"BLOCK" in command


def _blocking_positions(commands: Sequence[Sequence[Any]]) -> Iterator[int]:
    """Yield the index of each command that may block. In a transaction, no command blocks."""
    is_queued = False
    for at, command in enumerate(commands):
        if len(command) == 1 and command[0] in (b"MULTI", b"EXEC", b"DISCARD"):
            is_queued = command[0] == b"MULTI"
        elif not is_queued and may_block(command):
            yield at


def _in_range(integer: re.Match[bytes]) -> bytes:
    """Turn an unsigned integer, which Kvrocks sends and hiredis rejects, into a simple string."""
    return integer[0] if int(integer[1]) < 2**63 else b"+" + integer[0][1:]


def _name(command: Sequence[Any]) -> list[str]:
    return [w.decode("latin-1") if isinstance(w, bytes) else str(w) for w in command[:2]]
