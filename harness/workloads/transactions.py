"""Transactions on groups of registers or lists: the base of `rw-register` and `list-append`.

Every value is written once, so that a read identifies the write that it observed.
"""

from __future__ import annotations

import itertools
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
from harness.history.keyed_values import key_of, micro_operations_of
from harness.history.operations import Op
from harness.models.transactions import Transactions
from harness.workloads.base import Workload, final_reads, in_worker_groups, is_list, is_number

KEYS_PER_GROUP = 3
WORKERS_PER_GROUP = 5
OPERATIONS_PER_GROUP = 300  # so that a read of all lists fits into a line of the history
# Under a model that allows stale reads, only a register's final read can prove data loss. Groups
# must then be short-lived, so that lost writes are not all overwritten.
OPERATIONS_PER_SHORT_GROUP = 25
MAX_STEPS = 4
READS_PERCENT = 40
READ_ALL = [["r", k, None] for k in range(KEYS_PER_GROUP)]


class ReadsAndWrites(msgspec.Struct, frozen=True):
    """Generates transactions on one small set of keys.

    `read` reads all of the keys, and `txn` reads and writes some.

    Attributes:
        writes: The micro-operation that writes: `w` for registers, `append` for lists.
        count: The number of writes so far.
    """

    group: int
    reads_percent: int
    writes: Literal["w", "append"]
    count: int = 0

    def next(self, ctx: Context, /) -> Step:
        if ctx.rng.randrange(100) < self.reads_percent:
            return self._read(ctx), self
        op = self._write(ctx)
        written = sum(step.kind != "r" for step in micro_operations_of(op))
        return op, replace(self, count=self.count + written)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self

    def _read(self, ctx: Context) -> Op:
        return invocation(ctx, "read", [self.group, READ_ALL])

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
        if reads:
            others = ctx.rng.choices(("r", "r", self.writes), k=ctx.rng.randrange(MAX_STEPS))
        else:
            others = [self.writes] * ctx.rng.randrange(KEYS_PER_GROUP)
        kinds = [self.writes, *others]
        ctx.rng.shuffle(kinds)
        values = (offset() + value for value in itertools.count(self.count + 1))
        return [
            [kind, ctx.rng.randrange(KEYS_PER_GROUP), None if kind == "r" else next(values)]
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
    minimum: Mapping[str, int] = {"read": 5, "txn": 20}
    independent_keys = any_key = True
    weaker_models = tuple(LEVELS)

    def generator(self) -> Generator:
        operations = self.options.values.cap_collection_size(OPERATIONS_PER_GROUP)
        if self.options.weaker_model and self.writes == "w":
            operations = min(operations, OPERATIONS_PER_SHORT_GROUP)
        return in_worker_groups(
            self.options.concurrency, WORKERS_PER_GROUP, self._group_generator, operations
        )

    def _group_generator(self, group: int) -> Generator:
        return ReadsAndWrites(group, self.options.reads_or(READS_PERCENT), self.writes)

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used), READ_ALL)

    def claims(self) -> dict[str, Checker]:
        if level := self.options.weaker_model:
            return {
                "consistency": ClaimedLevel(level),
                "durable": DurableCommits(grouped_steps),
                "isolation": StrongestLevel(level),
            }
        return {
            "linearizable": Linearizable(Transactions(registers=range(KEYS_PER_GROUP))),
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

    def _effect(self, group: int, k: int, value: int) -> Effect:
        return self.writes, self._key_name(group, k), str(value)

    def malformed(self, op: Op, value: Any) -> str | None:
        group, steps = op.value
        has_steps = is_list(value, 2) and value[0] == group and is_list(value[1], len(steps))
        if has_steps and all(map(self._is_completion_of, steps, value[1])):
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
