"""Transactions on groups of registers or lists: the base of `rw-register` and `list-append`.

Every value is written once, so that a read identifies the write that it observed.
"""

import itertools
import random
from collections.abc import Callable, Mapping
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.transactions import ClaimedLevel, StrongestLevel, grouped_steps
from harness.checkers.durability.commits import DurableCommits
from harness.checkers.durability.ledger import Effect
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, micro_operations_of
from harness.models.transactions import Transactions
from harness.workloads.base import (
    Workload,
    final_reads,
    in_worker_groups,
    is_list,
    is_number,
    with_protocol_claims,
)
from harness.workloads.tunables import Tunable, between

WORKERS_PER_GROUP = 5
OPERATIONS_PER_GROUP = 300  # so that a read of all lists fits into a line of the history
# Under a model that allows stale reads, only a register's final read can prove data loss. Groups
# must then be short-lived, so that lost writes are not all overwritten.
OPERATIONS_PER_SHORT_GROUP = 25
MAX_ELEMENTS_READ = 256  # by a transaction of a custom shape, so that it fits into a line too
READS_PERCENT = 40


class Shape(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of the generated transactions.

    Attributes:
        keys: The number of keys in a group.
        skew: The exponent of the Zipf distribution of keys; 0 is uniform.
        length: The maximum number of steps in a transaction that writes.
        reads: The percentage of read-only transactions.
        writes_per_key: A group is replaced as soon as one key has received this many writes.
    """

    keys: int = 3
    skew: float = 0.0
    length: int = 4
    reads: int = READS_PERCENT
    writes_per_key: int | None = None

    def choose_key(self, rng: random.Random) -> int:
        if not self.skew:
            return rng.randrange(self.keys)
        keys = range(self.keys)
        return rng.choices(keys, [(k + 1) ** -self.skew for k in keys])[0]

    def read_all(self) -> list[Any]:
        return [["r", k, None] for k in range(self.keys)]


class ReadsAndWrites(msgspec.Struct, frozen=True):
    """Generates transactions on one small set of keys.

    `read` reads all of the keys, and `txn` reads and writes some.

    Attributes:
        writes: The micro-operation that writes: `w` for registers, `append` for lists.
        written: The key of each write so far.
    """

    group: int
    shape: Shape
    writes: Literal["w", "append"]
    written: tuple[int, ...] = ()

    def next(self, ctx: Context, /) -> Step:
        limit = self.shape.writes_per_key
        if limit and any(self.written.count(k) >= limit for k in range(self.shape.keys)):
            return None
        if ctx.rng.randrange(100) < self.shape.reads:
            return self._read(ctx), self
        op = self._write(ctx)
        written = tuple(step.key for step in micro_operations_of(op) if step.kind != "r")
        return op, replace(self, written=self.written + written)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self

    def _read(self, ctx: Context) -> Op:
        return invocation(ctx, "read", [self.group, self.shape.read_all()])

    def _write(self, ctx: Context) -> Op:
        return invocation(ctx, "txn", [self.group, self._steps(ctx)])

    def _steps(
        self, ctx: Context, *, reads: bool = True, offset: Callable[[], int] = lambda: 0
    ) -> list[Any]:
        """Return micro-operations on independently chosen keys. At least one is a write.

        Write skew needs a read of a key that the transaction does not write. Intermediate and
        non-repeatable reads need two steps on one key.

        Args:
            reads: Whether to include reads.
            offset: Returns a number to add to each written value.
        """
        length = self.shape.length
        if reads:
            others = ctx.rng.choices(("r", "r", self.writes), k=ctx.rng.randrange(length))
        else:
            others = [self.writes] * ctx.rng.randrange(max(1, length - 1))
        kinds = [self.writes, *others]
        ctx.rng.shuffle(kinds)
        values = (offset() + value for value in itertools.count(len(self.written) + 1))
        return [
            [kind, self.shape.choose_key(ctx.rng), None if kind == "r" else next(values)]
            for kind in kinds
        ]


class TransactionWorkload(Workload):
    """The base of workloads whose transactions read and write a group of keys.

    Attributes:
        writes: The micro-operation that writes: `w` for registers, `append` for lists.
    """

    writes: Literal["w", "append"]
    principal: Mapping[str, str] = {
        "linearizable": "Transactions",
        "consistency": "Transactions",
        "isolation": "Strongest isolation level",
        "loss": "Lost writes",
    }
    reads = frozenset({"read"})
    always_writes = frozenset({"txn"})  # apart from those that `only_reads` identifies
    minimum: Mapping[str, int] = {"read": 5, "txn": 20}
    independent_keys = any_key = True
    weaker_models = tuple(LEVELS)
    tunables: Mapping[str, Tunable] = {
        # A user's client may rely on the default of three keys, so hunts do not exceed it.
        "keys": between(2, 16, ("2", "3")),
        "skew": between(0.0, 4.0, ("0.5", "1.5")),
        "length": between(1, 16, ("2", "8", "12")),
        "reads": between(1, 99, ("10", "20", "70")),
        "writes-per-key": between(1, 1000, ("8", "32")),
    }

    def _shape(self) -> Shape:
        tuned = {name: v for name, v in self.tuned().items() if name in Shape.__struct_fields__}
        shape = replace(Shape(reads=self.options.reads_or(READS_PERCENT)), **tuned)
        if not tuned or self.writes == "w":
            return shape
        limit = MAX_ELEMENTS_READ // max(shape.keys, shape.length)
        return replace(shape, writes_per_key=min(limit, shape.writes_per_key or limit))

    def generator(self) -> Generator:
        operations = self.options.values.cap_collection_size(OPERATIONS_PER_GROUP)
        if self.options.weaker_model and self.writes == "w":
            operations = min(operations, OPERATIONS_PER_SHORT_GROUP)
        return in_worker_groups(
            self.options.concurrency, WORKERS_PER_GROUP, self._group_generator, operations
        )

    def _group_generator(self, group: int) -> Generator:
        return ReadsAndWrites(group, self._shape(), self.writes)

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used), self._shape().read_all())

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        if level := self.options.weaker_model:
            return {
                "consistency": ClaimedLevel(level),
                "durable": DurableCommits(grouped_steps),
                "isolation": StrongestLevel(level),
            }
        return {
            "linearizable": Linearizable(Transactions(registers=range(self._shape().keys))),
            "isolation": StrongestLevel(),
        }

    def _key_name(self, group: int, k: int) -> str:
        return f"{self.options.prefix}{self.writes[0]}{{{group}}}{k}"

    def keys_of(self, op: Op) -> list[str]:
        group, steps = op.value
        return [self._key_name(group, k) for _, k, _ in steps]

    def on_send(self, op: Op) -> None:
        self.used.setdefault(key_of(op))

    def effects(self, op: Op) -> list[Effect]:
        group, steps = op.value
        return [self._effect(group, k, v) for kind, k, v in steps if kind != "r"]

    def only_reads(self, op: Op) -> bool:
        """Return whether a transaction has only read steps."""
        match op.value:
            case [_, [*steps]]:
                return all(isinstance(step, list) and step[:1] == ["r"] for step in steps)
        return False

    def shown(self, op: Op) -> list[Effect]:
        """Return the writes whose values a transaction read."""
        group, steps = op.value
        return [
            self._effect(group, k, each)
            for kind, k, value in steps
            if kind == "r"
            for each in (value if isinstance(value, list) else (value,))
            if each is not None
        ]

    def effects_by_key(self, op: Op) -> dict[str, list[Effect]]:
        group, steps = op.value
        by_key: dict[str, list[Effect]] = {}
        for step in steps:
            key, alone = self._key_name(group, step[1]), replace(op, value=[group, [step]])
            if op.f in self.reads:
                by_key[key] = self.shown(alone)
            else:
                by_key.setdefault(key, []).extend(self.effects(alone))
        return by_key

    def _effect(self, group: int, k: int, value: int) -> Effect:
        return self.writes, self._key_name(group, k), str(value)

    def malformed(self, op: Op, value: Any) -> str | None:
        group, steps = op.value
        has_steps = is_list(value, 2) and value[0] == group and is_list(value[1], len(steps))
        if has_steps and all(map(self._is_completion_of, steps, value[1], strict=False)):
            return None
        result = "a list of integers" if self.writes == "append" else "an integer or None"
        return f"[{group}, steps] with {result} in each read"

    def _is_completion_of(self, step: list[Any], done: Any) -> bool:
        """Return whether `done` is a well-formed result for the micro-operation `step`."""
        if step[0] != "r" or not is_list(done, 3) or done[:2] != step[:2]:
            return bool(done == step)
        if self.writes == "append":
            return isinstance(done[2], list) and all(type(each) is int for each in done[2])
        return is_number(done[2])
