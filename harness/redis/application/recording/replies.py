"""Converts replies to the form that histories store, and validates their shapes.

Equal long replies share one object. A client that polls a list mostly gets the same thousands of
elements each time; they are parsed and stored once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from sys import intern
from typing import Any, Final

from harness.history.operations import wrong_reply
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


# The expected shapes of replies that are taken apart before a model compares them. A server, or a
# proxy that mixes up the replies to a pipeline, may send any other shape. That is an incorrect
# reply, whatever the keys hold.

SHOWN: Final = 60  # characters of a wrong reply


def _is_number(reply: Any) -> bool:
    return type(reply) is int


def _are_names(reply: Any) -> bool:
    return type(reply) is list and all(type(name) is bytes for name in reply)


def _is_step(reply: Any) -> bool:
    """Return whether it is a cursor, with names."""
    is_pair = type(reply) is list and len(reply) == 2
    return is_pair and type(reply[0]) is bytes and _are_names(reply[1])


_SHAPES: Final[Mapping[bytes, Callable[[Any], bool]]] = {
    b"DBSIZE": _is_number,
    b"EXEC": lambda reply: reply is None or type(reply) is list,
    b"KEYS": _are_names,
    b"RANDOMKEY": lambda reply: reply is None or type(reply) is bytes,
    b"SCAN": _is_step,
    b"WAIT": _is_number,
}


def misshapen(name: bytes, reply: Any, data: bytes) -> str | None:
    """Return the error of an operation whose reply, which is no error, has a shape that its command
    never gives; else None. `name`: in capital letters. `data`: the reply as it came."""
    if _SHAPES[name](reply):
        return None
    shown = " ".join(data[:SHOWN].decode("ascii", "backslashreplace").split())
    return wrong_reply(f"{name.decode()} returned {shown}")
