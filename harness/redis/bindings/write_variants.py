"""One write, sent in one of several ways, after which a client asks WAIT how many replicas have it:
whatever the way, WAIT must count it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

import redis.exceptions as rx

from harness.redis.bindings.transaction_scripts import Scripts
from harness.redis.client import ConnectFailed, Form, RedisConnection, WrongReply, whole_transaction
from harness.workloads.base import beside

EXEC: Final = "EXEC"
EXEC_WITH_ERROR: Final = "EXEC with an error"
SCRIPT: Final = "EVAL"
FAILING_SCRIPT: Final = "EVAL that fails"
BEFORE_NOTHING: Final = "before a write that changes nothing"
WOKEN: Final = "BLMOVE that was woken"
# Half of the writes are single commands.
WAYS: Final = (
    None, None, None, None, None, EXEC, EXEC_WITH_ERROR, SCRIPT, FAILING_SCRIPT, BEFORE_NOTHING,
)  # fmt: skip
FORMS: Final[Mapping[str, Form]] = {
    EXEC: "exec", EXEC_WITH_ERROR: "exec", SCRIPT: "plain-script", FAILING_SCRIPT: "plain-script",
}  # fmt: skip
BLOCKS_S: Final = 0.2
PUSHED_AFTER_S: Final = 0.002  # so that the client is blocked by then


async def write_by(connection: RedisConnection, how: str | None, *command: Any) -> Any:
    """Send a write to a key that is no hash; return its reply, None if it was in a script that
    failed afterwards, as it should. `how`: one of `WAYS`."""
    key = command[1]
    if how in (EXEC, EXEC_WITH_ERROR):
        wrong = [("HSET", key, "f", "v")] if how == EXEC_WITH_ERROR else []
        (reply,), _ = await whole_transaction(
            connection, command, *wrong, wrong=1 if wrong else None
        )
        return reply
    if how in (SCRIPT, FAILING_SCRIPT):
        ends = "redis.call" if how == FAILING_SCRIPT else None
        found, _ = await Scripts().run(connection, [key], [command], ends)
        return None if found is None else found[0]
    if how == BEFORE_NOTHING:
        try:
            reply, _ = await connection.calls(command, ("DEL", beside(key)))
        except rx.BusyLoadingError as e:  # which may be the answer to DEL
            raise rx.ConnectionError(f"LOADING {e}") from e
        if isinstance(reply, Exception):
            raise reply
        return reply
    return await connection.call(*command)


def source_of(key: str, number: int) -> str:
    """Return the list from which `move_when_pushed` moves a number; it has the slot of the key."""
    return f"{{{key}}}{number}"


async def move_when_pushed(connection: RedisConnection, key: str, number: int, value: Any) -> None:
    """Let a client wait for an element that another one pushes, and move it to the end of a list.
    Raises an error of a lost connection if it did not, as it may do so later."""
    source = source_of(key, number)
    other = connection.another()

    async def push() -> None:
        await asyncio.sleep(PUSHED_AFTER_S)
        await other.call("RPUSH", source, value)

    try:
        await other.open()
        moved, pushed = await asyncio.gather(
            connection.call("BLMOVE", source, key, "LEFT", "RIGHT", BLOCKS_S),
            push(),
            return_exceptions=True,
        )
    except ConnectFailed as e:
        raise rx.ConnectionError(
            f"the second connection, which pushes the element for BLMOVE, could not be opened: {e}"
        ) from e
    finally:
        await other.close()
    if moved is None or isinstance(moved, BaseException):
        raise rx.ConnectionError(f"BLMOVE: {moved}; RPUSH: {pushed}")
    if not isinstance(moved, str):
        raise WrongReply("BLMOVE", moved, "the element that was pushed")
