"""Write concern: the acknowledgements required for each write, by WAIT or WAITAOF."""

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
# With `appendfsync everysec`, a replica syncs within one second, and reports that within another.
AOF_WAIT_MS: Final = 2500
REPLY_MARGIN_MS: Final = 200  # so that the command returns before the client times out
MIN_TIMEOUT_S: Final = (WAIT_MS + REPLY_MARGIN_MS) / 1000


class WriteConcern(msgspec.Struct, frozen=True, kw_only=True):
    """The acknowledgements that a write needs before it counts as `ok`.

    Attributes:
        replicas: The number of replicas that must acknowledge the write.
        local: None for WAIT, which confirms the write in the replicas' memory. For WAITAOF, which
            confirms the write in their AOFs, 1 if the primary's AOF must also have it, else 0.
    """

    replicas: int
    local: int | None = None

    @property
    def least_timeout_s(self) -> float:
        return MIN_TIMEOUT_S

    @property
    def sufficient_timeout_s(self) -> float:
        return MIN_TIMEOUT_S if self.local is None else (AOF_WAIT_MS + REPLY_MARGIN_MS) / 1000

    def command(self, timeout_s: float | None = None) -> tuple[str | int, ...]:
        """Return the command. A short client timeout, `timeout_s`, shortens the wait of WAITAOF."""
        if self.local is None:
            return "WAIT", self.replicas, WAIT_MS
        allowed_ms = AOF_WAIT_MS if timeout_s is None else round(1000 * timeout_s) - REPLY_MARGIN_MS
        return "WAITAOF", self.local, self.replicas, max(WAIT_MS, min(AOF_WAIT_MS, allowed_ms))

    async def require_server_support(self, connection: RedisConnection) -> None:
        """Raise `UsageError` if the server rejects the WAIT or WAITAOF command."""
        try:
            await connection.call(*self.command(MIN_TIMEOUT_S))
        except rx.ResponseError as e:
            name = str(self.command()[0]).lower()
            raise UsageError(
                f"--write-concern {name}=…: the server rejected the command: {e}"[:300]
            ) from e


def parse_concern(text: str) -> WriteConcern | None:
    """Parse `none`, `wait=2` or `waitaof=1,1`. Raises `UsageError`."""
    if text == "none":
        return None
    found = re.fullmatch(r"wait=([0-9]{1,3})|waitaof=([01]),([0-9]{1,3})", text)
    if found is None or not any(int(each or 0) for each in found.groups()):
        raise UsageError(
            f"--write-concern {text}: expected none, wait=REPLICAS (as in wait=1) or "
            "waitaof=LOCAL,REPLICAS (as in waitaof=1,1)"
        )
    replicas, local, replica_aofs = found.groups()
    if replicas is not None:
        return WriteConcern(replicas=int(replicas))
    return WriteConcern(replicas=int(replica_aofs), local=int(local))


def with_write_concern(
    apply: Apply, concern: WriteConcern, reads: frozenset[str], timeout_s: float | None = None
) -> Apply:
    """Wrap `apply` to send WAIT or WAITAOF after each successful operation that may have written.

    With too few acknowledgements the outcome is `info`, because the write was executed but may be
    lost.

    Args:
        reads: The kinds of operation that cannot write.
        timeout_s: The client's timeout for each operation.
    """
    command = concern.command(timeout_s)
    name = str(command[0])

    async def apply_and_wait(connection: RedisConnection, op: Op) -> Op:
        done = await apply(connection, op)
        if done.type != "ok" or op.f in reads:
            return done
        if done.created_state:  # an unconfirmed operation has created it nevertheless
            op = op.completed(op.type, created_state=done.created_state)
        try:
            reply = await connection.call(*command)
        except rx.RedisError as e:  # the write was executed, so this is never `fail`
            await connection.close()
            return op.completed("info", error=f"{name}: {e}"[:160])
        required = [concern.local or 0, concern.replicas]
        counts = [0, reply] if concern.local is None else replies.array(name, reply, length=2)
        reached = [replies.integer(name, each, least=0) for each in counts]
        if all(each >= least for each, least in zip(reached, required, strict=True)):
            return done
        files = (
            f"{reached[0]} of {required[0]} local files and " if concern.local is not None else ""
        )
        return op.completed(
            "info", error=f"{name} reached {files}{reached[1]} of {required[1]} replicas"
        )

    return apply_and_wait
