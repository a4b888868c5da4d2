"""Lets a nemesis wait until a simulated process reaches a failpoint (see `harness.points`)."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from harness.simulation.process import PROCESS

HitFilter = Callable[[int], bool]


class WatchedPoints:
    """Counts the failpoints that simulated processes reach, and wakes the tasks that await them."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._watching: dict[asyncio.Future[tuple[str, str]], tuple[HitFilter, str | None]] = {}

    async def next(self, is_chosen: HitFilter, named: str | None) -> tuple[str, str]:
        """Wait until a simulated process reaches a failpoint. Return the process and the failpoint.

        Args:
            is_chosen: Receives the number of earlier hits of a failpoint, and returns whether this
                hit ends the wait.
            named: The only failpoint to wait for, or None for any.
        """
        found: asyncio.Future[tuple[str, str]] = asyncio.get_running_loop().create_future()
        self._watching[found] = is_chosen, named
        try:
            return await found
        finally:
            del self._watching[found]

    def reached(self, point: str) -> None:
        """Record that the running code has reached the failpoint `point`."""
        process = PROCESS.get()
        if process is None:
            return
        for found, (is_chosen, named) in self._watching.items():
            if named in (None, point) and not found.done() and is_chosen(self._counts[point]):
                found.set_result((process.name, point))
        self._counts[point] += 1
