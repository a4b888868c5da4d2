"""Redis commands for the workload `counter`."""

from __future__ import annotations

from harness.checkers.verdict import Checker
from harness.history.operations import Op
from harness.redis.bindings import log_claims
from harness.redis.client import (
    RedisConnection,
    replies,
    with_role,
)
from harness.redis.requirements import UsesCommands
from harness.workloads.counter import Counter


class RedisCounter(Counter, UsesCommands):
    """Runs `counter` on Redis, with INCRBY and GET."""

    required_commands = "INCRBY GET"

    def claims(self) -> dict[str, Checker]:
        return {**super().claims(), **log_claims(self, self.options)}

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "add":
            after = replies.integer("INCRBY", await connection.call("INCRBY", name, value))
            return op.completed("ok", value=[key, [value, after]])
        reply, role = await with_role(connection, "GET", name)
        return op.completed("ok", value=[key, replies.number("GET", reply) or 0], role=role)
