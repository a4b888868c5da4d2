"""Replies in the form of histories, of which long ones that are equal are one object.

Who asks for a list again and again mostly gets the same elements, thousands of them each time. They
are read once, and take memory once.
"""

from __future__ import annotations

from collections.abc import Sequence
from sys import intern
from typing import Any, Final

from harness.redis.application.recording.resp import reply_of, shaped
from harness.redis.application.recording.server import Server

LONG: Final = 500  # bytes of a reply that is looked up
SHORT: Final = 40  # characters of a text that probably recurs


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
            return self._server.reply_to(f, words, shaped(name, reply_of(data)))
        known = self._long.get((data, words))
        if known is None:
            known = shared(self._server.reply_to(f, words, shaped(name, reply_of(data))))
            self._long[data, words] = known
        return known
