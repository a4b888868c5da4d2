"""WATCH transactions on keys of any type, for the workload `commands`.

Between WATCH and EXEC the client itself modifies the key, changes its TTL or lets it expire. EXEC
must then abort, whatever other clients do. If the client only reads the key, EXEC may succeed, but
only if the key still has the value that was read.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.errors import error_reason
from harness.plugins.fuzzers.commands.values import Word
from harness.plugins.fuzzers.generation.values import pick
from harness.plugins.fuzzers.server_info import query_clock_ms
from harness.redis.client import DEFINITE_CODES, RedisConnection, error_code, replies, with_roles
from harness.redis.client.support import is_declared_definite

WATCH: Final = "WATCH"
# Error codes with which a node refuses to execute a command. Any other error is checked as the
# command's reply.
NOT_EXECUTED_CODES: Final = DEFINITE_CODES["command"] - {"WRONGTYPE", "NOSCRIPT"}
SHORT_TTL_MS: Final = 30
# Delays between the expiry time and EXEC. After a short delay, the key is rarely deleted
# yet. The workload `blocking` also sends EXEC just before and at the expiry time.
EXPIRY_DELAYS_MS: Final = (2, 2, 8, 30)
# Commands that may modify the watched key between WATCH and MULTI.
KEY_CHANGES: Final = (("EXPIRE", "100000"), ("PERSIST",), ("PEXPIREAT", "4000000000000"), ("DEL",))


def generate_watched(
    rng: random.Random,
    key: str,
    read: Sequence[Word],
    change: Sequence[Word],
    write: Sequence[Word] | None,
    *,
    may_expire: bool,
) -> list[Any]:
    """Generate a WATCH scenario: [WATCH, key, first command, command inside MULTI/EXEC].

    The first command reads or modifies the key, outside the transaction. It is sent after WATCH,
    unless it sets a short TTL.

    Args:
        read: The command that reads the whole key.
        change: A command that changes the key.
        write: Another write that names the key, if there is one.
        may_expire: Whether the key may get a short TTL.
    """
    share, (name, *more) = rng.random(), pick(rng, KEY_CHANGES)
    if share < 0.4:
        first = list(read)
    elif share < 0.7 and may_expire:
        first = ["PEXPIRE", key, str(SHORT_TTL_MS)]
    elif share < 0.8 and write is not None:
        first = list(write)
    else:
        first = [name, key, *more]
    return [WATCH, key, first, list(change)]


def expiry_wait_s(steps: Sequence[Any]) -> float:
    """Return the longest time for which a WATCH scenario waits for its key to expire."""
    return (SHORT_TTL_MS + max(EXPIRY_DELAYS_MS)) / 1000 if steps[2][0] == "PEXPIRE" else 0.0


async def send_watched(
    connection: RedisConnection, steps: Sequence[Any], encode: Callable[[Word], bytes]
) -> tuple[list[Any], str | None]:
    """Send WATCH, one command and a transaction; return the replies and the node's role.

    `steps` is the result of `generate_watched`. The replies are those of the command before the
    transaction and of EXEC, with errors as exceptions. `encode` converts an argument to bytes.
    """
    _, key, first, queued_command = steps
    expires = first[0] == "PEXPIRE"
    first_replies: list[Any] = []
    try:
        if expires:
            await _send_first_command(connection, first, encode, first_replies)
        replies.ok(WATCH, await connection.call(WATCH, key))
        if not expires:
            await _send_first_command(connection, first, encode, first_replies)
        elif first_replies[0] != 1 or not await _await_expiry(connection, key, repr(steps)):
            replies.ok("UNWATCH", await connection.call("UNWATCH"))
            return [*first_replies, None], None
        sent = ("MULTI",), [*map(encode, queued_command)], ("EXEC",)
        (_, queued, exec_reply), role = await with_roles(connection, *sent)
        if isinstance(exec_reply, Exception):
            raise queued if isinstance(queued, Exception) else exec_reply
    except (rx.RedisError, OSError, EOFError) as e:
        await connection.close()  # the connection may still be watching the key
        # The command before the transaction was executed, so the outcome is not `fail`.
        if first_replies:
            raise rx.ConnectionError(f"in a transaction: {error_reason(e)}") from e
        raise
    return [
        *first_replies,
        None if exec_reply is None else replies.array("EXEC", exec_reply, length=1),
    ], role


async def _await_expiry(connection: RedisConnection, key: str, seed: str) -> bool:
    """Wait for a watched key to expire without accessing it again; return whether it has expired.

    The key lacks its short TTL if it expired before WATCH, or if another client changed it.
    """
    ttl_ms = replies.integer("PTTL", await connection.call("PTTL", key))
    if not 0 < ttl_ms <= SHORT_TTL_MS:
        return False
    began_ms = await query_clock_ms(connection)
    await asyncio.sleep((ttl_ms + pick(random.Random(seed), EXPIRY_DELAYS_MS)) / 1000)
    return await query_clock_ms(connection) > began_ms + ttl_ms + 1


async def _send_first_command(
    connection: RedisConnection,
    command: Sequence[Word],
    encode: Callable[[Word], bytes],
    first_replies: list[Any],
) -> None:
    """Send a command and append its reply. Raises the error if the node did not execute it."""
    (reply,) = await connection.calls([*map(encode, command)])
    if isinstance(reply, Exception) and (
        error_code(reply) in NOT_EXECUTED_CODES or is_declared_definite(connection, reply)
    ):
        raise reply
    first_replies.append(reply)
