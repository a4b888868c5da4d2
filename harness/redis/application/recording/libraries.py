"""Function libraries in a recording: their changes as operations, and the code that FCALL ran.

The operations are `FUNCTION LOAD name sha`, `FUNCTION DELETE name`, `FUNCTION FLUSH`, and
`FUNCTION LIST WITHCODE`, whose reply alternates names and SHA-1s.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container
from typing import Any, Final, NamedTuple

from harness.redis.application.recording.values import word_of
from harness.redis.resp import Command

CHANGING: Final = frozenset({b"DELETE", b"FLUSH", b"LOAD", b"RESTORE"})
LISTING: Final = (b"FUNCTION", b"LIST", b"WITHCODE")
_NAME: Final = re.compile(rb"#![^\n]*?\sname=(\w+)\s", re.IGNORECASE)


class Period(NamedTuple):
    """When a command was in flight on a node. `returned` is infinite if it got no reply."""

    node: str
    called: int
    returned: float


class Load(NamedTuple):
    """A command that may have defined functions. None stands for unknown code or functions."""

    period: Period
    sha: str | None
    functions: Container[bytes] | None


def change_of(words: Command) -> tuple[Any, ...] | None:
    """Return a command that changes libraries as an operation; None if it cannot be modelled."""
    action = words[1].upper()
    if action == b"LOAD" and (name := _NAME.match(words[-1])):
        return "FUNCTION", "LOAD", word_of(name[1]), _sha(words[-1])
    if action == b"DELETE" and len(words) == 3:
        return "FUNCTION", "DELETE", word_of(words[2])
    return ("FUNCTION", "FLUSH") if action == b"FLUSH" else None


def listed(reply: Any) -> tuple[str, ...] | None:
    """Return the names and SHA-1s in a reply to FUNCTION LIST WITHCODE; None for another reply."""
    if type(reply) is not list:
        return None
    try:
        libraries = [dict(zip(each[::2], each[1::2], strict=True)) for each in reply]
        pairs = [
            (each[b"library_name"].decode(), _sha(each[b"library_code"])) for each in libraries
        ]
    except (AttributeError, LookupError, TypeError, ValueError):
        return None
    return tuple(text for pair in sorted(pairs) for text in pair)


def library_of(function: bytes, call: Period, loads: list[Load]) -> str | None:
    """Return the SHA-1 of the library whose function a call ran; None if that is not certain."""
    possible = [
        load
        for load in loads
        if load.period.called < call.returned
        and (load.functions is None or function.lower() in load.functions)
    ]
    done = [load for load in possible if load.period.returned < call.called]
    if not done:
        return None
    last = max(done, key=lambda load: load.period.called)
    others = [load.period for load in possible if load.sha != last.sha]
    # The shards of a cluster may have different versions.
    replaced = last.period.node == call.node and all(
        other.returned < last.period.called for other in others
    )
    return last.sha if replaced or not others else None


def _sha(code: bytes) -> str:
    return hashlib.sha1(code).hexdigest()
