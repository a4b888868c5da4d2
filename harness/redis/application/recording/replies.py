"""Replies in the form of histories, of which long ones that are equal are one object.

Who asks for a list again and again mostly gets the same elements, thousands of them each time. They
are read once, and take memory once.
"""

from __future__ import annotations

from collections.abc import Sequence
from sys import intern
from typing import Any, Final

from harness.redis.application.recording.server import Server
from harness.redis.resp import decode

LONG: Final = 500  # bytes of a reply that is looked up
SHORT: Final = 40  # characters of a text that probably recurs

# Commands whose map is a list of pairs in RESP2, and those whose pairs are no lists there.
_BY_NAME: Final = frozenset({b"XREAD", b"XREADGROUP"})
_PAIRED: Final = frozenset(
    {b"HRANDFIELD", b"ZDIFF", b"ZINTER", b"ZPOPMAX", b"ZPOPMIN", b"ZRANDMEMBER", b"ZRANGE",
     b"ZRANGEBYSCORE", b"ZREVRANGE", b"ZREVRANGEBYSCORE", b"ZUNION"}
)  # fmt: skip


def shaped(name: bytes, reply: Any) -> Any:
    """Return the reply to a command, given in capital letters, in the form that RESP2 has."""
    if type(reply) is not list or not reply:
        return reply
    if name in _BY_NAME and type(reply[0]) is bytes and len(reply) % 2 == 0:
        return [list(pair) for pair in zip(reply[::2], reply[1::2], strict=True)]
    if name in _PAIRED and all(type(pair) is list for pair in reply):
        return [each for pair in reply for each in pair]
    return reply


def shared(reply: Any) -> Any:
    """Return a reply whose short texts are one object with equal ones, as a list that grows is
    mostly the same whenever it is read."""
    if type(reply) not in (list, tuple):
        return reply
    return type(reply)([intern(t) if type(t) is str and len(t) < SHORT else t for t in reply])


class Replies:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._long: dict[tuple[bytes, Sequence[Any]], Any] = {}

    def of(self, f: str, words: Sequence[Any], name: bytes, data: bytes) -> Any:
        """Return the reply to a single command. `name`: its first word in capital letters."""
        if len(data) < LONG:
            return self._server.reply_to(f, words, shaped(name, decode(data)))
        known = self._long.get((data, words))
        if known is None:
            known = shared(self._server.reply_to(f, words, shaped(name, decode(data))))
            self._long[data, words] = known
        return known
