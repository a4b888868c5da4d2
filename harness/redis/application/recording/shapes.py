"""The shapes of replies that are taken apart before a model compares them.

A server, or a proxy that mixes up the replies to a pipeline, may send any other. That is a wrong
reply, whatever the keys hold.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from harness.history.operations import wrong_reply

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
