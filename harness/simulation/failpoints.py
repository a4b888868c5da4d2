"""Lets a nemesis wait until a simulated process reaches a failpoint (see `harness.points`)."""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from harness.simulation.process import PROCESS

HitFilter = Callable[[int], bool]
NameFilter = str | Callable[[str], bool] | None


class _Watch(NamedTuple):
    """The arguments of a pending call of `WatchedPoints.next`."""

    is_chosen: HitFilter
    named: NameFilter
    on_hit: Callable[[str], None] | None


class WatchedPoints:
    """Counts the failpoints that simulated processes reach, and wakes the tasks that await them."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._watching: dict[asyncio.Future[tuple[str, str]], _Watch] = {}

    async def next(
        self, is_chosen: HitFilter, named: NameFilter, on_hit: Callable[[str], None] | None = None
    ) -> tuple[str, str]:
        """Wait until a simulated process reaches a failpoint. Return the process and the failpoint.

        Args:
            is_chosen: Receives the number of earlier hits of a failpoint, and returns whether this
                hit ends the wait.
            named: The only failpoint to wait for, a predicate on its name, or None for any.
            on_hit: Called with the name of the process, before the process continues.
        """
        found: asyncio.Future[tuple[str, str]] = asyncio.get_running_loop().create_future()
        self._watching[found] = _Watch(is_chosen, named, on_hit)
        try:
            return await found
        finally:
            del self._watching[found]

    def reached(self, point: str) -> None:
        """Record that the running code has reached the failpoint `point`."""
        process = PROCESS.get()
        if process is None:
            return
        for found, (is_chosen, named, on_hit) in self._watching.items():
            matches = named(point) if callable(named) else named in (None, point)
            if matches and not found.done() and is_chosen(self._counts[point]):
                found.set_result((process.name, point))
                if on_hit is not None:
                    on_hit(process.name)
        self._counts[point] += 1
