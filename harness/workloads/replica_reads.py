"""Append to lists on the primary, and read them from the primary and from every replica.

Each property has a separate check, so that a failed check does not hide the other results.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.checkers.deadlines import observation_s
from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import (
    Converged,
    GrowingPrefixes,
    LostReads,
    NodeReadValues,
)
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.replication.staleness import Staleness
from harness.checkers.verdict import Checker
from harness.generators import NANOS, PENDING, Context, Generator, Later, Step, invocation, phases
from harness.history.operations import Op
from harness.history.table import depends_only_on_key
from harness.history.values.keyed_values import elements_of, key_of
from harness.models.list_append import ListAppend
from harness.workloads.base import (
    final_reads,
    is_read_only,
    with_protocol_claims,
)
from harness.workloads.keyed import ListWorkload

APPENDS_PER_KEY = 200
READS_PERCENT = 67
IDLE_READ_EVERY = 4  # one in this many primary reads goes to a list that is complete
VARIANT_READ_EVERY = 4  # one in this many reads is sent in the binding's variant
# convergence is checked on this many of the newest lists
FINAL_KEYS = 30
# Limits how often all nodes are read. At half a second per round of reads, this exceeds the time
# limit for convergence.
FINAL_ROUNDS = 64
ROUND_PAUSE_NS = NANOS // 2


class AppendsAndReads(msgspec.Struct, frozen=True):
    """Generates appends and reads. Half the reads go to the primary, half to a random node.

    Dedicated readers always use the same node, so that they reach it right after a restart. Some
    primary reads use the previous list, to measure the latency without a write in flight.

    Attributes:
        read_variant: See `ReplicaReads.read_variant`.
        reads: The number of reads so far.
    """

    nodes: tuple[str, ...]
    reads_percent: int
    count: int = 0
    elements: int = APPENDS_PER_KEY  # the length of each list
    read_variant: str | None = None
    reads: int = 0

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if is_read_only(ctx.worker):
            own = self.nodes[(ctx.worker + ctx.worker // 10) % len(self.nodes)]
            return self._read(ctx, key, own)
        if (roll := ctx.rng.randrange(100)) >= self.reads_percent:
            after = replace(self, count=self.count + 1)
            return invocation(ctx, "append", [key, self.count]), after
        node = ctx.rng.choice(self.nodes) if ctx.rng.getrandbits(1) else None
        if node is None and key and (roll + self.count) % IDLE_READ_EVERY == 0:
            key -= 1
        return self._read(ctx, key, node)

    def _read(self, ctx: Context, key: int, node: str | None) -> Step:
        reads = self.reads + 1
        how = None if reads % VARIANT_READ_EVERY else self.read_variant
        return invocation(ctx, "read", [key, None], node=node, how=how), replace(self, reads=reads)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class UntilConverged(msgspec.Struct, frozen=True):
    """Reads every key on every node, in rounds, until all nodes agree or no rounds are left.

    With several shards, the worker maps each node to a node of the shard that owns the key.

    Attributes:
        todo: The reads (node, key) of this round that have not been invoked.
        pending: The number of reads in flight.
        answered: The number of successful reads in this round.
        seen: The first result for each key in this round.
        skipped: The reads (node, key) that every round leaves out.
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
    begins: int = 0  # when the next round of reads from all nodes begins
    skipped: frozenset[tuple[str, int]] = frozenset()

    def next(self, ctx: Context, /) -> Step:
        if self.begins > ctx.time:
            return Later(self.begins, True), self
        if self.todo:
            node, key = self.todo[0]
            op = invocation(ctx, "read", [key, None], node=node)
            return op, replace(self, todo=self.todo[1:], pending=self.pending + 1)
        if self.pending:
            return PENDING, self
        if (self.started and self.has_converged()) or self.rounds == 0 or not self.keys:
            return None
        todo = tuple((n, k) for k in self.keys for n in self.nodes if (n, k) not in self.skipped)
        begins = ctx.time + ROUND_PAUSE_NS if self.started else 0
        after = replace(
            self,
            rounds=self.rounds - 1,
            todo=todo,
            answered=0,
            seen={},
            differing=False,
            started=True,
            begins=begins,
        )
        return after.next(ctx)

    def has_converged(self) -> bool:
        """Return whether all reads of this round succeeded and returned the same values."""
        expected = len(self.nodes) * len(self.keys) - len(self.skipped)
        return self.answered == expected and not self.differing

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type == "invoke" or op.f != "read":
            return self
        pending = self.pending - 1
        if op.type != "ok" or op.node is None:
            return replace(self, pending=pending)
        key, values = key_of(op), elements_of(op)
        seen = self.seen if key in self.seen else {**self.seen, key: values}
        return replace(
            self,
            pending=pending,
            answered=self.answered + 1,
            seen=seen,
            differing=self.differing or seen[key] != values,
        )


class ReplicaReads(ListWorkload):
    """Checks that operations on the primary are linearizable and that replicas follow the primary.

    The reads from each node must return growing prefixes that contain only appended values, and all
    nodes must converge after the faults are healed. The workload also measures the staleness of
    replicas.

    Attributes:
        read_variant: The `Op.how` of a minority of the reads under load. All other reads are plain.
    """

    name = "replica-reads"
    principal: Mapping[str, str] = {
        "linearizable": "Primary reads",
        "staleness": "Replica reads",
        "converged": "Replica reads",
        "loss": "Lost writes",
    }
    minimum: Mapping[str, int] = {"read": 20, "append": 10}
    read_variant: str | None = None
    _can_read: Callable[[str, Sequence[str]], bool] | None = None

    def restrict_final_reads(self, can_read: Callable[[str, Sequence[str]], bool]) -> None:
        """Read a list at the end only on the nodes for which `can_read(node, keys)` is true."""
        self._can_read = can_read

    def generator(self) -> Generator:
        return AppendsAndReads(
            self.options.nodes,
            self.options.reads_or(READS_PERCENT),
            elements=self.options.values.cap_collection_size(APPENDS_PER_KEY),
            read_variant=self.read_variant,
        )

    def final(self) -> Generator | None:
        count = max(self.used, default=-1) + 1
        newest = range(max(0, count - FINAL_KEYS), count)
        at_the_primary = final_reads(list(range(count)))
        pause_s = ROUND_PAUSE_NS / NANOS
        rounds = round(observation_s(FINAL_ROUNDS * pause_s, self.options.max_recovery_s) / pause_s)
        skipped = frozenset(
            (node, key)
            for key in newest
            for node in self.options.nodes
            if self._can_read and not self._can_read(node, self._keys_of_list(key))
        )
        everywhere = UntilConverged(self.options.nodes, tuple(newest), rounds, skipped=skipped)
        return phases(everywhere, at_the_primary)

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        promised = "replica-prefixes" in self.options.promises
        return {
            "linearizable": Linearizable(ListAppend(), by_name=True),
            "converged": Converged(self.options.nodes),
            "replica-prefixes": GrowingPrefixes(judged=promised),
            "sessions": ModelsByNode(prefixes=promised),
            "node-values": NodeReadValues(),
            "seen-then-gone": LostReads(),
            "staleness": Staleness(),
            "loss": LossInSeconds(self),
        }

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return self._keys_of_list(key_of(op))

    def _keys_of_list(self, key: object) -> list[str]:
        return [f"{self.options.prefix}{{l{key}}}"]

    def on_send(self, op: Op) -> None:
        if op.f == "append":
            super().on_send(op)
