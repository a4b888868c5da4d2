"""Queries the version of Redis or Valkey that a server reports."""

from __future__ import annotations

import redis.exceptions as rx

from harness.redis.client.connection import RedisConnection


async def query_version(connection: RedisConnection) -> str:
    """Return a server's name and version, or an empty string if it does not report them."""
    try:
        info = str(await connection.call("INFO", "server"))
    except rx.ResponseError:
        return ""
    for name in ("valkey", "redis"):
        for line in info.splitlines():
            if line.startswith(f"{name}_version:"):
                return f"{name} {line.partition(':')[2].strip()}"
    return ""
