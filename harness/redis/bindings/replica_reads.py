"""Redis commands for the workload `replica-reads`.

Most reads are a plain LRANGE, as clients send it, because a cache or a proxy may treat a command in
MULTI differently. The other reads test atomicity. One transaction appends an element to a list and
also stores it under a second key, and another transaction reads both keys. If the list's last
element differs from the second key, a node has exposed part of a transaction.
"""

from collections.abc import Mapping

from harness.checkers.durability.ledger import Effect
from harness.checkers.verdict import Checker
from harness.history.operations import Op, Pair
from harness.history.table import depends_only_on_key
from harness.history.values.exchanges import Exchange, argument_and_result
from harness.history.values.keyed_values import elements_of
from harness.redis.bindings import log_claims
from harness.redis.bindings.read_variants import EXEC
from harness.redis.client import (
    Form,
    RedisConnection,
    WrongReply,
    replies,
    unwatched_transaction,
    with_role,
)
from harness.redis.requirements import REPLYING_ROLE, TRANSACTION, UsesCommands
from harness.workloads.keyed import element_of
from harness.workloads.replica_reads import ReplicaReads


class RedisReplicaReads(ReplicaReads, UsesCommands):
    """Runs `replica-reads` on Redis.

    An append is a transaction of RPUSH and SET. A read is LRANGE, or a transaction of LRANGE and
    GET.
    """

    forms: Mapping[str, Form] = {"append": "exec", EXEC: "exec"}
    read_variant = EXEC
    append_action = "RPUSH"
    required_commands = f"RPUSH LRANGE GET SET ROLE {TRANSACTION}"

    def unmet_requirements(self) -> list[str]:
        """Another command may report the roles in place of ROLE."""
        has_roles = REPLYING_ROLE not in self.options.target.missing.get("ROLE", ())
        return [name for name in super().unmet_requirements() if name != "ROLE" or not has_roles]

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        """Return the key of the list, and the key that stores a copy of the list's last element."""
        (name,) = super().keys_of(op)
        return [name, f"{name}last"]

    def effects(self, op: Op) -> list[Effect]:
        """Return the write commands that an operation leaves in the transaction log."""
        if op.f != "append":
            return []
        return [*super().effects(op), ("SET", self.keys_of(op)[1], str(element_of(op)))]

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            suffix = " in MULTI" if pair.invoke.how == EXEC else ""
            return [Exchange(f"LRANGE {key} 0 -1{suffix}", elements_of(pair))]
        element, length = argument_and_result(pair)
        return [Exchange(f"RPUSH {key} {element}", length)]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        name, last = self.keys_of(op)
        if op.f == "append":
            element = self.options.values.stored(value)
            (reply, set_reply), _ = await unwatched_transaction(
                connection, ("RPUSH", name, element), ("SET", last, element)
            )
            replies.ok("SET", set_reply)
            length = replies.integer("RPUSH", reply, least=1)
            return op.completed("ok", value=[key, [value, length]])
        if op.how != EXEC:
            reply, role = await with_role(connection, "LRANGE", name, 0, -1)
            seen = self.options.values.numbers("LRANGE", reply)
            return op.completed("ok", value=[key, seen], role=role)
        (reply, stored), role = await unwatched_transaction(
            connection, ("LRANGE", name, 0, -1), ("GET", last)
        )
        seen = self.options.values.numbers("LRANGE", reply)
        if self.options.values.number("GET", stored) != (seen[-1] if seen else None):
            raise WrongReply(
                "EXEC",
                [seen[-3:], stored],
                "the last value of the list, as every transaction that appends one stores it, too",
            )
        return op.completed("ok", value=[key, seen], role=role)
