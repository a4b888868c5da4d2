"""Redis commands for the workload `sessions`.

A third of the appends are followed by WAIT. They are sent in several ways, such as in MULTI or in a
script, because WAIT must cover a write however it was sent.
"""

from collections.abc import Mapping

import redis.exceptions as rx

from harness.checkers.durability.ledger import Effect
from harness.checkers.verdict import Checker
from harness.history.operations import Op, Pair
from harness.history.values.exchanges import UNRECORDED, Exchange, argument_and_result
from harness.history.values.keyed_values import elements_of
from harness.redis.bindings import log_claims
from harness.redis.bindings.write_variants import (
    FORMS,
    OPTIONAL_COMMANDS,
    VARIANT_COMMANDS,
    WOKEN,
    WRITE_VARIANTS,
    append_via_blocked_move,
    describe_companion,
    describe_write,
    send_write,
    temporary_list_key,
)
from harness.redis.client import (
    Form,
    RedisConnection,
    replies,
    with_role,
)
from harness.redis.client.write_concern import MIN_TIMEOUT_S, WAIT_MS
from harness.redis.requirements import UsesCommands
from harness.workloads.sessions import WAIT_ONE_IN, Sessions, Variant

# Elements that are appended by BLMOVE from a temporary list have this offset added, so that their
# value shows how they were appended.
MOVED_ELEMENT_OFFSET = 300_000_000


class RedisSessions(Sessions, UsesCommands):
    """Runs `sessions` on Redis lists, with RPUSH, WAIT and LRANGE."""

    forms: Mapping[str, Form] = FORMS
    least_timeout_s = MIN_TIMEOUT_S
    append_action = "RPUSH"
    history_features = frozenset({"confirmed-everywhere"})
    required_commands = "RPUSH LRANGE"
    optional_commands = {**OPTIONAL_COMMANDS, "writes that all replicas acknowledged": "WAIT ROLE"}
    commands_by_kind = VARIANT_COMMANDS

    def variants(self) -> tuple[Variant, ...]:
        # In Redis and Valkey, WAIT does not count the write of a client that had been blocked.
        blocked_move_variants = (
            [Variant(WOKEN, MOVED_ELEMENT_OFFSET)]
            if "fenced" in self.options.promises and self.has("BLMOVE")
            else []
        )
        return (*map(Variant, filter(self.can_send, WRITE_VARIANTS)), *blocked_move_variants)

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            return [Exchange(f"LRANGE {key} 0 -1", elements_of(pair))]
        element, length = argument_and_result(pair)
        write = describe_write(pair.invoke.how, f"RPUSH {key} {element}", length or UNRECORDED)
        if pair.invoke.how == WOKEN:
            write = Exchange(f"BLMOVE tmp {key}", element)
        sent = [write, *describe_companion(pair.invoke.how, key)]
        if not pair.outcome.everywhere:
            return sent
        count = self.options.replicas(self.keys_of(pair.invoke))
        return [*sent, Exchange(f"WAIT {count} {WAIT_MS}", "all replicas")]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "read":
            reply, role = await with_role(connection, "LRANGE", name, 0, -1)
            seen = self.options.values.numbers("LRANGE", reply)
            return op.completed("ok", value=[key, seen], role=role)
        length, stored = None, self.options.values.stored(value)
        if op.how == WOKEN:
            await append_via_blocked_move(connection, name, value, stored)
        else:
            reply = await send_write(connection, op.how, "RPUSH", name, stored)
            if reply is not None:
                length = replies.integer("RPUSH", reply, least=1)
        replica_count = self.options.replicas([name]) if value % WAIT_ONE_IN == 0 else 0
        everywhere = replica_count > 0 and await self._wait_for_all_replicas(
            connection, name, replica_count
        )
        return op.completed("ok", value=[key, [value, length]], everywhere=everywhere)

    async def _wait_for_all_replicas(
        self, connection: RedisConnection, name: str, replica_count: int
    ) -> bool:
        """Return whether WAIT confirmed this connection's writes on all replicas of the shard."""
        if not self.has("WAIT ROLE"):
            return False
        try:
            reached, role = await connection.calls(("WAIT", replica_count, WAIT_MS), ("ROLE",))
        except rx.RedisError:  # the append was acknowledged, even if WAIT failed
            await connection.close()
            return False
        if isinstance(reached, Exception):
            return False
        return self.options.is_everywhere(replies.integer("WAIT", reached, least=0), role, [name])

    def _effect(self, name: str, element: int) -> Effect:
        return super()._effect(
            temporary_list_key(name, element) if element >= MOVED_ELEMENT_OFFSET else name, element
        )
