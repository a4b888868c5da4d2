"""Redis commands for the workload `counter`."""

from harness.checkers.verdict import Checker
from harness.history.operations import Op, Pair
from harness.history.values.exchanges import Exchange, argument_and_result
from harness.history.values.keyed_values import optional_number_of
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

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            return [Exchange(f"GET {key}", optional_number_of(pair) or "0 or nil")]
        amount, total = argument_and_result(pair)
        return [Exchange(f"INCRBY {key} {amount}", total)]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "add":
            after = replies.integer("INCRBY", await connection.call("INCRBY", name, value))
            return op.completed("ok", value=[key, [value, after]])
        reply, role = await with_role(connection, "GET", name)
        return op.completed("ok", value=[key, replies.number("GET", reply) or 0], role=role)
