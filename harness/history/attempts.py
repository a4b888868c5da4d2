"""A client's attempts to write, from which the check `availability` finds outages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from harness.history.recorded import Recorded


class Attempt(NamedTuple):
    """A write, a call to a client library, or an attempt to connect to a primary.

    Attributes:
        began: When the client started to wait for a result that was due, in ns.
        ended: When it stopped waiting, in ns.
        ok: Whether a write succeeded.
        key: A key of the write, which determines its shard; None if there is none.
        shard: The shard whose primary the client failed to connect to.
        caller: Identifies a sequential caller of a client library, whose outages count even while
            other callers succeed.
        connection: Identifies a connection on which the write succeeded or was refused. Continuous
            refusals count even while other connections succeed.
    """

    began: int
    ended: int
    ok: bool
    key: str | None = None
    shard: str = ""
    caller: int | None = None
    connection: int | None = None


@runtime_checkable
class ReportsAttempts(Protocol):
    """A workload whose clients also make attempts that are not operations of the history."""

    def write_attempts(self, recorded: Recorded, /) -> Sequence[Attempt]:
        """Return all attempts to write, in any order."""
        ...
