"""The commands of transactions: the ways to write a value, WATCH, and pipelines."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.client import RedisConnection, WrongReply, error_of_exec, replies, transaction
from harness.workloads.values import Values

# --- writes
# A value encodes the command that wrote it, so that a reader can find the write in the log. Some
# values pass through another key.

APART: Final = 100_000_000  # the distance between the ranges of values of two commands
SET, RENAME, COPY, MSET = range(4)
RPUSH, LMOVE = range(2)
OF_REGISTERS: Final = (SET, SET, SET, SET, SET, RENAME, COPY, MSET)
OF_LISTS: Final = (RPUSH, RPUSH, RPUSH, RPUSH, RPUSH, LMOVE)
NEVER: Final = 9 * APART  # values from here on must never be written


class Writes:
    """The commands that append to a list (`appends`), or else write a register."""

    def __init__(self, values: Values, *, appends: bool) -> None:
        self._values = values
        self._appends = appends

    def commands(self, name: str, number: int) -> Sequence[tuple[Any, ...]]:
        """Return the commands that write a number."""
        way, value, spare = number // APART, self._values.stored(number), f"{name}-"
        if self._appends:
            if way == LMOVE:
                return ("RPUSH", spare, value), ("LMOVE", spare, name, "LEFT", "RIGHT")
            return (("RPUSH", name, value),)
        if way == RENAME:
            return ("SET", spare, value), ("RENAME", spare, name)
        if way == COPY:
            return ("SET", spare, value), ("COPY", spare, name, "REPLACE")
        return (("MSET" if way == MSET else "SET", name, value),)

    def check(self, number: int, command: str, reply: Any) -> None:
        """Check the reply to the last of the commands. Raises `WrongReply`."""
        if command == "RPUSH":
            replies.integer(command, reply, least=1)
        elif command == "COPY":
            replies.integer(command, reply, least=1, most=1)
        elif command != "LMOVE":
            replies.ok(command, reply)
        elif self._values.number(command, reply) != number:
            raise WrongReply(command, reply, f"{number}, the element of the source list")

    def logged(self, name: str, number: int) -> tuple[str, ...]:
        """Return the effect that writing a number has in the log."""
        command, key, *_ = self.commands(name, number)[0]
        return command, key, str(number)


# --- WATCH

ABORTED: Final = "WATCH abort"
# How long keys are watched before MULTI. A pipeline sends all commands in one write.
PIPELINE: Final = "in one pipeline"
HELD_S: Final[Mapping[str, float]] = {
    "one by one": 0.0, "held for 20 ms": 0.02, "held for 100 ms": 0.1, "held for 1 s": 1.0,
}  # fmt: skip
WATCH_WAYS: Final = (PIPELINE, PIPELINE, *HELD_S)
# How a transaction is abandoned before the next one is sent.
DISCARDED: Final = "after DISCARD"
REFUSED: Final = "after EXECABORT"


async def send_watched(
    connection: RedisConnection,
    reads: Sequence[Sequence[Any]],
    writes: Sequence[Sequence[Any]],
    how: str,
) -> list[Any] | None:
    """Watch the keys of reads, read them, and send the writes as a transaction; return all replies,
    None if WATCH aborted the transaction. `how`: one of `WATCH_WAYS`."""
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
    `DISCARDED`, or `REFUSED` because a command lacks arguments. Errors are left to the transaction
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


# --- pipelines
# The commands around the transaction use a private key, so their replies are known in advance.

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
