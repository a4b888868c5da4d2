"""Write concern: what must have a write before it counts as acknowledged."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
import redis.exceptions as rx

from harness.errors import UsageError
from harness.history.operations import Op
from harness.redis.client import replies
from harness.redis.client.connection import RedisConnection

Apply = Callable[[RedisConnection, Op], Awaitable[Op]]

WAIT_MS: Final = 500
LEAST_TIMEOUT_S: Final = WAIT_MS / 1000 + 0.2  # of a client, so that the server answers before it


class WriteConcern(msgspec.Struct, frozen=True, kw_only=True):
    """`replicas`: how many must have a write. `local`: for WAITAOF, whether the primary's own file
    must have it (1 or 0), and then the files of the replicas; None for WAIT, which asks for their
    memory."""

    replicas: int
    local: int | None = None

    @property
    def least_timeout_s(self) -> float:
        return LEAST_TIMEOUT_S

    def command(self) -> tuple[str | int, ...]:
        if self.local is None:
            return "WAIT", self.replicas, WAIT_MS
        return "WAITAOF", self.local, self.replicas, WAIT_MS

    async def refuse_unknown(self, connection: RedisConnection) -> None:
        """Raise `UsageError` if a server refuses the command."""
        try:
            await connection.call(*self.command())
        except rx.ResponseError as e:
            name = str(self.command()[0]).lower()
            raise UsageError(
                f"--write-concern {name}=…: the server rejected the command: {e}"[:300]
            ) from e


def parse_concern(text: str) -> WriteConcern | None:
    """Return the concern in `none`, `wait=2` or `waitaof=1,1`; raises `UsageError`."""
    if text == "none":
        return None
    found = re.fullmatch(r"wait=([0-9]{1,3})|waitaof=([01]),([0-9]{1,3})", text)
    if found is None or not any(int(each or 0) for each in found.groups()):
        raise UsageError(
            f"--write-concern {text}: expected none, wait=REPLICAS (as in wait=1) or "
            "waitaof=LOCAL,REPLICAS (as in waitaof=1,1)"
        )
    replicas, local, files = found.groups()
    if replicas is not None:
        return WriteConcern(replicas=int(replicas))
    return WriteConcern(replicas=int(files), local=int(local))


def concerned(apply: Apply, concern: WriteConcern, reads: frozenset[str]) -> Apply:
    """Return `apply`, with WAIT or WAITAOF after each success that may have written: if too few
    have the write, its outcome is unknown. `reads`: kinds of operation that can't write."""

    async def applied(connection: RedisConnection, op: Op) -> Op:
        done = await apply(connection, op)
        if done.type != "ok" or op.f in reads:
            return done
        name = str(concern.command()[0])
        try:
            reply = await connection.call(*concern.command())
        except rx.RedisError as e:  # whatever the error, the write was answered
            await connection.close()
            return op.completed("info", error=f"{name}: {e}"[:160])
        asked = [concern.local or 0, concern.replicas]
        have = [0, reply] if concern.local is None else replies.array(name, reply, length=2)
        reached = [replies.integer(name, each, least=0) for each in have]
        if all(each >= least for each, least in zip(reached, asked, strict=True)):
            return done
        files = f"{reached[0]} of {asked[0]} local files and " if concern.local is not None else ""
        return op.completed(
            "info", error=f"{name} reached {files}{reached[1]} of {asked[1]} replicas"
        )

    return applied
