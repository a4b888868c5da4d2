"""Measures the harness's own scheduling delay, which is not the database's fault."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Final

from harness.history.event_types.observations import Stall, StallsSeen

HEARTBEAT_S: Final = 0.02
MIN_STALL_NS: Final = 50_000_000  # a heartbeat that is later than this counts as a stall
STALLS_PER_LINE: Final = 100  # a line of the history has a size limit


class StallMeter:
    """Records the delays of a periodic timer.

    Do not start it in a simulation, which never stalls, and in which a periodic timer would hide a
    deadlock.

    Attributes:
        total_ns: The sum of the stalls so far.
    """

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self._stalls: list[Stall] = []
        self._timer: asyncio.TimerHandle | None = None
        self.total_ns = 0

    def start(self) -> None:
        self._beat(self._now())

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _beat(self, due: int) -> None:
        now = self._now()
        if now - due > MIN_STALL_NS:
            self._stalls.append(Stall(due, now))
            self.total_ns += now - due
        next_due = now + round(HEARTBEAT_S * 1e9)
        self._timer = asyncio.get_running_loop().call_later(HEARTBEAT_S, self._beat, next_due)

    def events(self) -> Iterator[StallsSeen]:
        """Stop, and yield the stalls. Yields nothing before `start`, or when called again."""
        if self._timer is not None:
            self.stop()
            self._timer = None
            for first in range(0, len(self._stalls) or 1, STALLS_PER_LINE):
                yield StallsSeen(stalls=self._stalls[first : first + STALLS_PER_LINE])
