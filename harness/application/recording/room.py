"""How much memory a verdict on a recording may take.

The judgement has all commands in memory, and an application may say any number. What is too much is
left out at the end, and said: a machine without memory would kill the harness, and with it the
verdict on everything.
"""

from __future__ import annotations

from typing import Final

from harness.application.recording.frames import REPLY, REQUEST, Frame
from harness.application.recording.replies import LONG

MOST_BYTES: Final = 6 << 30
_COMMAND: Final = 1700  # bytes of memory for a command, and for each line of it and of its reply
_LINE: Final = 50


class Room:
    """The room for the commands of a recording. `most`: bytes. `operations`: how many short
    operations fit."""

    def __init__(self, most: int) -> None:
        self.operations = most // (_COMMAND + 6 * _LINE)
        self._left = most
        self._long: set[int] = set()  # the hashes of long replies

    def has(self, frame: Frame) -> bool:
        """Take the room that a frame needs; return whether there was enough."""
        if frame.kind == REQUEST:
            self._left -= _COMMAND
        if frame.kind in (REQUEST, REPLY) and not self._is_known(frame):
            self._left -= _LINE * frame.data.count(b"\r\n")
        return self._left >= 0

    def _is_known(self, frame: Frame) -> bool:
        """Return whether a long reply came before, so that it takes no more room."""
        if frame.kind != REPLY or len(frame.data) < LONG:
            return False
        known = hash(frame.data) in self._long
        self._long.add(hash(frame.data))
        return known
