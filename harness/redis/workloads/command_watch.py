"""WATCH before EXEC, on keys of any type: a transaction happens unless its key was changed.

The client itself changes the key in between, or gives it another time to live, or lets it expire.
So it is certain that EXEC must not happen, whatever other clients do. Where it only reads, EXEC may
happen, and then on what was read.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.errors import reason
from harness.redis.client import DEFINITE_CODES, RedisConnection, error_code, replies, with_roles
from harness.redis.workloads.command_arguments import Word, pick

WATCH: Final = "WATCH"
# Errors of a node that did not execute the command; other errors are replies of the command.
ROUTING: Final = DEFINITE_CODES["command"] - {"WRONGTYPE", "NOSCRIPT"}
EXPIRES_MS: Final = 30
PAUSE_S: Final = 0.06  # in which a key with that time to live expires
# What happens to the key between WATCH and MULTI, beside a read of all of it.
CHANGES: Final = (
    ("EXPIRE", "100000"), ("PERSIST",), ("PEXPIREAT", "4000000000000"), ("DEL",)
)  # fmt: skip


def draw_watched(
    rng: random.Random, key: str, look: Sequence[Word], change: Sequence[Word],
    write: Sequence[Word] | None, *, soon: bool,
) -> list[Any]:  # fmt: skip
    """Return [WATCH, key, the first command, that of the transaction]. The first one comes after
    WATCH, but for one that gives the key a short time to live. `look`: the command that reads all
    of the key, `change`: one that changes it, `write`: another one that names it, if there is any.
    `soon`: the key may expire."""
    share, (name, *more) = rng.random(), pick(rng, CHANGES)
    if share < 0.4:
        first = list(look)
    elif share < 0.7 and soon:
        first = ["PEXPIRE", key, str(EXPIRES_MS)]
    elif share < 0.8 and write is not None:
        first = list(write)
    else:
        first = [name, key, *more]
    return [WATCH, key, first, list(change)]


async def send_watched(
    connection: RedisConnection, asked: Sequence[Any], encode: Callable[[Word], bytes]
) -> tuple[list[Any], str | None]:
    """Send these commands; return [the reply to the first, that of EXEC], errors as exceptions, and
    the role of the node. `encode`: returns the bytes of a word."""
    _, key, first, inside = asked
    expires = first[0] == "PEXPIRE"
    ends: list[Any] = []
    try:
        if expires:
            await _send_first(connection, first, encode, ends)
        replies.ok(WATCH, await connection.call(WATCH, key))
        if not expires:
            await _send_first(connection, first, encode, ends)
        else:
            left = replies.integer("PTTL", await connection.call("PTTL", key))
            if ends[0] != 1 or not 0 < left <= EXPIRES_MS:
                # Before it was watched it expired, or somebody made it or gave it another time.
                replies.ok("UNWATCH", await connection.call("UNWATCH"))
                return [*ends, None], None
            await asyncio.sleep(PAUSE_S)
        sent = ("MULTI",), [*map(encode, inside)], ("EXEC",)
        (_, queued, done), role = await with_roles(connection, *sent)
        if isinstance(done, Exception):
            raise queued if isinstance(queued, Exception) else done
    except (rx.RedisError, OSError, EOFError) as e:
        await connection.close()  # it may still watch the key
        if ends:  # what the first command did is no part of what failed
            raise rx.ConnectionError(f"in a transaction: {reason(e)}") from e
        raise
    return [*ends, None if done is None else replies.array("EXEC", done, length=1)], role


async def _send_first(
    connection: RedisConnection, words: Sequence[Word], encode: Callable[[Word], bytes],
    ends: list[Any],
) -> None:  # fmt: skip
    """Send a command and add its reply. Raises the error of a node that did not execute it."""
    (reply,) = await connection.calls([*map(encode, words)])
    if isinstance(reply, Exception) and error_code(reply) in ROUTING:
        raise reply
    ends.append(reply)
