"""Variants of a single read. A server that delays replies until a commit must delay each one."""

from collections.abc import Mapping
from typing import Any, Final

from harness.redis.client import RedisConnection, replies, unwatched_transaction, with_role
from harness.redis.requirements import TRANSACTION
from harness.workloads.base import companion_key

MGET: Final = "MGET"  # a command with several keys
EXEC: Final = "EXEC"  # a read-only transaction
GETEX: Final = "GETEX"  # a write command that changes nothing
VARIANT_COMMANDS: Final[Mapping[str, str]] = {MGET: "MGET", EXEC: TRANSACTION, GETEX: "GETEX"}


def describe_read(how: str | None, key: str) -> str:
    """Return a read that was sent in the variant `how`, for a drawing."""
    texts = {MGET: f"MGET … {key}", EXEC: f"GET {key} in MULTI", GETEX: f"GETEX {key}"}
    return texts.get(how or "", f"GET {key}")


async def send_read(
    connection: RedisConnection, how: str | None, key: str
) -> tuple[Any, str | None]:
    """Read a string in the variant `how`, or with GET. Return its value and the node's role."""
    if how == MGET:
        values, role = await with_role(connection, "MGET", companion_key(key), key)
        return replies.array("MGET", values, length=2)[1], role
    if how == EXEC:
        (value,), role = await unwatched_transaction(connection, ("GET", key))
        return value, role
    return await with_role(connection, "GETEX" if how == GETEX else "GET", key)
