"""Measures the clock error of the servers during a run.

The clocks of servers that were already running are unverified, and assuming an error of one second
would hide a key that expires 300 ms late. So the probe polls TIME while the clients run. What
matters is not a clock's absolute value, but that its offset from the harness's clock stays
constant. The times of each request and its reply bound that offset.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

import redis.exceptions as rx

from harness.history.events import ClocksSeen
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply, replies

POLL_INTERVAL_S: Final = 0.1
TIMEOUT_S: Final = 2.0
JITTER_NS: Final = 5_000_000  # samples within this margin of the fastest round trip count as fast

ConnectionFactory = Callable[[str], RedisConnection]
OffsetBounds = tuple[int, int]  # lower and upper bound of a clock's offset, in ns


class ClockProbe:
    """Polls TIME on the given nodes, and bounds the offset of each node's clock."""

    def __init__(
        self, nodes: Sequence[str], open_to: ConnectionFactory, now: Callable[[], int]
    ) -> None:
        """Create the probe.

        Args:
            open_to: Returns a new connection to a node.
            now: Returns the harness's clock, in ns.
        """
        self._open_to = open_to
        self._now = now
        self._samples: dict[str, list[OffsetBounds]] = {node: [] for node in nodes}

    @contextlib.asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Poll the nodes until the end of the block."""
        loop = asyncio.get_running_loop()
        tasks = [loop.create_task(self._poll_node(node)) for node in self._samples]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _poll_node(self, node: str) -> None:
        while True:
            connection = self._open_to(node)
            try:
                await connection.open()
                while True:
                    async with asyncio.timeout(TIMEOUT_S):
                        await self._sample(node, connection)
                    await asyncio.sleep(POLL_INTERVAL_S)
            except rx.ResponseError:
                return  # TIME is not permitted
            except ConnectFailed, rx.RedisError, OSError, TimeoutError, WrongReply, ValueError:
                await asyncio.sleep(POLL_INTERVAL_S)
            finally:
                await connection.close()

    async def _sample(self, node: str, connection: RedisConnection) -> None:
        sent = self._now()
        reply = await connection.call("TIME")
        received = self._now()
        seconds, micros = map(int, replies.array("TIME", reply, length=2))
        server_time = seconds * 1_000_000_000 + micros * 1000
        # The server read its clock at some instant between `sent` and `received`.
        self._samples[node].append((server_time - received, server_time - sent))

    def seen(self) -> ClocksSeen:
        """Return the bounds on the clock offset of each node that responded."""
        return ClocksSeen(
            ahead={
                node: offset_bounds(samples) for node, samples in self._samples.items() if samples
            }
        )


def offset_bounds(samples: Sequence[OffsetBounds]) -> OffsetBounds:
    """Combine a node's samples into bounds on its clock offset for the whole run.

    Samples with a fast round trip give the tightest bounds. A slow sample widens them only if it
    lies entirely outside, which shows that the offset changed.
    """
    max_fast_width = min(high - low for low, high in samples) + JITTER_NS
    lower = min(low for low, high in samples if high - low <= max_fast_width)
    upper = max(high for low, high in samples if high - low <= max_fast_width)
    for low, high in samples:
        if low > upper or high < lower:
            lower, upper = min(lower, low), max(upper, high)
    return lower, upper
