"""How far the clocks of servers go wrong, as a run sees it.

Nobody has checked the clocks of servers that run already, and a second of doubt hides every key
that lives 300 ms too long. So while clients use them, the nodes are asked for the time again and
again. What counts is not what a clock shows but that it goes on as the harness' own does: each
answer bounds the distance between the two, by the times of the question and of the answer.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import redis.exceptions as rx

from harness.history.events import ClocksSeen
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies

EVERY_S: Final = 0.1
TIMEOUT_S: Final = 2.0
JITTER_NS: Final = 5_000_000  # answers that took so much longer than the quickest are as good

Open = Callable[[str], RedisConnection]
Bounds = tuple[int, int]  # of a clock's distance from the harness' own, in ns


class Clocks:
    """The answers of some nodes to TIME."""

    def __init__(self, nodes: Sequence[str], open_to: Open, now: Callable[[], int]) -> None:
        """`open_to(node)`: returns a new connection. `now`: the harness' own clock, in ns."""
        self._open_to = open_to
        self._now = now
        self._seen: dict[str, list[Bounds]] = {node: [] for node in nodes}

    @contextlib.asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Ask the nodes until the end of the block."""
        loop = asyncio.get_running_loop()
        tasks = [loop.create_task(self._watch(node)) for node in self._seen]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _watch(self, node: str) -> None:
        while True:
            connection = self._open_to(node)
            try:
                await connection.open()
                while True:
                    async with asyncio.timeout(TIMEOUT_S):
                        await self._ask(node, connection)
                    await asyncio.sleep(EVERY_S)
            except rx.ResponseError:
                return  # nobody may ask
            except (ConnectFailed, rx.RedisError, OSError, TimeoutError, WrongReply, ValueError):
                await asyncio.sleep(EVERY_S)
            finally:
                await connection.close()

    async def _ask(self, node: str, connection: RedisConnection) -> None:
        asked = self._now()
        reply = await connection.call("TIME")
        answered = self._now()
        seconds, micros = map(int, replies.array("TIME", reply, length=2))
        its = seconds * 1_000_000_000 + micros * 1000
        self._seen[node].append((its - answered, its - asked))

    def seen(self) -> ClocksSeen:
        """Return by how much the clock of each node that answered was ahead."""
        return ClocksSeen(ahead={node: union(its) for node, its in self._seen.items() if its})


def union(answers: Sequence[Bounds]) -> Bounds:
    """Return bounds that hold for all of the time: those of the quick answers, and of slow ones
    that show another distance."""
    quick = min(high - low for low, high in answers) + JITTER_NS
    least = min(low for low, high in answers if high - low <= quick)
    most = max(high for low, high in answers if high - low <= quick)
    for low, high in answers:
        if low > most or high < least:
            least, most = min(least, low), max(most, high)
    return least, most
