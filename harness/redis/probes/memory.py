"""Reads how much of their `maxmemory` running servers have left."""

import asyncio
from collections.abc import Callable
from typing import Final

import redis.exceptions as rx

from harness.db import MemoryLimit
from harness.errors import EnvironmentFailed, error_reason
from harness.redis.client import ConnectFailed, RedisConnection, WrongReply
from harness.redis.info import key_counts, number_in, parse_info_fields
from harness.redis.probes.existing_data import QUERY_TIMEOUT_S, setting

# A hash table doubles in one step when its keys reach a power of two. The memory for that step
# counts as used once fewer than this many keys are missing.
KEYS_BEFORE_RESIZE: Final = 20_000
RESIZE_BYTES_PER_KEY: Final = 32  # two 8-byte buckets, in the tables of keys and of expiry times


class MemoryProbe:
    """Polls nodes. `connect` returns an unopened connection.

    A connection stays open only while its node has memory to spare, because its buffers count
    towards the limit.
    """

    def __init__(self, connect: Callable[[str], RedisConnection]) -> None:
        self._connect = connect
        self._connections: dict[str, RedisConnection] = {}

    async def limit(self, node: str) -> MemoryLimit | None:
        """Return a node's state; None if it reports no limit. Raises `EnvironmentFailed`."""
        limit = None
        try:
            async with asyncio.timeout(QUERY_TIMEOUT_S):
                if node not in self._connections:
                    self._connections[node] = self._connect(node)
                    await self._connections[node].open()
                limit = await _query_limit(self._connections[node])
        except (ConnectFailed, rx.RedisError, OSError, WrongReply) as e:
            raise EnvironmentFailed(error_reason(e)) from e
        finally:
            is_done = limit is None or limit.is_nearly_reached
            if is_done and (connection := self._connections.pop(node, None)):
                await connection.close()
        return limit

    async def close(self) -> None:
        while self._connections:
            await self._connections.popitem()[1].close()


async def _query_limit(connection: RedisConnection) -> MemoryLimit | None:
    (reply,) = await connection.calls(("INFO", "memory"))
    if isinstance(reply, Exception):
        configured = await setting(connection, "maxmemory") or ""
        return MemoryLimit(None) if configured.isdecimal() and int(configured) else None
    memory = parse_info_fields(reply)
    if not (limit := number_in(memory, "maxmemory")):
        return None
    evicts = memory.get("maxmemory_policy") != "noeviction"
    if (used := number_in(memory, "used_memory")) is None:
        return MemoryLimit(None, evicts)
    used -= number_in(memory, "mem_not_counted_for_evict") or 0
    (keyspace,) = await connection.calls(("INFO", "keyspace"))
    counts = key_counts(parse_info_fields(keyspace))
    keys = counts.get(0, 0)
    capacity = 1 << max(0, keys - 1).bit_length()
    resize = capacity * RESIZE_BYTES_PER_KEY if capacity - keys < KEYS_BEFORE_RESIZE else 0
    return MemoryLimit(limit - used - resize, evicts, sum(counts.values()))
