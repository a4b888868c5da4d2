"""Chooses how each operation's commands are written to the socket.

Servers have separate code for a command that arrives alone, in a pipeline, or in parts. If every
read were pipelined with ROLE, a run would never test the path that serves ordinary clients.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

from harness.history.operations import Framing
from harness.redis.info import parse_info_fields

BARE_SHARE: Final = 1 / 2
CONFIRMED_SHARE: Final = 1 / 8  # replaces BARE_SHARE where the role costs another round trip
SPLIT_SHARE: Final = 1 / 32
# Lets a real server read the first part. The simulator delivers each write separately anyway.
SPLIT_PAUSE_S: Final = 0.001

REPLICATION_INFO: Final = ("INFO", "replication")


class Framer:
    """The framing of one worker's current operation.

    Attributes:
        needs_role: Whether a replica may legally serve the worker's operations with stale data.
        pause_s: The delay between the parts of a split write.
        is_bare: Whether to omit ROLE; see `with_roles`.
        is_split: Whether to send each request in two writes.
        used: The framing that was applied so far, for `Op.framing`.
    """

    def __init__(self, rng: random.Random, *, needs_role: bool, simulated: bool) -> None:
        self._rng = rng
        self._bare_share = CONFIRMED_SHARE if needs_role else BARE_SHARE
        self.needs_role = needs_role
        self.pause_s = 0.0 if simulated else SPLIT_PAUSE_S
        self.is_bare = self.is_split = False
        self.used: Framing | None = None
        self._position = 0.0

    def begin(self, *, for_primary: bool, is_read: bool) -> None:
        """Choose the next operation's framing. An operation for a named node keeps its ROLE."""
        # A failed confirmation discards the reply, which would hide the loss of a write.
        may_omit_role = for_primary and (is_read or not self.needs_role)
        self.is_bare = self._rng.random() < self._bare_share and may_omit_role
        self._position = self._rng.random() / SPLIT_SHARE
        self.is_split = self._position < 1
        self.used = None

    def split_offset(self, size: int) -> int:
        """Return an offset strictly inside `size` bytes."""
        return 1 + int(self._position * (size - 1))


def splittable(commands: Sequence[Sequence[Any]], *, fenced: bool) -> Sequence[Sequence[Any]]:
    """Return the leading commands within which a write may be split.

    Callers rely on a pipeline being executed without a role change in between, so the first part
    must execute nothing. It may queue commands only on a fenced target, because old versions of
    Redis execute queued writes after a demotion.
    """
    if fenced and commands[0][0] == "MULTI":
        ends = (i for i, command in enumerate(commands, 1) if command[0] in ("EXEC", "DISCARD"))
        return commands[: next(ends, len(commands))]
    return commands[:1]


def primary_term(info: object) -> str | None:
    """Return a primary's replication id from its reply to INFO, or None if that proves nothing.

    Each promotion creates a new id, so two equal results on one connection prove that the node was
    the primary in between. A server without `master_replid2` may keep one id for its lifetime.
    """
    fields = parse_info_fields(info)
    if fields.get("role") != "master" or "master_replid2" not in fields:
        return None
    return fields.get("master_replid") or None
