"""Commands for transaction workloads: variants of writes, WATCH, and pipelines."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.history.values.routine_failures import WATCH_ABORT
from harness.redis.client import RedisConnection, WrongReply, error_of_exec, replies, transaction
from harness.redis.client.parsers import inside_exec
from harness.workloads.values import Values

# --- writes
# Each written number encodes the command that writes it, so that a read shows which command to
# expect in the log. RENAME, COPY and LMOVE first put the value in a temporary key.

VALUE_RANGE: Final = 100_000_000  # value // VALUE_RANGE identifies the writing command
SET, RENAME, COPY, MSET = range(4)
RPUSH, LMOVE = range(2)
REGISTER_WRITES: Final = (SET, SET, SET, SET, SET, RENAME, COPY, MSET)
LIST_WRITES: Final = (RPUSH, RPUSH, RPUSH, RPUSH, RPUSH, LMOVE)
# Values from here on are sent only in abandoned transactions, so no read may return them.
FORBIDDEN_VALUES: Final = 9 * VALUE_RANGE


class WriteCommands:
    """Builds the commands that append to a list or, if `appends` is false, write a register."""

    def __init__(self, values: Values, *, appends: bool) -> None:
        self._values = values
        self._appends = appends

    def commands(self, name: str, number: int) -> Sequence[tuple[Any, ...]]:
        """Return the commands that write `number` to the key `name`."""
        variant, value, temporary = number // VALUE_RANGE, self._values.stored(number), f"{name}-"
        if self._appends:
            if variant == LMOVE:
                return ("RPUSH", temporary, value), ("LMOVE", temporary, name, "LEFT", "RIGHT")
            return (("RPUSH", name, value),)
        if variant == RENAME:
            return ("SET", temporary, value), ("RENAME", temporary, name)
        if variant == COPY:
            return ("SET", temporary, value), ("COPY", temporary, name, "REPLACE")
        return (("MSET" if variant == MSET else "SET", name, value),)

    def check(self, number: int, command: str, reply: Any) -> None:
        """Check the reply to the last command that writes `number`. Raises `WrongReply`."""
        if command == "RPUSH":
            replies.integer(command, reply, least=1)
        elif command == "COPY":
            replies.integer(command, reply, least=1, most=1)
        elif command != "LMOVE":
            replies.ok(command, reply)
        elif self._values.number(command, reply) != number:
            raise WrongReply(command, reply, f"{number}, the element of the source list")

    def log_effect(self, name: str, number: int) -> tuple[str, ...]:
        """Return the (command, key, value) that writing `number` leaves in the transaction log."""
        command, key, *_ = self.commands(name, number)[0]
        return command, key, str(number)


# --- WATCH

ABORTED: Final = WATCH_ABORT
# The ways to send a transaction with WATCH: all commands in one pipeline, or one by one with a
# pause between WATCH and MULTI.
PIPELINE: Final = "in one pipeline"
WATCH_HOLD_S: Final[Mapping[str, float]] = {
    "one by one": 0.0,
    "held for 20 ms": 0.02,
    "held for 100 ms": 0.1,
    "held for 1 s": 1.0,
}
WATCH_VARIANTS: Final = (PIPELINE, PIPELINE, *WATCH_HOLD_S)
# Ways to abandon a transaction on a connection before the real transaction is sent.
DISCARDED: Final = "after DISCARD"
REFUSED: Final = "after EXECABORT"


async def send_watched(
    connection: RedisConnection,
    reads: Sequence[Sequence[Any]],
    writes: Sequence[Sequence[Any]],
    how: str,
) -> list[Any] | None:
    """WATCH and read keys, then send the writes as a transaction.

    Returns all replies, or None if WATCH aborted the transaction. `how` is one of `WATCH_VARIANTS`.
    """
    keys = [read[1] for read in reads]
    try:
        if how == PIPELINE:
            return await _send_watched_pipeline(connection, keys, reads, writes)
        read_replies = []
        if how == "one by one":
            for key, read in zip(keys, reads, strict=True):
                replies.ok("WATCH", await connection.call("WATCH", key))
                read_replies.append(await connection.call(*read))
        else:
            replies.ok("WATCH", await connection.call("WATCH", *keys))
            for read in reads:
                read_replies.append(await connection.call(*read))
            await asyncio.sleep(WATCH_HOLD_S[how])
        result, _ = await transaction(connection, *writes)
        return None if result is None else [*read_replies, *result]
    except rx.RedisError as e:
        await connection.close()  # the connection may still be inside WATCH or MULTI
        is_ask = isinstance(e, rx.AskError) and not isinstance(e, rx.MovedError)
        if is_ask and len({command[1] for command in (*reads, *writes)}) > 1:
            # ASK concerns the keys of one command. The importing node would also serve the other
            # commands, whose keys may not have migrated yet, and the migration would undo them.
            raise rx.TryAgainError(f"only some of the keys were redirected: {e}") from e
        raise


async def _send_watched_pipeline(
    connection: RedisConnection,
    keys: Sequence[str],
    reads: Sequence[Sequence[Any]],
    writes: Sequence[Sequence[Any]],
) -> list[Any] | None:
    watches = [("WATCH", key) for key in keys]
    responses = await connection.calls(*watches, *reads, ("MULTI",), *writes, ("EXEC",))
    exec_reply, multi_index = responses.pop(), len(keys) + len(reads)
    if isinstance(exec_reply, Exception):
        raise error_of_exec(responses[multi_index], responses[multi_index + 1 :], exec_reply)
    if exec_reply is None:
        return None
    all_replies = [*responses, *replies.array("EXEC", exec_reply, length=len(writes))]
    error = next((reply for reply in all_replies if isinstance(reply, Exception)), None)
    if error is not None:  # the other commands have taken effect, so the outcome is indeterminate
        raise rx.ConnectionError(f"in a transaction: {error}") from error
    expected = ["OK"] * len(keys), ["OK"] + ["QUEUED"] * len(writes)
    if (responses[: len(keys)], responses[multi_index:]) != expected:
        raise WrongReply("a pipeline of WATCH, MULTI and EXEC", responses, "OK and QUEUED")
    return all_replies[len(keys) : multi_index] + all_replies[len(responses) :]


async def abandon_transaction(connection: RedisConnection, write: Sequence[Any], how: str) -> None:
    """WATCH a key, queue a write to it, and abandon the transaction. The write must not happen.

    An error reply to DISCARD is ignored: its cause also makes the next transaction fail.

    Args:
        how: `DISCARDED` to send DISCARD, or `REFUSED` to make EXEC fail by queueing a command with
            too few arguments.
    """
    opening_commands = ("WATCH", write[1]), ("MULTI",), write
    if how == DISCARDED:
        *_, reply = await connection.calls(*opening_commands, ("DISCARD",))
        if not isinstance(reply, Exception):
            replies.ok("DISCARD", reply)
        return
    *_, reply = await connection.calls(*opening_commands, ("HSET", write[1]), ("EXEC",))
    if not isinstance(reply, Exception):
        raise WrongReply("EXEC", reply, "EXECABORT, because a queued command was rejected")


# --- pipelines
# The commands around the transaction use a private key, so their replies are known in advance.

IN_PIPELINE: Final = "in a pipeline"
PIPELINE_COMMANDS: Final = "ECHO SET INCR GET BLPOP STRLEN APPEND GETSET DEL PING"
BLOCK_TIMEOUT_S: Final = "0.01"


async def send_in_pipeline(
    connection: RedisConnection,
    private_key: str,
    commands: Sequence[Sequence[Any]],
    *,
    is_durable: bool,
) -> list[Any]:
    """Send a transaction in one pipeline with other commands, one of which blocks.

    Returns the transaction's replies. Raises the error of EXEC, the first error among the replies,
    or `WrongReply`.

    Args:
        private_key: A key in the same slot that does not exist.
        is_durable: Whether the server loses no write under any fault, so that the replies to the
            other commands must match exactly.
    """
    # Each command maps to its expected reply. BLPOP waits on an empty list until it times out, so
    # the server has to resume the pipeline after blocking.
    before = {
        ("ECHO", private_key): private_key,
        ("SET", private_key, "5"): "OK",
        ("INCR", private_key): 6,
        ("GET", private_key): "6",
        ("BLPOP", f"{private_key}-", BLOCK_TIMEOUT_S): None,
        ("STRLEN", private_key): 1,
    }
    after = {
        ("APPEND", private_key, "7"): 2,
        ("GETSET", private_key, "8"): "67",
        ("DEL", private_key): 1,
        ("PING",): "PONG",
    }
    multi_index, exec_index = len(before), len(before) + len(commands) + 1
    responses = await connection.calls(*before, ("MULTI",), *commands, ("EXEC",), *after)
    exec_reply = responses[exec_index]
    if isinstance(exec_reply, Exception):
        raise error_of_exec(
            responses[multi_index], responses[multi_index + 1 : exec_index], exec_reply
        )
    surrounding_replies = responses[:multi_index] + responses[exec_index + 1 :]
    # An error means that the node lost its role or the slot in the middle of the pipeline, so the
    # other replies are not predictable.
    refused = any(isinstance(each, Exception) for each in surrounding_replies)
    expected = [*before.values(), *after.values()]
    is_correct = (
        surrounding_replies == expected
        if is_durable
        else all(map(_has_expected_type, surrounding_replies, expected, strict=False))
    )
    if not refused and not is_correct:
        raise WrongReply("a pipeline", surrounding_replies, f"{expected}")
    if responses[multi_index:exec_index] != ["OK", *["QUEUED"] * len(commands)]:
        raise WrongReply(
            "a pipeline of MULTI and EXEC", responses[multi_index:exec_index], "OK and QUEUED"
        )
    results = list(replies.array("EXEC", exec_reply, length=len(commands)))
    for each in results:
        if isinstance(each, Exception):
            raise inside_exec(each)
    return results


def _has_expected_type(reply: Any, expected: Any) -> bool:
    """Return whether a reply is nil or has the expected type.

    Nothing more can be required of a server that may lose the key in the middle of the pipeline.
    """
    return reply is None or type(reply) is type(expected)
