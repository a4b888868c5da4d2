"""Tests whether a shard accepts writes again after the faults.

Nodes may report that they are healthy before they accept writes. The test deletes a key that does
not exist, because any other write would be visible to clients and to the replica comparison.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from itertools import count, cycle

import redis.exceptions as rx

from harness.db import Database
from harness.errors import EnvironmentFailed, error_reason
from harness.redis.client import ConnectFailed, RedisConnection, error_code
from harness.redis.client.errors import ROUTING_CODES
from harness.redis.client.support import is_declared_definite
from harness.topology import Shard, slot_of

TIMEOUT_S, RETRY_S = 1.0, 0.05
TLS_TIMEOUT_S = 5.0  # each attempt includes a handshake, and possibly the renewal of a token
WRITE_REFUSAL_CODES = frozenset(
    {"READONLY", "LOADING", "MASTERDOWN", "NOREPLICAS", "MISCONF", "OOM", *ROUTING_CODES}
)
KEY_INFIX = "recovered:"  # identifies the probe's keys


async def await_write(
    database: Database,
    open_to: Callable[[str], RedisConnection],
    now: Callable[[], int],
    shard: Shard,
    deadline: int,
    sent: Counter[str],
    prefix: str = "harness:",
) -> None:
    """Wait until a shard's primary, or any node of a leaderless database, accepts a write.

    Args:
        sent: Incremented, by node, for each DEL that the probe sends.
        prefix: The prefix of the key, without a hash tag if there are several shards.

    Raises:
        EnvironmentFailed: If `now()` passes the deadline.
    """
    error = "no node is known to be the primary"
    any_node = cycle(shard.nodes)
    while now() < deadline:
        current = database.topology().shard_named(shard.name)
        if current is None or not current.slots:
            return  # the shard's slots have migrated in the meantime
        node = next(any_node) if database.leaderless else current.primary
        if node is not None:
            keys = (f"{prefix}{KEY_INFIX}{i}" for i in count())
            key = next(key for key in keys if current.serves(slot_of(key)))
            connection = open_to(node)
            timeout_s = TLS_TIMEOUT_S if connection.credentials.tls else TIMEOUT_S
            try:
                async with asyncio.timeout(timeout_s):
                    await connection.open()
                    sent[node] += 1
                    await connection.call("DEL", key)
                return
            except (ConnectFailed, rx.RedisError, OSError, TimeoutError) as e:
                if isinstance(e, rx.ResponseError) and not (
                    error_code(e) in WRITE_REFUSAL_CODES or is_declared_definite(connection, e)
                ):
                    return  # the server has no DEL, or this user may not send it
                error = f"{node}: {error_reason(e)}"
            finally:
                await connection.close()
        await asyncio.sleep(RETRY_S)
    raise EnvironmentFailed(f"shard {shard.name} does not accept writes: {error}")
