"""A transaction in the middle of a pipeline, with commands on a key that nobody else uses: so the
replies to these are known, and one of another command, or another state, is a violation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from harness.redis.client import RedisConnection, WrongReply, error_of_exec, replies

IN_PIPELINE: Final = "in a pipeline"
BLOCKS_S: Final = "0.01"


async def in_pipeline(
    connection: RedisConnection, own: str, commands: Sequence[Sequence[Any]], *, keeps: bool
) -> list[Any]:
    """Send a transaction in one write with other commands, one of which blocks; return its replies.
    `own`: a key of the same slot that is not there. `keeps`: the server loses no write, whatever
    happens to it meanwhile. Raises the error of EXEC, or the first among the replies, and
    `WrongReply`."""
    before = {
        ("ECHO", own): own, ("SET", own, "5"): "OK", ("INCR", own): 6, ("GET", own): "6",
        ("BLPOP", f"{own}-", BLOCKS_S): None, ("STRLEN", own): 1,
    }  # fmt: skip
    after = {
        ("APPEND", own, "7"): 2,
        ("GETSET", own, "8"): "67",
        ("DEL", own): 1,
        ("PING",): "PONG",
    }
    first, last = len(before), len(before) + len(commands) + 1
    found = await connection.calls(*before, ("MULTI",), *commands, ("EXEC",), *after)
    done = found[last]
    if isinstance(done, Exception):
        raise error_of_exec(found[first], found[first + 1 : last], done)
    others = found[:first] + found[last + 1 :]
    refused = any(isinstance(each, Exception) for each in others)  # the node lost its role, or slot
    expected = [*before.values(), *after.values()]
    right = others == expected if keeps else all(map(_is_like, others, expected))
    if not refused and not right:
        raise WrongReply("a pipeline", others, f"{expected}")
    if found[first:last] != ["OK", *["QUEUED"] * len(commands)]:
        raise WrongReply("a pipeline of MULTI and EXEC", found[first:last], "OK and QUEUED")
    results = list(replies.array("EXEC", done, length=len(commands)))
    for each in results:
        if isinstance(each, Exception):
            raise each
    return results


def _is_like(reply: Any, expected: Any) -> bool:
    """Return whether a reply may be that of a command whose key is gone, or begins anew."""
    return reply is None or type(reply) is type(expected)
