"""Add unique elements to sets and read them, to detect data loss, duplicates and stale reads."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.set import (
    LOST_ELEMENT_TYPES,
    UNACKNOWLEDGED_ELEMENT_TYPES,
    VIOLATION_TYPES,
    SetAccounting,
)
from harness.checkers.durability.acknowledged import Measurement
from harness.checkers.durability.ledger import Effect
from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.durability.retained_elements import RetainedElementsOnly
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.generators import (
    Context,
    Generator,
    Step,
    invocation,
)
from harness.history.operations import Op
from harness.history.table import depends_only_on_key
from harness.history.values.keyed_values import elements_of, key_of
from harness.models.set import GrowSet
from harness.workloads.base import with_protocol_claims
from harness.workloads.keyed import Results, element_of
from harness.workloads.promises import RelaxableWorkload

READS_PERCENT = 30
CONTAINS_WINDOW = 10  # `contains` queries one of this many newest elements
ELEMENTS_PER_KEY = 256  # so that a read of a whole key fits into a line of the history


class SetOps(msgspec.Struct, frozen=True):
    """Generates adds to the newest set, reads of that set, and membership tests."""

    reads_percent: int
    count: int = 0
    elements: int = ELEMENTS_PER_KEY
    tests_membership: bool = True

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if ctx.rng.randrange(100) < self.reads_percent:
            is_membership_test, age = ctx.rng.randrange(3), ctx.rng.randrange(CONTAINS_WINDOW)
            added = self.count % self.elements
            if not (is_membership_test and self.tests_membership):
                return invocation(ctx, "read", [key, None]), self
            element = self.count - 1 - min(age, added - 1) if added else self.count
            return invocation(ctx, "contains", [key, element]), self
        return invocation(ctx, "add", [key, self.count]), replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Set(RelaxableWorkload):
    """Checks that adds, reads and membership tests of a set are linearizable.

    An element that was acknowledged or read must appear exactly once in every later read, and reads
    must contain no other elements. With the promise `eventual-set`, reads may be stale until the
    faults are healed.
    """

    name = "set"
    principal: Mapping[str, str] = {
        "loss": "Lost writes",
        "set": "Set contents",
        "linearizable": "Reads and additions",
    }
    reads = frozenset({"read", "contains"})
    always_writes = frozenset({"add"})
    minimum: Mapping[str, int] = {"add": 20, "read": 5}
    independent_keys = any_key = True
    results: Results = {
        "add": (int | tuple[int, bool | None], "the element, or [element, whether it was new]"),
        "contains": (tuple[int, bool], "[element, whether it is a member]"),
        "read": (list[int], "a sorted list of elements"),
    }
    echoed = frozenset({"add"})
    relaxations: Mapping[str, str] = {"eventual-set": "g-set"}
    add_action = "add"

    def generator(self) -> Generator:
        elements = self.options.values.cap_collection_size(ELEMENTS_PER_KEY)
        reads_percent = self.options.reads_or(READS_PERCENT)
        return SetOps(reads_percent, elements=elements, tests_membership=not self.weaker_promise)

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        if self.weaker_promise:
            return {"set": self.convergence_checker()}
        bound = self.options.max_loss_s
        loss = {"loss": LossInSeconds(self, bound)}
        linearizable = Linearizable(GrowSet())
        measured = {"linearizable": Measurement(linearizable)}
        if bound is not None:
            checks: dict[str, Checker] = {"set": SetAccounting(without=LOST_ELEMENT_TYPES), **loss}
            if self.options.exposes:
                return {**checks, **measured}
            if self.options.promises_linearizability:
                return {**checks, "linearizable": linearizable}
            return {**checks, "linearizable": RetainedElementsOnly(linearizable)}
        if self.options.exposes:
            gone = SetAccounting(
                without=VIOLATION_TYPES - UNACKNOWLEDGED_ELEMENT_TYPES, judged=False
            )
            return {
                "set": SetAccounting(without=UNACKNOWLEDGED_ELEMENT_TYPES),
                "seen-then-gone": gone,
                **loss,
                **measured,
            }
        return {"set": SetAccounting(), "linearizable": linearizable, **loss}

    def state_in(self, read: Op) -> list[int]:
        return sorted(elements_of(read))

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}s{key_of(op)}"]

    def on_send(self, op: Op) -> None:
        if op.f == "add":
            super().on_send(op)

    def effects(self, op: Op) -> list[Effect]:
        return self._add_effects(op, [element_of(op)]) if op.f == "add" else []

    def shown(self, op: Op) -> list[Effect]:
        return self._add_effects(op, elements_of(op)) if op.f == "read" else []

    def _add_effects(self, op: Op, elements: list[int]) -> list[Effect]:
        (name,) = self.keys_of(op)
        return [(self.add_action, name, str(element)) for element in elements]
