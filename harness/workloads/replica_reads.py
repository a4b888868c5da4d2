"""Append to lists on the primary, and read them from the primary and from every replica.

A transaction appends a value and stores it as the last one under another key, and a transaction
reads both: where they differ, a node shows a part of a transaction. The claims are separate, so
that one that fails does not hide the others.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import (
    Converged,
    GrowingPrefixes,
    LostReads,
    Staleness,
    ValuesOfNodes,
)
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import NANOS, PENDING, Context, Generator, Later, Step, invocation, phases
from harness.history.operations import Op
from harness.models.list_append import ListAppend
from harness.redis.client import Form, RedisConnection, WrongReply, replies, whole_transaction
from harness.workloads.base import (
    WorkloadOptions,
    final_reads,
    log_claims,
    only_reads,
    read_without,
)

APPENDS_A_KEY = 200
READS_PERCENT = 67
FINAL_KEYS = 30
FINAL_ROUNDS = 64  # half a second each: longer than the bound on convergence
ROUND_PAUSE_NS = NANOS // 2


class AppendsAndReads(msgspec.Struct, frozen=True):
    """Appends, and reads: half of them at the primary, half at a random node. Some clients only
    read, and always at the same node: so they are there when it has just started again."""

    nodes: tuple[str, ...]
    reads_percent: int
    count: int = 0
    elements: int = APPENDS_A_KEY  # of each list

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if only_reads(ctx.worker):
            own = self.nodes[(ctx.worker + ctx.worker // 10) % len(self.nodes)]
            return invocation(ctx, "read", [key, None], node=own), self
        if ctx.rng.randrange(100) >= self.reads_percent:
            after = replace(self, count=self.count + 1)
            return invocation(ctx, "append", [key, self.count]), after
        node = ctx.rng.choice(self.nodes) if ctx.rng.getrandbits(1) else None
        return invocation(ctx, "read", [key, None], node=node), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class UntilConverged(msgspec.Struct, frozen=True):
    """Read every key at every node, in rounds, until a round agrees or no rounds are left. Of
    several shards each node stands for one of the shard that has the key.

    `answered`: the reads of this round that were. `seen`: what the first of each key returned.
    """

    nodes: tuple[str, ...]
    keys: tuple[int, ...]
    rounds: int = FINAL_ROUNDS
    todo: tuple[tuple[str, int], ...] = ()
    pending: int = 0
    answered: int = 0
    seen: dict[int, Any] = msgspec.field(default_factory=dict)
    differing: bool = False
    started: bool = False
    begins: int = 0  # time of the next round

    def next(self, ctx: Context, /) -> Step:
        if self.begins > ctx.time:
            return Later(self.begins, True), self
        if self.todo:
            node, key = self.todo[0]
            op = invocation(ctx, "read", [key, None], node=node)
            return op, replace(self, todo=self.todo[1:], pending=self.pending + 1)
        if self.pending:
            return PENDING, self
        if (self.started and self.agreed()) or self.rounds == 0 or not self.keys:
            return None
        todo = tuple((n, k) for k in self.keys for n in self.nodes)
        begins = ctx.time + ROUND_PAUSE_NS if self.started else 0
        after = replace(
            self, rounds=self.rounds - 1, todo=todo, answered=0, seen={}, differing=False,
            started=True, begins=begins,
        )  # fmt: skip
        return after.next(ctx)

    def agreed(self) -> bool:
        """Return whether every node answered in this round, with the same values."""
        return self.answered == len(self.nodes) * len(self.keys) and not self.differing

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type == "invoke" or op.f != "read":
            return self
        pending = self.pending - 1
        if op.type != "ok" or op.node is None:
            return replace(self, pending=pending)
        key, values = op.value
        seen = self.seen if key in self.seen else {**self.seen, key: values}
        return replace(
            self, pending=pending, answered=self.answered + 1, seen=seen,
            differing=self.differing or seen[key] != values,
        )  # fmt: skip


class ReplicaReads:
    """Claims: operations on the primary are linearizable; the reads of each node are growing
    prefixes, of values that were appended; all nodes converge after healing. The staleness of
    replicas is measured."""

    name = "replica-reads"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    forms: Mapping[str, Form] = {"append": "exec", "read": "exec"}
    minimum: Mapping[str, int] = {"read": 20, "append": 10}

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self._last_key = -1
        self._shown: dict[int, dict[int, tuple[str, ...]]] = {}

    def generator(self) -> Generator:
        return AppendsAndReads(
            self._options.nodes,
            self._options.reads_or(READS_PERCENT),
            elements=self._values.at_most(APPENDS_A_KEY),
        )

    def final(self) -> Generator | None:
        newest = range(max(0, self._last_key + 1 - FINAL_KEYS), self._last_key + 1)
        at_the_primary = final_reads(list(range(self._last_key + 1)))
        return phases(UntilConverged(self._options.nodes, tuple(newest)), at_the_primary)

    def claims(self) -> dict[str, Checker]:
        promised = "replica-prefixes" in self._options.promises
        return {
            "linearizable": Linearizable(ListAppend(), by_name=True),
            "converged": Converged(self._options.nodes),
            "replica-prefixes": GrowingPrefixes(judged=promised),
            "sessions": ModelsByNode(prefixes=promised),
            "node-values": ValuesOfNodes(),
            "seen-then-gone": LostReads(),
            "staleness": Staleness(),
            "loss": LossInSeconds(self),
            **log_claims(self, self._options),
        }

    def wrote(self, op: Op) -> bool:
        return op.f == "append"

    def without(self, op: Op, effects: Set[tuple[str, ...]]) -> Op:
        return read_without(op, self.shown(op), effects)

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "append":
            return []
        key, value = op.value
        element = value[0] if isinstance(value, list) else value
        name, last = self._names(key)
        return [("RPUSH", name, str(element)), ("SET", last, str(element))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "read":
            return []
        key, value = op.value
        name, _ = self._names(key)
        shown = self._shown.setdefault(key, {})  # one tuple per element: reads repeat them
        for v in value:
            if v not in shown:
                shown[v] = ("RPUSH", name, str(v))
        return [shown[v] for v in value]

    def keys_of(self, op: Op) -> list[str]:
        return self._names(op.value[0])

    def _names(self, key: int) -> list[str]:
        """Return the names of a list, and of the key with its last value."""
        return [f"{self._options.prefix}{{l{key}}}", f"{self._options.prefix}{{l{key}}}last"]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        name, last = self._names(key)
        if op.f == "append":
            self._last_key = max(self._last_key, key)
            element = self._values.stored(value)
            (reply, answer), _ = await whole_transaction(
                connection, ("RPUSH", name, element), ("SET", last, element)
            )
            replies.ok("SET", answer)
            length = replies.integer("RPUSH", reply, least=1)
            return op.completed("ok", value=[key, [value, length]])
        (reply, stored), role = await whole_transaction(
            connection, ("LRANGE", name, 0, -1), ("GET", last)
        )
        seen = self._values.numbers("LRANGE", reply)
        if self._values.number("GET", stored) != (seen[-1] if seen else None):
            raise WrongReply("EXEC", [seen[-3:], stored], "the last value of the list, as every "
                             "transaction that appends one stores it, too")  # fmt: skip
        return op.completed("ok", value=[key, seen], role=role)
