"""Which nodes are gone for good, and meant to be.

People test a failover of their own: they stop a primary, another node takes over, and the old one
never comes back. The run is decided without it then. It is not enough that a node is silent: one
that nobody has replaced may have crashed, which no valid run may hide.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from harness.db import Target
from harness.environments.protocol import CanRevive, CanStart, Environment
from harness.redis.client import ConnectFailed

TRIES, PAUSE_S = 3, 0.5


async def gone(target: Target, env: Environment, primaries: Iterable[str | None]) -> list[str]:
    """Return the nodes that were primaries, were replaced, and can't be reached. `primaries`: all
    that there were. Nodes that the harness itself can start are never meant to be gone."""
    if isinstance(env, CanStart | CanRevive):
        return []
    now = target.topology().primaries
    replaced = [node for node in dict.fromkeys(primaries) if node is not None and node not in now]
    return [node for node in replaced if not await _answers(target, env, node)]


async def _answers(target: Target, env: Environment, node: str) -> bool:
    for _ in range(TRIES):
        connection = target.open_to(node, env.client_hosts[0], readonly=True)
        try:
            await connection.open()
            return True
        except ConnectFailed:
            await asyncio.sleep(PAUSE_S)
        finally:
            await connection.close()
    return False
