"""Append to lists on the primary and read them from replicas, to test session guarantees."""

from __future__ import annotations

from collections.abc import Mapping, Set

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import ValuesOfNodes
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.models.list_append import ListAppend
from harness.redis.client import Form, RedisConnection, replies, with_role
from harness.redis.client.write_concern import LEAST_TIMEOUT_S, WAIT_MS
from harness.redis.workloads.write_variants import (
    FORMS,
    WAYS,
    WOKEN,
    move_when_pushed,
    source_of,
    write_by,
)
from harness.workloads.base import WorkloadOptions, final_reads, log_claims, read_without

APPENDS_A_KEY = 200
LISTS = 2  # the newest ones, which are in use
READS_PERCENT = 60
ROAMING_PERCENT = 20  # of the reads: at any node, or at the primary
WAIT_ONE_IN = 3  # appends, whose client waits until all replicas have them
MOVED = 300_000_000  # from here on there are the numbers of values that were moved from other lists


class AppendsAndReads(msgspec.Struct, frozen=True):
    """Appends, and reads, most of them at the node that is the client's own. What every replica
    has, as WAIT said, the client reads next, at another node. `written`: by worker the list of
    which that was said just now, and the primary."""

    nodes: tuple[str, ...]
    reads_percent: int
    count: int = 0
    elements: int = APPENDS_A_KEY  # of each list
    ways: tuple[str | None, ...] = WAYS  # of the appends whose client waits
    written: Mapping[int, tuple[int, str | None]] = {}

    def next(self, ctx: Context, /) -> Step:
        draw = ctx.rng.randrange
        if ctx.worker in self.written:
            key, primary = self.written[ctx.worker]
            other = ctx.rng.choice([node for node in self.nodes if node != primary])
            op = invocation(ctx, "read", [key, None], node=other)
            left = {worker: at for worker, at in self.written.items() if worker != ctx.worker}
            return op, replace(self, written=left)
        newest = self.count // self.elements
        key = max(0, newest - draw(LISTS))
        if draw(100) >= self.reads_percent:
            how = None if self.count % WAIT_ONE_IN else ctx.rng.choice(self.ways)
            number = self.count + (MOVED if how == WOKEN else 0)
            op = invocation(ctx, "append", [newest, number], how=how)
            return op, replace(self, count=self.count + 1)
        node: str | None = self.nodes[ctx.worker % len(self.nodes)]
        if draw(100) < ROAMING_PERCENT:
            node = ctx.rng.choice((None, None, *self.nodes))
        return invocation(ctx, "read", [key, None], node=node), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not op.everywhere:
            return self
        return replace(self, written={**self.written, ctx.worker: (op.value[0], op.node)})


class Sessions:
    """Claims: operations on the primary are linearizable; reads of each node are those of a growing
    prefix of one log, where the target promises it. All models of consistency are measured, for
    each node and for clients that read at any, also for appends that WAIT said all replicas have.
    """

    name = "sessions"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    forms: Mapping[str, Form] = FORMS
    minimum: Mapping[str, int] = {"read": 5, "append": 10}
    least_timeout_s = LEAST_TIMEOUT_S

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self._used: dict[int, None] = {}

    def generator(self) -> Generator:
        return AppendsAndReads(
            self._options.nodes,
            self._options.reads_or(READS_PERCENT),
            elements=self._values.at_most(APPENDS_A_KEY),
            # Before Redis 7.2, WAIT does not count what a client did that had been blocked.
            ways=(*WAYS, WOKEN) if "fenced" in self._options.promises else WAYS,
        )

    def final(self) -> Generator | None:
        return final_reads(sorted(self._used))

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(ListAppend(), by_name=True),
            "sessions": ModelsByNode(prefixes="replica-prefixes" in self._options.promises),
            "node-values": ValuesOfNodes(),
            "loss": LossInSeconds(self),
            **log_claims(self, self._options),
        }

    def keys_of(self, op: Op) -> list[str]:
        return [f"{self._options.prefix}s{op.value[0]}"]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        self._used.setdefault(key)
        if op.f == "read":
            reply, role = await with_role(connection, "LRANGE", name, 0, -1)
            seen = self._values.numbers("LRANGE", reply)
            return op.completed("ok", value=[key, seen], role=role)
        length, stored = None, self._values.stored(value)
        if op.how == WOKEN:
            await move_when_pushed(connection, name, value, stored)
        else:
            reply = await write_by(connection, op.how, "RPUSH", name, stored)
            if reply is not None:
                length = replies.integer("RPUSH", reply, least=1)
        others = self._options.replicas([name]) if value % WAIT_ONE_IN == 0 else 0
        everywhere = others > 0 and await self._reached_all(connection, name, others)
        return op.completed("ok", value=[key, [value, length]], everywhere=everywhere)

    async def _reached_all(self, connection: RedisConnection, name: str, others: int) -> bool:
        """Return whether WAIT said that all replicas of a key's shard have what this connection
        wrote. `others`: how many there are."""
        try:
            reached, role = await connection.calls(("WAIT", others, WAIT_MS), ("ROLE",))
        except rx.RedisError:  # the append was answered, whatever became of WAIT
            await connection.close()
            return False
        if isinstance(reached, Exception):
            return False
        return self._options.is_everywhere(replies.integer("WAIT", reached, least=0), role, [name])

    def wrote(self, op: Op) -> bool:
        return op.f == "append"

    def without(self, op: Op, effects: Set[tuple[str, ...]]) -> Op:
        return read_without(op, self.shown(op), effects)

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "append":
            return []
        value = op.value[1]
        return [self._logged(op, value[0] if isinstance(value, list) else value)]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        if op.f != "read":
            return []
        return [self._logged(op, element) for element in op.value[1]]

    def _logged(self, op: Op, element: int) -> tuple[str, ...]:
        """Return the command that brought an element into the log."""
        (name,) = self.keys_of(op)
        return "RPUSH", source_of(name, element) if element >= MOVED else name, str(element)
