"""Read, write and compare-and-set independent keys, and check linearizability."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import (
    Context,
    Generator,
    Step,
    invocation,
)
from harness.history.operations import Op
from harness.models.register import CasRegister
from harness.redis.client import Form, RedisConnection, replies, transaction, with_role
from harness.workloads import old_keys
from harness.workloads.base import (
    WorkloadOptions,
    final_reads,
    in_groups,
    log_claims,
    only_reads,
)

GROUP = 5  # workers per key
OPERATIONS_A_KEY = 400
READS_PERCENT = 38
NEVER_WRITTEN = 0
QUIET_KEYS = 4  # beside each busy one
QUIET_PERCENT = 10  # of the operations of most workers are on them
FRESH_PERCENT = 70  # of the operations of those who only read are on the one written last
FIRST_QUIET = 10**9  # the number of the first quiet key
_CAS = """
local seen = redis.call('GET', KEYS[1])
if seen == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return seen
"""


class RegisterOps(msgspec.Struct, frozen=True):
    """Reads, writes and compare-and-sets of a busy key, and a few of quiet ones.

    Written values are unique. A compare-and-set expects the value observed last, so that about
    half of them succeed; before the first observation, one that is never written. While a primary
    is cut off, the busy key soon has a write that is not committed, for which reads wait; quiet
    ones have none, so a primary that serves for too long can be seen. That may last for
    milliseconds only. So when another node has begun to answer, the next write is to a quiet key,
    and those who only read mostly read the one that was written last. `node`: the one that
    answered a writer last; `is_due`: whether a quiet key is to be written; `fresh`: the last one
    that was.
    """

    key: int
    reads_percent: int
    count: int = 0
    seen: int = NEVER_WRITTEN
    node: str | None = None
    is_due: bool = False
    fresh: int | None = None

    def next(self, ctx: Context, /) -> Step:
        draw, reader = ctx.rng.randrange, only_reads(ctx.worker)
        # Every turn draws the same, whatever was answered.
        share, which, reads, drawn = draw(100), draw(QUIET_KEYS), draw(100), draw(5)
        quiet = share < QUIET_PERCENT or reader or self.is_due
        key = FIRST_QUIET + self.key * QUIET_KEYS + which if quiet else self.key
        if reader and self.fresh is not None and share < FRESH_PERCENT:
            key = self.fresh
        if reader or (reads < self.reads_percent and not self.is_due):
            return invocation(ctx, "read", [key, None]), self
        value = self.count + 1
        after = replace(self, count=value, is_due=False)
        if drawn < 2 or quiet:
            return invocation(ctx, "write", [key, value]), after
        f = "cas" if drawn < 4 else "cas-watch"
        return invocation(ctx, f, [self.key, [self.seen, value]]), after

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "ok":
            return self
        if op.node != self.node and not only_reads(ctx.worker):
            return replace(self, node=op.node, is_due=self.node is not None).update(ctx, op)
        if op.value[0] != self.key:
            return replace(self, fresh=op.value[0]) if op.f == "write" else self
        value = op.value[1]
        if isinstance(value, list):
            value = value[1] if value[0] == value[2] else value[2]
        return self if value is None or value == self.seen else replace(self, seen=value)


class Register:
    """Claim: the operations on each key are linearizable."""

    name = "register"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    forms: Mapping[str, Form] = {"cas": "plain-script", "cas-watch": "exec"}
    minimum: Mapping[str, int] = {"read": 10, "write": 10, "cas": 5, "cas-watch": 5}

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self._old = old_keys.OldKeys(options)
        self.used: dict[int, None] = {}

    def generator(self) -> Generator:
        reads = self._options.reads_or(READS_PERCENT)
        changing = in_groups(
            self._options.concurrency, GROUP, lambda key: RegisterOps(key, reads), OPERATIONS_A_KEY
        )
        return self._old.among(changing)

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used))

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(CasRegister()),
            **log_claims(self, self._options),
        }

    def wrote(self, op: Op) -> bool:
        return bool(self.effects(op))

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the SET of an operation; a compare-and-set that saw another value has none."""
        key, value = op.value
        if key >= old_keys.FIRST:
            return [] if op.f == "read" else [self._old.last_write(key)]
        if op.f == "read" or (op.f != "write" and len(value) == 3 and value[2] != value[0]):
            return []
        written = value if op.f == "write" else value[1]
        return [("SET", f"{self._options.prefix}r{key}", str(written))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        if key >= old_keys.FIRST:
            return [self._old.last_write(key)] if op.f == "read" and value is not None else []
        seen = value if op.f == "read" else value[2] if op.f != "write" else None
        return [] if seen is None else [("SET", f"{self._options.prefix}r{key}", str(seen))]

    def keys_of(self, op: Op) -> list[str]:
        key = op.value[0]
        return self._old.names(key) if key >= old_keys.FIRST else [f"{self._options.prefix}r{key}"]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        self.used.setdefault(key)
        if key >= old_keys.FIRST:
            return await self._old.apply(connection, op)
        name, values = f"{self._options.prefix}r{key}", self._values
        if op.f == "write":
            replies.ok("SET", await connection.call("SET", name, values.stored(value)))
            return op.completed("ok")
        if op.f == "read":
            reply, role = await with_role(connection, "GET", name)
            return op.completed("ok", value=[key, values.number("GET", reply)], role=role)
        if op.f == "cas":
            reply, role = await with_role(
                connection, "EVAL", _CAS, 1, name, *map(values.stored, value)
            )
            seen = values.number("EVAL", reply)
            if seen == value[0]:  # it wrote, so the node was a primary then
                role = None
            return op.completed("ok", value=[key, [*value, seen]], role=role)
        return await self._cas_by_watch(connection, op, name)

    async def _cas_by_watch(self, connection: RedisConnection, op: Op, name: str) -> Op:
        key, (old, new) = op.value
        replies.ok("WATCH", await connection.call("WATCH", name))
        reply, role = await with_role(connection, "GET", name)
        seen = self._values.number("GET", reply)
        if seen != old:
            replies.ok("UNWATCH", await connection.call("UNWATCH"))
            return op.completed("ok", value=[key, [old, new, seen]], role=role)
        result, _ = await transaction(connection, ("SET", name, self._values.stored(new)))
        if result is None:
            return op.completed("fail", error="WATCH abort")
        replies.ok("SET", result[0])
        return op.completed("ok", value=[key, [old, new, old]])
