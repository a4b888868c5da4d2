"""Limits the memory that checking a recording takes.

The full check keeps all its commands in memory, and an application may send any number. Commands
beyond the budget are omitted, and the run reports that. Otherwise the kernel could kill the
harness, and there would be no verdict at all.
"""

from typing import Final

from harness.plugins.applications.recording.frames import REPLY, REQUEST, Batch
from harness.plugins.applications.recording.replies import MIN_CACHED_REPLY_BYTES

MAX_BYTES: Final = 6 << 30
# The estimated memory for each command, in addition to the cost of each of its RESP lines.
_COMMAND_BYTES: Final = 1700
_LINE_BYTES: Final = 50  # The estimated memory for each RESP line of a command or reply.


class MemoryBudget:
    """Estimates the memory that the frames read so far need, and enforces a limit.

    Attributes:
        operations: How many short operations fit into the budget.
    """

    def __init__(self, max_bytes: int) -> None:
        self.operations = max_bytes // (_COMMAND_BYTES + 6 * _LINE_BYTES)
        self._bytes_left = max_bytes
        self._long_reply_hashes: set[int] = set()  # The hashes of the long replies so far.

    def charge(self, batch: Batch) -> int:
        """Deduct recorded requests or replies from the budget; return how many of them fit."""
        for index, data in enumerate(batch.data):
            if batch.kind == REQUEST:
                self._bytes_left -= _COMMAND_BYTES + _LINE_BYTES * data.count(b"\r\n")
            elif batch.kind == REPLY and not self._is_repeated_long_reply(data):
                self._bytes_left -= _LINE_BYTES * data.count(b"\r\n")
            if self._bytes_left < 0:
                return index
        return len(batch.data)

    def _is_repeated_long_reply(self, reply: bytes) -> bool:
        """Return whether a long reply occurred before.

        Equal long replies share one object in memory.
        """
        if len(reply) < MIN_CACHED_REPLY_BYTES:
            return False
        known = hash(reply) in self._long_reply_hashes
        self._long_reply_hashes.add(hash(reply))
        return known
