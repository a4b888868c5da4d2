"""Which simulated process reaches which point (`harness.points`), for those who wait for one."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from harness.simulation.process import PROCESS

Chooses = Callable[[int], bool]


class WatchedPoints:
    """Counts the points that the processes of a world reach."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._watching: dict[asyncio.Future[tuple[str, str]], tuple[Chooses, str | None]] = {}

    async def next(self, is_chosen: Chooses, named: str | None) -> tuple[str, str]:
        """See `CanWatchPoints.next_point`."""
        found: asyncio.Future[tuple[str, str]] = asyncio.get_running_loop().create_future()
        self._watching[found] = is_chosen, named
        try:
            return await found
        finally:
            del self._watching[found]

    def reached(self, point: str) -> None:
        """Note that the code that runs has reached a point."""
        process = PROCESS.get()
        if process is None:
            return
        for found, (is_chosen, named) in self._watching.items():
            if named in (None, point) and not found.done() and is_chosen(self._counts[point]):
                found.set_result((process.name, point))
        self._counts[point] += 1
