"""Redis commands for the workload `set`.

The operation `contains` is an SMOVE of the element from the set to itself. That changes nothing,
and tests that the reply to a write command reveals only data that a read may reveal.
"""

from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.generators import Generator
from harness.history.operations import Op, Pair
from harness.history.values.exchanges import Exchange, argument_and_result
from harness.history.values.keyed_values import elements_of, key_of
from harness.redis.bindings import log_claims
from harness.redis.client import (
    RedisConnection,
    replies,
    with_role,
)
from harness.redis.requirements import UsesCommands
from harness.workloads.set import Set


class RedisSet(Set, UsesCommands):
    """Runs `set` on Redis, with SADD, SMOVE and SMEMBERS."""

    add_action = "SADD"
    required_commands = "SADD SMEMBERS"
    optional_commands = {"membership tests": "SMOVE"}
    commands_by_kind = {"contains": "SMOVE"}

    def generator(self) -> Generator:
        return self.supported(super().generator())

    def substitute(self, op: Op) -> Op:
        return op if self.can_send(op.f) else replace(op, f="read", value=[key_of(op), None])

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            return [Exchange(f"SMEMBERS {key}", elements_of(pair))]
        element, result = argument_and_result(pair)
        command = "SADD" if pair.invoke.f == "add" else f"SMOVE {key}"
        return [Exchange(f"{command} {key} {element}", result)]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "add":
            reply = await connection.call("SADD", name, self.options.values.stored(value))
            added = replies.integer("SADD", reply, least=0, most=1)
            return op.completed("ok", value=[key, [value, bool(added)]])
        if op.f == "contains":
            reply = await connection.call("SMOVE", name, name, self.options.values.stored(value))
            inside = replies.integer("SMOVE", reply, least=0, most=1)
            return op.completed("ok", value=[key, [value, bool(inside)]])
        reply, role = await with_role(connection, "SMEMBERS", name)
        seen = sorted(self.options.values.numbers("SMEMBERS", reply))
        return op.completed("ok", value=[key, seen], role=role)
