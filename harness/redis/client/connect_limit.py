"""Connections are opened a few at a time.

Connecting costs this process milliseconds. If a thousand clients connect at once, all are late,
give up and begin again, so that none ever succeeds: at the start, and after each fault that ends
their connections. To give them more time was rejected: a client that waits for a dead server is not
there when another one takes over.
"""

from __future__ import annotations

import asyncio
from typing import Final

from harness.redis.client.connection import ConnectFailed, RedisConnection

AT_ONCE: Final = 16  # to each node


class Turns:
    """Whose turn it is to connect to a node. All clients of a run share them."""

    def __init__(self) -> None:
        self._of: dict[str, asyncio.Semaphore] = {}

    async def open(self, node: str, connection: RedisConnection, within_s: float) -> None:
        """Open a connection to a node when its turn has come. Raises `ConnectFailed`, also if it
        does not come in time."""
        turn = self._of.setdefault(node, asyncio.Semaphore(AT_ONCE))
        if turn.locked():
            try:
                async with asyncio.timeout(within_s):
                    await turn.acquire()
            except TimeoutError as e:
                why = f"the harness was still connecting other clients to {node}"
                raise ConnectFailed(why) from e
        else:
            await turn.acquire()
        try:
            await connection.open()
        finally:
            turn.release()
