"""Transactions whose keys are watched, for an instant or for long, whatever happens to them; and
ones that are given up, after which no key is watched any more."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import RedisConnection, WrongReply, error_of_exec, replies, transaction

ABORTED: Final = "WATCH abort"
# For how long the keys are watched before MULTI. In a pipeline all commands go in one write.
PIPELINE: Final = "in one pipeline"
HELD_S: Final[Mapping[str, float]] = {
    "one by one": 0.0, "held for 20 ms": 0.02, "held for 100 ms": 0.1, "held for 1 s": 1.0,
}  # fmt: skip
WAYS: Final = (PIPELINE, PIPELINE, *HELD_S)
# How a transaction is given up before another one is sent.
DISCARDED: Final = "after DISCARD"
REFUSED: Final = "after EXECABORT"


async def send_watched(
    connection: RedisConnection,
    reads: Sequence[Sequence[Any]],
    writes: Sequence[Sequence[Any]],
    how: str,
) -> list[Any] | None:
    """Watch the keys of reads, read them, and send the writes as a transaction; return all replies,
    None if the transaction did not happen as a key was changed. `how`: one of `WAYS`."""
    keys = [read[1] for read in reads]
    try:
        if how == PIPELINE:
            return await _in_one_write(connection, keys, reads, writes)
        seen = []
        if how == "one by one":
            for key, read in zip(keys, reads, strict=True):
                replies.ok("WATCH", await connection.call("WATCH", key))
                seen.append(await connection.call(*read))
        else:
            replies.ok("WATCH", await connection.call("WATCH", *keys))
            for read in reads:
                seen.append(await connection.call(*read))
            await asyncio.sleep(HELD_S[how])
        result, _ = await transaction(connection, *writes)
        return None if result is None else [*seen, *result]
    except rx.RedisError:
        await connection.close()  # it may still watch keys, or queue commands
        raise


async def _in_one_write(
    connection: RedisConnection,
    keys: Sequence[str],
    reads: Sequence[Sequence[Any]],
    writes: Sequence[Sequence[Any]],
) -> list[Any] | None:
    watches = [("WATCH", key) for key in keys]
    found = await connection.calls(*watches, *reads, ("MULTI",), *writes, ("EXEC",))
    done, begin = found.pop(), len(keys) + len(reads)
    if isinstance(done, Exception):
        raise error_of_exec(found[begin], found[begin + 1 :], done)
    if done is None:
        return None
    replied = [*found, *replies.array("EXEC", done, length=len(writes))]
    error = next((reply for reply in replied if isinstance(reply, Exception)), None)
    if error is not None:  # others have taken effect
        raise rx.ConnectionError(f"in a transaction: {error}") from error
    expected = ["OK"] * len(keys), ["OK"] + ["QUEUED"] * len(writes)
    if (found[: len(keys)], found[begin:]) != expected:
        raise WrongReply("a pipeline of WATCH, MULTI and EXEC", found, "OK and QUEUED")
    return replied[len(keys) : begin] + replied[len(found) :]


async def give_up(connection: RedisConnection, write: Sequence[Any], how: str) -> None:
    """Watch a key, and begin a transaction that writes it, which must not happen. `how`:
    `DISCARDED`, or `REFUSED` as one of its commands lacks words. Errors are left to the transaction
    that follows, which gets them, too."""
    begin = ("WATCH", write[1]), ("MULTI",), write
    if how == DISCARDED:
        *_, reply = await connection.calls(*begin, ("DISCARD",))
        if not isinstance(reply, Exception):
            replies.ok("DISCARD", reply)
        return
    *_, reply = await connection.calls(*begin, ("HSET", write[1]), ("EXEC",))
    if not isinstance(reply, Exception):
        raise WrongReply("EXEC", reply, "EXECABORT, because a queued command was rejected")
