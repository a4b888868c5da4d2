"""Clients in WAIT, until enough replicas have applied their last write."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Protocol

from harness.points import sometimes
from targets.memorydb_py.node.connection import Connection

Reply = Callable[[int], object]  # makes it of the number of replicas


class Log(Protocol):
    """The log, as WAIT uses it."""

    committed: int

    def wait_for(self, position: int, then: Callable[[int], None]) -> None:
        """Call `then` once the position is committed."""
        ...


class Wait:
    """A client in WAIT, until `wanted` replicas have applied the entry at `position`."""

    def __init__(self, session: Connection, position: int, wanted: int, reply: Reply) -> None:
        self.reply = reply
        self.session = session
        self.position = position
        self.wanted = wanted
        self.timer: asyncio.TimerHandle | None = None


class Waits:
    """Clients in WAIT. `positions`: the last position that each replica has applied.

    The time-out of WAIT begins when the client's last write is committed.
    """

    def __init__(self, log: Log, report_at: Callable[[int], None]) -> None:
        """`report_at`: has replicas report when they have applied a position."""
        self.positions: Mapping[str, int] = {}
        self._log = log
        self._report_at = report_at
        self._waits: dict[int, Wait] = {}  # by session

    def __contains__(self, session: Connection) -> bool:
        return session.number in self._waits

    def reached(self, position: int) -> int:
        """Return how many replicas have applied the entry at a position."""
        return sum(applied >= position for applied in self.positions.values())

    def add(self, session: Connection, wanted: int, timeout_ms: int, reply: Reply = int) -> None:
        """Block a session until enough replicas have applied its last write, or its time-out."""
        wait = self._waits[session.number] = Wait(session, session.written, wanted, reply)
        session.block()
        if self.reached(wait.position) < wanted:
            sometimes("WAIT had to wait for replicas")
            self._report_at(wait.position)

        def begin(committed: int) -> None:
            if self._waits.get(session.number) is not wait:
                return
            if timeout_ms:
                loop = asyncio.get_running_loop()
                wait.timer = loop.call_later(timeout_ms / 1000, self._end, wait)
            if self.reached(wait.position) >= wanted:
                self._end(wait)

        if wait.position <= self._log.committed:
            begin(self._log.committed)
        else:
            self._log.wait_for(wait.position, begin)

    def _end(self, wait: Wait) -> None:
        self.forget(wait.session)
        if self.reached(wait.position) < wait.wanted:
            sometimes("WAIT ended with fewer replicas than it wanted")
        wait.session.reply(wait.reply(self.reached(wait.position)))
        wait.session.unblock()

    def forget(self, session: Connection) -> None:
        """End a session's WAIT, if it is in one, without a reply."""
        wait = self._waits.pop(session.number, None)
        if wait is not None and wait.timer is not None:
            wait.timer.cancel()

    def moved(self, positions: Mapping[str, int]) -> None:
        """Set the positions that replicas have applied; end each WAIT that is satisfied now."""
        self.positions = positions
        for wait in list(self._waits.values()):
            if wait.position <= self._log.committed and self.reached(wait.position) >= wait.wanted:
                self._end(wait)
