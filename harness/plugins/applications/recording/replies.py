"""Converts replies to the form that histories store, and validates their shapes.

Equal long replies share one object. A client that polls a list mostly gets the same thousands of
elements each time; they are parsed and stored once.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from sys import intern
from typing import Any, Final

from harness.history.operations import wrong_reply
from harness.inputs.known_secrets import redactors
from harness.plugins.applications.recording.server import Server
from harness.redis.resp import decode

MIN_CACHED_REPLY_BYTES: Final = 500  # minimum bytes of a reply that is cached
MAX_INTERNED_CHARS: Final = 40  # strings with fewer characters probably recur, and are interned

# Commands whose RESP3 reply is a map, where the RESP2 reply is a list of pairs.
_MAP_REPLY_COMMANDS: Final = frozenset({b"XREAD", b"XREADGROUP"})
# Commands whose RESP3 reply is a list of pairs, where the RESP2 reply is a flat list.
_PAIR_REPLY_COMMANDS: Final = frozenset(
    {
        b"HRANDFIELD",
        b"ZDIFF",
        b"ZINTER",
        b"ZPOPMAX",
        b"ZPOPMIN",
        b"ZRANDMEMBER",
        b"ZRANGE",
        b"ZRANGEBYSCORE",
        b"ZREVRANGE",
        b"ZREVRANGEBYSCORE",
        b"ZUNION",
    }
)


def to_resp2_shape(name: bytes, reply: Any) -> Any:
    """Return a reply in its RESP2 shape. `name` is the command name in upper case."""
    if type(reply) is not list or not reply:
        return reply
    if name in _MAP_REPLY_COMMANDS and type(reply[0]) is bytes and len(reply) % 2 == 0:
        return [list(pair) for pair in zip(reply[::2], reply[1::2], strict=True)]
    if name in _PAIR_REPLY_COMMANDS and all(type(pair) is list for pair in reply):
        return [each for pair in reply for each in pair]
    return reply


def intern_strings(reply: Any) -> Any:
    """Intern the short strings of a reply: successive reads of a list repeat most elements."""
    if type(reply) not in (list, tuple):
        return reply
    return type(reply)(
        [intern(t) if type(t) is str and len(t) < MAX_INTERNED_CHARS else t for t in reply]
    )


class ReplyConverter:
    """Converts raw replies to their stored form, and caches the long replies."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._long_replies: dict[tuple[bytes, Sequence[Any]], Any] = {}

    def of(self, f: str, args: Sequence[Any], name: bytes, data: bytes) -> Any:
        """Convert the reply to a single command. `name` is the command name in upper case."""
        if len(data) < MIN_CACHED_REPLY_BYTES:
            return self._server.reply_to(f, args, to_resp2_shape(name, decode(data)))
        cached = self._long_replies.get((data, args))
        if cached is None:
            cached = intern_strings(
                self._server.reply_to(f, args, to_resp2_shape(name, decode(data)))
            )
            self._long_replies[data, args] = cached
        return cached


MAX_QUOTED_REPLY_BYTES: Final = 60  # maximum bytes of an incorrect reply in the error message


def _is_number(reply: Any) -> bool:
    return type(reply) is int


def _is_key_list(reply: Any) -> bool:
    return type(reply) is list and all(type(name) is bytes for name in reply)


def _is_scan_reply(reply: Any) -> bool:
    """Return whether a reply has the shape of a SCAN reply: a cursor and key names."""
    is_pair = type(reply) is list and len(reply) == 2
    return is_pair and type(reply[0]) is bytes and _is_key_list(reply[1])


_SHAPE_VALIDATORS: Final[Mapping[bytes, Callable[[Any], bool]]] = {
    b"DBSIZE": _is_number,
    b"EXEC": lambda reply: reply is None or type(reply) is list,
    b"KEYS": _is_key_list,
    b"RANDOMKEY": lambda reply: reply is None or type(reply) is bytes,
    b"SCAN": _is_scan_reply,
    b"WAIT": _is_number,
}


def reply_shape_error(name: bytes, reply: Any, data: bytes) -> str | None:
    """Return an error message if a reply has a shape that its command never returns, else None.

    The recorder takes some replies apart before the model compares them, so it must validate their
    shapes first. A faulty server, or a proxy that mixes up the replies to a pipeline, may send any
    shape. A wrong shape is an incorrect reply regardless of the data.

    Args:
        name: The command name in upper case.
        reply: The decoded reply, which must not be an error reply.
        data: The raw reply.
    """
    if _SHAPE_VALIDATORS[name](reply):
        return None
    start = redactors().own(data)[:MAX_QUOTED_REPLY_BYTES]
    excerpt = " ".join(start.decode("ascii", "backslashreplace").split())
    return wrong_reply(f"{name.decode()} returned {excerpt}")


def wrong_result_count(commands: Sequence[Sequence[bytes]], data: bytes | None) -> str | None:
    """Return an error message unless the reply to EXEC has one result for each queued command.

    The array's header is compared, because a server may put push messages among the results.
    """
    header = re.match(rb"\*(\d{1,18})\r", data or b"")
    if header is None or int(header[1]) == len(commands):
        return None
    # These commands can reply several times or not at all.
    if any(each[0].upper().endswith((b"SUBSCRIBE", b"CLIENT", b"MONITOR")) for each in commands):
        return None
    return wrong_reply(f"EXEC returned an array of length {int(header[1])}, not {len(commands)}")
