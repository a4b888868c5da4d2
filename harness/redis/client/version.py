"""Queries the version of Redis or Valkey that a server reports."""

import redis.exceptions as rx

from harness.redis.client.connection import RedisConnection
from harness.redis.info import parse_info_fields
from harness.redis.version import version_in_info


async def query_version(connection: RedisConnection) -> str:
    """Return a server's name and version, or an empty string if it does not report them."""
    try:
        info = parse_info_fields(await connection.call("INFO", "server"))
    except rx.ResponseError:
        return ""
    return version_in_info(info, imitated=True)


async def query_hello_version(connection: RedisConnection) -> str:
    """Return the name and version from HELLO, which no ACL can deny. Raises `RedisError`."""
    match await connection.call("HELLO", 2):
        case ["server", "redis" | "valkey" as name, "version", version, *_]:
            return f"{name.capitalize()} {version}"
    return ""
