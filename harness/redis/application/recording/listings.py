"""Commands that tell of the server: KEYS, RANDOMKEY, DBSIZE, WAIT, and iterations with SCAN.

An iteration returns every key that was there from its first command to its last, and no other than
one that was there at some time. So it is a single read, which takes as long. A server keeps nothing
of it: whoever sends the cursor goes on with it, on any connection.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from harness.redis.resp import Command

LISTING: Final = frozenset({b"DBSIZE", b"KEYS", b"RANDOMKEY", b"WAIT"})
SCAN: Final = b"SCAN"
_BEGIN: Final = b"0"  # the cursor, and that of the end


class Iteration(msgspec.Struct):
    """`called`: when it began. `names`: the keys so far, some perhaps twice. `replies`: how many
    there were."""

    called: int
    names: list[Any]
    replies: int = 0


class Iterations:
    """The iterations under way, by where they take place, their arguments and the next cursor."""

    def __init__(self) -> None:
        self._open: dict[tuple[tuple[str, int], tuple[bytes, ...], bytes], Iteration] = {}

    @property
    def replies(self) -> int:
        """How many replies were those of iterations that have not ended."""
        return sum(each.replies for each in self._open.values())

    def take(
        self, place: tuple[str, int], words: Command, reply: Any, called: int
    ) -> Iteration | None:
        """Take a reply to SCAN; return the iteration if it ends with that. `place`: the node, and
        the database."""
        rest = words[2:]
        new = Iteration(called, []) if words[1] == _BEGIN else None
        iteration = new or self._open.pop((place, rest, words[1]), None)
        if iteration is None:  # it began before the recording
            return None
        cursor, names = reply
        iteration.names += names
        iteration.replies += 1
        if cursor == _BEGIN:
            return iteration
        self._open[place, rest, cursor] = iteration
        return None
