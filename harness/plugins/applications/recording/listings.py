"""Identifies server-wide reads (KEYS, RANDOMKEY, DBSIZE, WAIT), and assembles SCAN iterations.

A SCAN iteration returns every key that existed from its first command to its last, and only keys
that existed at some time in between. It is therefore treated as one read that spans the whole
iteration. The server keeps no iteration state, so any connection can continue with the cursor.
"""

from typing import Any, Final

import msgspec

from harness.redis.resp import Command

LISTING: Final = frozenset({b"DBSIZE", b"KEYS", b"RANDOMKEY", b"WAIT"})
SCAN: Final = b"SCAN"
_INITIAL_CURSOR: Final = b"0"  # the cursor that starts and ends an iteration


class ScanIteration(msgspec.Struct):
    """One SCAN iteration.

    Attributes:
        called: When the first SCAN was sent.
        names: The keys returned so far, possibly with duplicates.
        replies: The number of replies so far.
    """

    called: int
    names: list[Any]
    replies: int = 0


class ScanTracker:
    """The SCAN iterations in progress, indexed by node, database, arguments and next cursor."""

    def __init__(self) -> None:
        self._open: dict[tuple[tuple[str, int], tuple[bytes, ...], bytes], ScanIteration] = {}

    @property
    def replies(self) -> int:
        """The number of replies that belong to unfinished iterations."""
        return sum(each.replies for each in self._open.values())

    def add_reply(
        self, place: tuple[str, int], args: Command, reply: Any, called: int
    ) -> ScanIteration | None:
        """Add a reply to SCAN, and return the iteration if this reply completes it.

        Args:
            place: The node and the database that were scanned.
            args: The SCAN command with its arguments.
            reply: The decoded reply: the next cursor and the key names.
            called: When the command was sent.
        """
        options = args[2:]
        new_iteration = ScanIteration(called, []) if args[1] == _INITIAL_CURSOR else None
        iteration = new_iteration or self._open.pop((place, options, args[1]), None)
        if iteration is None:  # the iteration's first SCAN was not recorded
            return None
        cursor, names = reply
        iteration.names += names
        iteration.replies += 1
        if cursor == _INITIAL_CURSOR:
            return iteration
        self._open[place, options, cursor] = iteration
        return None
