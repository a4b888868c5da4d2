"""Append to lists on the primary and read them from replicas, to test session guarantees."""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.linearizability import Linearizable
from harness.checkers.replication.replica_reads import NodeReadValues
from harness.checkers.replication.sessions import ModelsByNode
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.table import depends_only_on_key
from harness.history.values.keyed_values import key_of
from harness.models.list_append import ListAppend
from harness.workloads.base import with_protocol_claims
from harness.workloads.keyed import ListWorkload

APPENDS_PER_KEY = 200
ACTIVE_LISTS = 2  # reads go to this many of the newest lists
READS_PERCENT = 60
ROAMING_PERCENT = 20  # share of the reads that go to a random node or to the primary
WAIT_ONE_IN = 3  # a client may wait for all replicas after one append in this many


class Variant(NamedTuple):
    """A way to send an append.

    Attributes:
        how: Its name in the history.
        offset: Added to the element, so that a read reveals how the element was written.
    """

    how: str | None = None
    offset: int = 0


class AppendsAndReads(msgspec.Struct, frozen=True):
    """Generates appends and reads. Each worker sends most of its reads to one fixed node.

    After an append that reached every replica, the worker reads the list at another node.

    Attributes:
        elements: The length of each list.
        variants: The ways to send those appends after which a client may wait for the replicas.
        written: For each worker that has yet to read back a fully replicated append, the list and
            the primary that executed the append.
    """

    nodes: tuple[str, ...]
    reads_percent: int
    count: int = 0
    elements: int = APPENDS_PER_KEY
    variants: tuple[Variant, ...] = (Variant(),)
    written: Mapping[int, tuple[int, str | None]] = {}

    def next(self, ctx: Context, /) -> Step:
        randrange = ctx.rng.randrange
        if ctx.worker in self.written:
            key, primary = self.written[ctx.worker]
            other = ctx.rng.choice([node for node in self.nodes if node != primary])
            op = invocation(ctx, "read", [key, None], node=other)
            remaining = {worker: at for worker, at in self.written.items() if worker != ctx.worker}
            return op, replace(self, written=remaining)
        newest = self.count // self.elements
        key = max(0, newest - randrange(ACTIVE_LISTS))
        if randrange(100) >= self.reads_percent:
            how, offset = Variant() if self.count % WAIT_ONE_IN else ctx.rng.choice(self.variants)
            op = invocation(ctx, "append", [newest, self.count + offset], how=how)
            return op, replace(self, count=self.count + 1)
        node: str | None = self.nodes[ctx.worker % len(self.nodes)]
        if randrange(100) < ROAMING_PERCENT:
            node = ctx.rng.choice((None, None, *self.nodes))
        return invocation(ctx, "read", [key, None], node=node), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not op.everywhere:
            return self
        return replace(self, written={**self.written, ctx.worker: (key_of(op), op.node)})


class Sessions(ListWorkload):
    """Checks that operations on the primary are linearizable, and measures session guarantees.

    The reads from each node must return a growing prefix of one log, if the target guarantees this.
    All consistency models are measured, for each node and for clients that read from any node. They
    are also measured for the appends that all replicas acknowledged.
    """

    name = "sessions"
    principal: Mapping[str, str] = {
        "linearizable": "Primary reads",
        "sessions": "Sessions on one node",
        "loss": "Lost writes",
    }
    minimum: Mapping[str, int] = {"read": 5, "append": 10}

    def generator(self) -> Generator:
        return AppendsAndReads(
            self.options.nodes,
            self.options.reads_or(READS_PERCENT),
            elements=self.options.values.cap_collection_size(APPENDS_PER_KEY),
            variants=self.variants(),
        )

    def variants(self) -> tuple[Variant, ...]:
        return (Variant(),)

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(ListAppend(), by_name=True),
            "sessions": ModelsByNode(prefixes="replica-prefixes" in self.options.promises),
            "node-values": NodeReadValues(),
            "loss": LossInSeconds(self),
        }

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}s{key_of(op)}"]
