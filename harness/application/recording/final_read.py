"""Reads everything once more that an application has written, when it has ended.

An application rarely looks at what it wrote before a failover, so that a loss would stay unseen.
These reads are frames like all others, so that they are understood and judged by the same rules.
Each key is asked for its type, and then read whole. Keys that are gone count most, so the names are
those of the recording. Where scripts have made up names, KEYS tells those that are there, and so
also which are not.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Generator, Mapping, Sequence
from typing import IO, Final

from harness.application.recording.frames import (
    BY_APPLICATION,
    CLOSED,
    OPENED,
    REPLY,
    REQUEST,
    Frame,
    heard,
)
from harness.application.recording.performed import ANY
from harness.application.recording.resp import reply_of

Key = tuple[int, bytes]  # its database, and its name
AT_ONCE: Final = 200  # commands that are sent before their replies are read
_READS: Final[Mapping[bytes, tuple[bytes, ...]]] = {
    b"string": (b"GET",),
    b"hash": (b"HGETALL",),
    b"list": (b"LRANGE", b"0", b"-1"),
    b"set": (b"SMEMBERS",),
    b"zset": (b"ZRANGE", b"0", b"-1", b"WITHSCORES"),
    b"stream": (b"XRANGE", b"-", b"+"),
}


def read_all(
    server: socket.socket, node: str, keys: Mapping[int, Sequence[bytes]], number: int
) -> Generator[Frame, None, dict[Key, str]]:
    """Read keys, given by database, on a connection to a node, and yield its frames. `ANY` among
    them: those that the server names, too. `number`: that of the connection. Returns the keys that
    the server did not let us read, and what it said. Raises OSError."""
    refused: dict[Key, str] = {}
    yield Frame(OPENED, number, time.monotonic_ns(), node.encode())
    with server.makefile("rb") as replies:
        talk = _Talk(server, replies, number)
        for database, its in keys.items():
            chosen = yield from talk.ask([(b"SELECT", b"%d" % database)])
            if _is_error(chosen[0]):  # else the keys of another database would be read
                refused.update({(database, key): _text(chosen[0]) for key in its})
                continue
            if ANY in its:
                names = yield from talk.ask([(b"KEYS", b"*")])
                told = reply_of(names[0])
                if type(told) is not list:
                    refused[database, ANY] = _text(names[0])
                    told = []
                its = [key for key in dict.fromkeys([*its, *told]) if key != ANY]
            for first in range(0, len(its), AT_ONCE):
                some = its[first : first + AT_ONCE]
                kinds = yield from talk.ask([(b"TYPE", key) for key in some])
                how = {
                    key: _READS[kind[1:-2]]
                    for kind, key in zip(kinds, some, strict=True)
                    if kind[1:-2] in _READS
                }
                values = yield from talk.ask(
                    [(read[0], key, *read[1:]) for key, read in how.items()]
                )
                for key, reply in (*zip(some, kinds, strict=True), *zip(how, values, strict=True)):
                    if _is_error(reply):
                        refused[database, key] = _text(reply)
    yield Frame(CLOSED, number, time.monotonic_ns(), BY_APPLICATION)
    return refused


def _is_error(reply: bytes) -> bool:
    return reply[:1] == b"-"


def _text(error: bytes) -> str:
    return error[1:].decode(errors="replace").strip()


class _Talk:
    def __init__(self, server: socket.socket, replies: IO[bytes], number: int) -> None:
        self._server, self._replies, self._number = server, replies, number
        self._heard = 0

    def ask(self, commands: Sequence[Sequence[bytes]]) -> Generator[Frame, None, list[bytes]]:
        """Send commands; yield the frames of that, and return the replies as they came."""
        number, got = self._number, []
        requests = [packed(command) for command in commands]
        for request in requests:
            yield Frame(REQUEST, number, time.monotonic_ns(), request)
        self._server.sendall(b"".join(requests))
        for _ in requests:
            got.append(reply_from(self._replies))
            yield Frame(REPLY, number, time.monotonic_ns(), got[-1])
        self._heard += len(got)
        yield heard(number, time.monotonic_ns(), self._heard)
        return got


def packed(command: Sequence[bytes]) -> bytes:
    """Return a command as servers take it."""
    return b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in command)


def reply_from(replies: IO[bytes]) -> bytes:
    """Return the next reply in RESP2, as it came. Raises OSError."""
    head = replies.readline()
    if not head.endswith(b"\r\n"):
        raise ConnectionResetError("the server closed the connection")
    if head[:1] == b"$" and head[1:2] != b"-":
        return head + replies.read(int(head[1:]) + 2)
    if head[:1] == b"*" and head[1:2] != b"-":
        return head + b"".join(reply_from(replies) for _ in range(int(head[1:])))
    return head
