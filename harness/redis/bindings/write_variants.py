"""Variants of a single write. A WAIT that follows must cover the write in every variant."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final

import redis.exceptions as rx

from harness.history.operations import Pair
from harness.history.values.exchanges import Exchange
from harness.history.values.keyed_values import optional_number_of
from harness.redis.bindings.transaction_scripts import ScriptRunner
from harness.redis.client import (
    ConnectFailed,
    Form,
    RedisConnection,
    WrongReply,
    unwatched_transaction,
)
from harness.redis.requirements import TRANSACTION
from harness.workloads.base import companion_key

EXEC: Final = "EXEC"
EXEC_WITH_ERROR: Final = "EXEC with an error"
SCRIPT: Final = "EVAL"
FAILING_SCRIPT: Final = "EVAL that fails"
BEFORE_NO_OP: Final = "before a write that changes nothing"
WOKEN: Final = "BLMOVE that was woken"
# Half of the writes are plain (None): one command, sent on its own.
WRITE_VARIANTS: Final = (
    None,
    None,
    None,
    None,
    None,
    EXEC,
    EXEC_WITH_ERROR,
    SCRIPT,
    FAILING_SCRIPT,
    BEFORE_NO_OP,
)
FORMS: Final[Mapping[str, Form]] = {
    EXEC: "exec",
    EXEC_WITH_ERROR: "exec",
    SCRIPT: "plain-script",
    FAILING_SCRIPT: "plain-script",
}
VARIANT_COMMANDS: Final[Mapping[str, str]] = {
    EXEC: TRANSACTION,
    EXEC_WITH_ERROR: f"{TRANSACTION} HSET",
    SCRIPT: "EVAL",
    FAILING_SCRIPT: "EVAL HSET",
    BEFORE_NO_OP: "DEL",
}
OPTIONAL_COMMANDS: Final[Mapping[str, str]] = {
    "writes in transactions": TRANSACTION,
    "writes in scripts": "EVAL",
    "writes before a failing command": "HSET",
    "writes before a command without effect": "DEL",
}
BLOCK_TIMEOUT_S: Final = 0.2
PUSH_DELAY_S: Final = 0.002  # gives BLMOVE time to block before the push wakes it


def describe_write(how: str | None, command: str, reply: Any) -> Exchange:
    """Return a write that was sent in the variant `how`, for a drawing."""
    if how == FAILING_SCRIPT:
        return Exchange(f"{command} in EVAL")
    suffix = {EXEC: " in MULTI", EXEC_WITH_ERROR: " in MULTI", SCRIPT: " in EVAL"}.get(
        how or "", ""
    )
    return Exchange(command + suffix, reply)


def describe_companion(how: str | None, key: str) -> list[Exchange]:
    """Return the command that the variant `how` sends after its write, if there is one."""
    return [Exchange(f"DEL {companion_key(key)}")] if how == BEFORE_NO_OP else []


def describe_set_and_wait(
    pair: Pair, key: str, wait: str = "WAIT", between: Sequence[Exchange] = ()
) -> list[Exchange]:
    """Return a GET, or a SET and its WAIT. The history has WAIT's count only if it fell short.

    Args:
        wait: WAIT with its arguments.
        between: The commands between SET and WAIT.
    """
    if pair.invoke.f == "read":
        return [Exchange(f"GET {key}", optional_number_of(pair))]
    write = describe_write(pair.invoke.how, f"SET {key} {optional_number_of(pair)}", "OK")
    if pair.type == "ok":
        return [
            write,
            *between,
            Exchange(wait, "all replicas" if pair.outcome.everywhere else "≥ 1 replica"),
        ]
    error = (pair.done and pair.done.error) or ""
    if error.startswith("WAIT reached "):
        reached = error.removeprefix("WAIT reached ")
        return [write._replace(certain=True), *between, Exchange(wait, reached, certain=True)]
    if error.startswith("WAIT: "):
        return [write, *between, Exchange(wait, error.removeprefix("WAIT: "), certain=True)]
    return [write]


async def send_write(connection: RedisConnection, how: str | None, *command: Any) -> Any:
    """Send a write in the variant `how`, one of `WRITE_VARIANTS`. The key must not be a hash.

    Returns the reply, or None for a script that failed after the write as intended.
    """
    key = command[1]
    if how in (EXEC, EXEC_WITH_ERROR):
        wrong = [("HSET", key, "f", "v")] if how == EXEC_WITH_ERROR else []
        (reply,), _ = await unwatched_transaction(
            connection, command, *wrong, wrong=1 if wrong else None
        )
        return reply
    if how in (SCRIPT, FAILING_SCRIPT):
        failure_variant = "redis.call" if how == FAILING_SCRIPT else None
        results, _ = await ScriptRunner().run(connection, [key], [command], failure_variant)
        return None if results is None else results[0]
    if how == BEFORE_NO_OP:
        try:
            reply, _ = await connection.calls(command, ("DEL", companion_key(key)))
        except rx.BusyLoadingError as e:  # may be the reply to DEL, after the write was executed
            raise rx.ConnectionError(f"LOADING {e}") from e
        if isinstance(reply, Exception):
            raise reply
        return reply
    return await connection.call(*command)


def temporary_list_key(key: str, number: int) -> str:
    """Return the temporary list for `append_via_blocked_move`, in the same slot as `key`."""
    return f"{{{key}}}{number}"


async def append_via_blocked_move(
    connection: RedisConnection, key: str, number: int, value: Any
) -> None:
    """Append an element by a blocked BLMOVE, which a push on a second connection wakes.

    If the move does not complete, raises a connection error, because it may still happen later.
    """
    source = temporary_list_key(key, number)
    push_connection = connection.another()

    async def push() -> None:
        await asyncio.sleep(PUSH_DELAY_S)
        await push_connection.call("RPUSH", source, value)

    try:
        await push_connection.open()
        moved, pushed = await asyncio.gather(
            connection.call("BLMOVE", source, key, "LEFT", "RIGHT", BLOCK_TIMEOUT_S),
            push(),
            return_exceptions=True,
        )
    except ConnectFailed as e:
        raise rx.ConnectionError(
            f"the second connection, which pushes the element for BLMOVE, could not be opened: {e}"
        ) from e
    finally:
        await push_connection.close()
    if moved is None or isinstance(moved, BaseException):
        raise rx.ConnectionError(f"BLMOVE: {moved}; RPUSH: {pushed}")
    if not isinstance(moved, str):
        raise WrongReply("BLMOVE", moved, "the element that was pushed")
