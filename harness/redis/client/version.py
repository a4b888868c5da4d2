"""Queries the version of Redis or Valkey that a server reports."""

from __future__ import annotations

import redis.exceptions as rx

from harness.redis.client.connection import RedisConnection
from harness.redis.version import version_in_info


async def query_version(connection: RedisConnection) -> str:
    """Return a server's name and version, or an empty string if it does not report them."""
    try:
        info = str(await connection.call("INFO", "server"))
    except rx.ResponseError:
        return ""
    return version_in_info(info, imitated=True)
