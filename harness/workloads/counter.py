"""Increment and read counters, and check the returned totals. Increments are positive."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.counter import CounterAccounting
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.table import depends_only_on_key
from harness.history.values.keyed_values import key_of
from harness.models.counter import Counter as CounterModel
from harness.workloads.base import with_protocol_claims
from harness.workloads.keyed import Results
from harness.workloads.promises import RelaxableWorkload

READS_PERCENT = 25
LIVE_COUNTERS = 4
# A counter is replaced after this many increments, so that each counter has few indeterminate
# increments and the linearizability search stays cheap.
ADDS_PER_COUNTER = 250


class AddsAndReads(msgspec.Struct, frozen=True):
    """Generates increments by 1 to 5, and reads, on the counters that are currently in use."""

    reads_percent: int
    # the increments so far at each position of the counters in use
    added: tuple[int, ...] = (0,) * LIVE_COUNTERS

    def next(self, ctx: Context, /) -> Step:
        slot = ctx.rng.randrange(LIVE_COUNTERS)
        key = self.added[slot] // ADDS_PER_COUNTER * LIVE_COUNTERS + slot
        if ctx.rng.randrange(100) < self.reads_percent:
            return invocation(ctx, "read", [key, None]), self
        added = (*self.added[:slot], self.added[slot] + 1, *self.added[slot + 1 :])
        return invocation(ctx, "add", [key, ctx.rng.randint(1, 5)]), replace(self, added=added)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Counter(RelaxableWorkload):
    """Checks that increments and reads of a counter are linearizable.

    Every total must be between the sum of the acknowledged increments and the sum of the attempted
    increments, and no total may be returned twice. With the promise `eventual-counter`, reads may
    be stale until the faults are healed.
    """

    name = "counter"
    principal: Mapping[str, str] = {
        "counter": "Counter totals",
        "linearizable": "Reads and increments",
    }
    reads = frozenset({"read"})
    minimum: Mapping[str, int] = {"add": 20, "read": 5}
    independent_keys = any_key = True
    results: Results = {
        "add": (int | tuple[int, int | None], "the amount, or [amount, the new sum]"),
        "read": (int, "the sum, which is 0 at first"),
    }
    echoed = frozenset({"add"})
    relaxations: Mapping[str, str] = {"eventual-counter": "pn-counter"}
    blind = frozenset({"read"})

    def generator(self) -> Generator:
        return AddsAndReads(self.options.reads_or(READS_PERCENT))

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        if self.weaker_promise:
            return {"counter": self.convergence_checker()}
        return {
            "counter": CounterAccounting(of_acknowledged=self.options.exposes),
            "linearizable": Linearizable(CounterModel()),
        }

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}c{key_of(op)}"]

    def on_send(self, op: Op) -> None:
        if op.f == "add":
            super().on_send(op)

    def wrote(self, op: Op) -> bool:
        return op.f == "add"
