"""Add unique elements to sets and read them back, to detect data loss, duplicates and stale reads.

The questions whether an element is there are moves of it to where it is, which change nothing: the
answer of such a write shows data as that of a read does.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.set import KINDS, MISSING, READ_ONLY, SetAccounting
from harness.checkers.durability.loss import LossInSeconds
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
from harness.models.set import GrowSet
from harness.redis.client import Form, RedisConnection, replies, with_role
from harness.workloads.base import WorkloadOptions, final_reads, log_claims

READS_PERCENT = 30
ASKED = 10  # how many of the newest elements are asked for alone
ELEMENTS_A_KEY = 256  # so that a read of a whole key fits into a line of the history


class Adds(msgspec.Struct, frozen=True):
    """Adds to the newest key, reads of it, and questions whether it has one of its newest ones."""

    reads_percent: int
    count: int = 0
    elements: int = ELEMENTS_A_KEY

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if ctx.rng.randrange(100) < self.reads_percent:
            alone, back = ctx.rng.randrange(3), ctx.rng.randrange(ASKED)
            added = self.count % self.elements
            if not alone:
                return invocation(ctx, "read", [key, None]), self
            element = self.count - 1 - min(back, added - 1) if added else self.count
            return invocation(ctx, "contains", [key, element]), self
        return invocation(ctx, "add", [key, self.count]), replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Set:
    """Claims: adds, reads and questions are linearizable; an element that was acknowledged or read
    is in every later read, once, and nothing else is."""

    name = "set"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read", "contains"})
    forms: Mapping[str, Form] = {}
    minimum: Mapping[str, int] = {"add": 20, "read": 5}

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self.used: dict[int, None] = {}

    def generator(self) -> Generator:
        return Adds(
            self._options.reads_or(READS_PERCENT), elements=self._values.at_most(ELEMENTS_A_KEY)
        )

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used))

    def claims(self) -> dict[str, Checker]:
        bound = self._options.max_loss_s
        others = {"loss": LossInSeconds(self, bound), **log_claims(self, self._options)}
        if bound is not None:
            return {"set": SetAccounting(without=MISSING), **others}
        if self._options.exposes:
            gone = SetAccounting(without=KINDS - READ_ONLY, judged=False)
            return {"set": SetAccounting(without=READ_ONLY), "seen-then-gone": gone, **others}
        return {"set": SetAccounting(), "linearizable": Linearizable(GrowSet()), **others}

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "add":
            return []
        key, value = op.value
        element = value[0] if isinstance(value, list) else value
        return [("SADD", f"{self._options.prefix}s{key}", str(element))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        seen = value if op.f == "read" else []
        return [("SADD", f"{self._options.prefix}s{key}", str(v)) for v in seen]

    def keys_of(self, op: Op) -> list[str]:
        return [f"{self._options.prefix}s{op.value[0]}"]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "add":
            self.used.setdefault(key)
            reply = await connection.call("SADD", name, self._values.stored(value))
            added = replies.integer("SADD", reply, least=0, most=1)
            return op.completed("ok", value=[key, [value, bool(added)]])
        if op.f == "contains":
            reply = await connection.call("SMOVE", name, name, self._values.stored(value))
            inside = replies.integer("SMOVE", reply, least=0, most=1)
            return op.completed("ok", value=[key, [value, bool(inside)]])
        reply, role = await with_role(connection, "SMEMBERS", name)
        seen = sorted(self._values.numbers("SMEMBERS", reply))
        return op.completed("ok", value=[key, seen], role=role)
