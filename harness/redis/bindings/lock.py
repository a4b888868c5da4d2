"""Redis commands for the workload `lock`."""

from collections.abc import Mapping

from harness.checkers.durability.ledger import Effect
from harness.checkers.verdict import Checker
from harness.history.operations import Op, Pair
from harness.history.values.exchanges import Exchange, argument_and_result
from harness.history.values.keyed_values import acquisition_of, optional_number_of
from harness.points import sometimes
from harness.redis.bindings import log_claims
from harness.redis.bindings.literal_commands import eval_command
from harness.redis.client import (
    Form,
    RedisConnection,
    replies,
    with_role,
)
from harness.redis.requirements import UsesCommands
from harness.workloads.lock import NO_OWNER, Lock

_ACQUIRE = """
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
  return redis.call('INCR', KEYS[2])
end
return false
"""
_RELEASE = """
if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0
"""


class RedisLock(Lock, UsesCommands):
    """Runs `lock` on Redis: a lock is a key with a TTL, and its fencing token is a counter.

    Lua scripts acquire and release the lock.
    """

    forms: Mapping[str, Form] = {"acquire": "plain-script", "release": "plain-script"}
    required_commands = "EVAL GET SET INCR DEL"
    has_consecutive_tokens = True

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            return [Exchange(f"GET {key}:token", optional_number_of(pair) or None)]
        argument, result = argument_and_result(pair)
        if pair.invoke.f == "release":
            sent = eval_command(_RELEASE, [key], argument)
            return [Exchange(f"EVAL release {key} {argument}", result, literal=(sent,))]
        sent = eval_command(_ACQUIRE, [key, f"{key}:token"], argument[0], self.lease_ms)
        reply = result and f"token {result}"
        return [Exchange(f"EVAL acquire {key} {argument[0]}", reply, literal=(sent,))]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        lock, value = op.value
        name, token = self.keys_of(op)
        if op.f == "acquire":
            owner, lease_ms = self.options.values.stored(value[0]), self.lease_ms
            granted = await connection.call("EVAL", _ACQUIRE, 2, name, token, owner, lease_ms)
            if granted is not None:
                granted = replies.integer("EVAL", granted, least=1)
            return op.completed("ok", value=[lock, [value[0], granted]])
        if op.f == "release":
            owner = self.options.values.stored(value)
            reply = await connection.call("EVAL", _RELEASE, 1, name, owner)
            held = replies.integer("EVAL", reply, least=0, most=1)
            if not held and value != NO_OWNER:
                sometimes("an owner released a lock that it had lost")
            return op.completed("ok", value=[lock, [value, bool(held)]])
        reply, role = await with_role(connection, "GET", token)
        return op.completed("ok", value=[lock, replies.number("GET", reply) or 0], role=role)

    def effects(self, op: Op) -> list[Effect]:
        """Return the SET that an acquire executed, if the lock was or may have been granted."""
        if op.f != "acquire" or (op.type == "ok" and not self.wrote(op)):
            return []
        return [("SET", self.keys_of(op)[0], str(acquisition_of(op).owner))]

    def beside(self, op: Op) -> list[Effect]:
        """Return the INCR of the fencing token, which must be in the same log entry as the
        acquire's SET."""
        return [("INCR", self.keys_of(op)[1])]
