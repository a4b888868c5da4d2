"""Push unique elements to FIFO queues, and pop them.

An incorrect order is visible only when elements are popped, so the workload starts a new queue
after a few elements.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from harness.checkers.convergence.runs import EMPTY_POPS_FOR_LOSS, model_operations
from harness.checkers.datatypes.queue import QueueAccounting
from harness.checkers.durability.ledger import Effect
from harness.checkers.linearizability import Budget, Linearizable
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, On, Once, Step, invocation, phases
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import elements_of, key_of, optional_number_of
from harness.models.list_queue import ListQueue
from harness.models.unordered_queue import UnorderedQueue
from harness.workloads.base import final_reads, retry_until_ok, with_protocol_claims
from harness.workloads.keyed import Results, element_of
from harness.workloads.promises import RelaxableWorkload

ELEMENTS_PER_QUEUE = 50  # in a longer queue, a wrong order of pushes would be noticed very late
POPS_PERCENT = 50
FINAL_PUSHES = 5  # elements that are pushed after the faults are healed
MAX_SEARCH_BYTES = 1 << 28
POP_OFFSETS = (1, 0, 0, -1, -1)  # choices for the queue of a pop, relative to the newest queue


class PushesAndPops(msgspec.Struct, frozen=True):
    """Generates pushes to the newest queue, and pops from it and its neighbours.

    Attributes:
        ways: The commands or variants with which to send a pop, chosen at random.
        elements: The number of pushes to each queue.
        pushes: The ways to send a push, used in turn.
        first: The way to send the first push to each queue.
        looks_percent: The share of `waiting` operations, which poll the blocked clients.
    """

    pops_percent: int
    count: int = 0
    ways: tuple[str | None, ...] = (None,)
    elements: int = ELEMENTS_PER_QUEUE
    pushes: tuple[str | None, ...] = (None,)
    first: str | None = None
    looks_percent: int = 0

    def next(self, ctx: Context, /) -> Step:
        key = self.count // self.elements
        if self.looks_percent and ctx.rng.randrange(100) < self.looks_percent:
            return invocation(ctx, "waiting", [key, None]), self
        if ctx.rng.randrange(100) < self.pops_percent:
            near = max(0, key + ctx.rng.choice(POP_OFFSETS))
            return invocation(ctx, "pop", [near, None], how=ctx.rng.choice(self.ways)), self
        how = self.pushes[self.count % len(self.pushes)]
        if self.first is not None and self.count % self.elements == 0:
            how = self.first
        push = invocation(ctx, "push", [key, self.count], how=how)
        return push, replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Drain(msgspec.Struct, frozen=True):
    """Pops from one queue until it is empty, because most brokers cannot list a queue.

    Attributes:
        missing: Acknowledged elements that no pop has returned. While there are any, only
            `EMPTY_POPS_FOR_LOSS` consecutive empty pops show that the queue is empty.
    """

    key: int
    missing: frozenset[int] = frozenset()
    empty_pops: int = 0
    attempts: Generator | None = None  # of the current pop

    def next(self, ctx: Context, /) -> Step:
        if self.empty_pops >= (EMPTY_POPS_FOR_LOSS if self.missing else 1):
            return None
        attempts = self.attempts or retry_until_ok(lambda: Once("pop", [self.key, None]))
        step = attempts.next(ctx)
        return step and (step[0], replace(self, attempts=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if self.attempts is None:
            return self
        if op.type != "ok":
            return replace(self, attempts=self.attempts.update(ctx, op))
        if (element := optional_number_of(op)) is None:
            return Drain(self.key, self.missing, self.empty_pops + 1)
        return Drain(self.key, self.missing - {element})


class Queue(RelaxableWorkload):
    """Checks that pushes, pops and reads of a queue are linearizable.

    Every acknowledged element must be popped exactly once, in FIFO order, or remain in the queue at
    the end. The promise `unordered-queue` allows any order, and `at-least-once-queue` also allows
    redelivery.
    """

    name = "queue"
    principal: Mapping[str, str] = {
        "queue": "Delivery once and in order",
        "at-least-once": "Delivery at least once",
        "linearizable": "Queue operations",
    }
    any_key = True
    reads = frozenset({"read"})
    minimum: Mapping[str, int] = {"push": 20, "pop": 10}
    results: Results = {
        "push": (int | tuple[int, int | None], "the element, or [element, the new length]"),
        "pop": (int | None, "the first element, or None if the queue is empty"),
        "read": (list[int], "a list of elements"),
    }
    relaxations: Mapping[str, str] = dict.fromkeys(
        ("at-least-once-queue", "unordered-queue"), "at-least-once-queue"
    )
    blind = frozenset({"pop"})
    protected = frozenset({"queue"})
    append_action = "append"

    @property
    def _elements_per_queue(self) -> int:
        return self.options.values.cap_collection_size(ELEMENTS_PER_QUEUE)

    def generator(self) -> Generator:
        return PushesAndPops(self.options.reads_or(POPS_PERCENT), elements=self._elements_per_queue)

    def final(self) -> Generator | None:
        """Push some more elements, so that the nodes have data to compare, and read all queues."""
        last = max(self.used, default=0)
        self.used.setdefault(last)
        pushes = [Once("push", [last, -1 - i]) for i in range(FINAL_PUSHES)]
        keys = sorted(self.used)
        reads = On(1, phases(*map(Drain, keys))) if self.weaker_promise else final_reads(keys)
        return phases(On(1, phases(*pushes)), reads)

    def read_back(self, keys: list[int], recorded: Recorded) -> Generator:
        done = [p.outcome for p in recorded.primary_pairs if p.type == "ok"]
        popped = {(key_of(op), optional_number_of(op)) for op in done if op.f == "pop"}
        pushed = {(key_of(op), element_of(op)) for op in done if op.f == "push"}
        missing: dict[int, set[int]] = {}
        for key, element in pushed.difference(popped):
            missing.setdefault(key, set()).add(element)
        return On(1, phases(*(Drain(key, frozenset(missing.get(key, ()))) for key in keys)))

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        if self.weaker_promise == "unordered-queue":
            unordered = Linearizable(UnorderedQueue(), operations=model_operations)
            return {"at-least-once": self.convergence_checker(), "linearizable": unordered}
        if self.weaker_promise:
            return {"at-least-once": self.convergence_checker()}
        return {"queue": QueueAccounting(), "linearizable": linearizable()}

    def _queue_key(self, key: int) -> str:
        return f"{self.options.prefix}{{q{key}}}"

    def keys_of(self, op: Op) -> list[str]:
        return [self._queue_key(key_of(op))]

    def wrote(self, op: Op) -> bool:
        return op.f == "push" or (op.f == "pop" and optional_number_of(op) is not None)

    def effects(self, op: Op) -> list[Effect]:
        return self._push_effects(op, [element_of(op)]) if op.f == "push" else []

    def shown(self, op: Op) -> list[Effect]:
        value = optional_number_of(op)
        popped = [value] if op.f == "pop" and value is not None else []
        return self._push_effects(op, elements_of(op) if op.f == "read" else popped)

    def _push_effects(self, op: Op, elements: list[int]) -> list[Effect]:
        name = self._queue_key(key_of(op))
        return [(self.append_action, name, str(element)) for element in elements]


def linearizable(operations: Callable[[Recorded], Sequence[Pair]] | None = None) -> Checker:
    """Return the linearizability checker for queues.

    Its memory budget suffices for one long queue that is out of order. The check `queue` covers
    such queues, too.
    """
    return Linearizable(ListQueue(), budget=Budget(bytes=MAX_SEARCH_BYTES), operations=operations)
