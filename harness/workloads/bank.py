"""Transfer money between the accounts of a bank, and read all balances."""

from collections.abc import Mapping
from typing import Any, TypedDict

import msgspec
from msgspec.structs import replace

from harness.checkers.datatypes.bank import (
    NUMBER_FIELD,
    TRANSFERS_FIELD,
    LedgerIsolation,
    LinearizableBank,
    ListedTransfers,
    SnapshotBalances,
    ledger_steps,
)
from harness.checkers.durability.commits import DurableCommits
from harness.checkers.durability.ledger import Effect
from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.isolation.levels import LEVELS
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.values.keyed_values import key_of, listed_transfers, transfer_of
from harness.workloads.base import in_worker_groups, with_protocol_claims
from harness.workloads.keyed import KeyedWorkload, Results

ACCOUNTS = 3
INITIAL_BALANCE = 10
MAX_AMOUNT = 3  # per transfer
WORKERS_PER_BANK = 5
OPERATIONS_PER_BANK = 150
READS_PERCENT = 40
_Transfer = TypedDict(
    "_Transfer", {"from": int, "to": int, "amount": int, "number": int, "balances": tuple[int, int]}
)
_Read = TypedDict("_Read", {"0": int, "1": int, "2": int, "transfers": list[int]})


class TransfersAndReads(msgspec.Struct, frozen=True):
    """Generates numbered transfers between two accounts of a bank, and reads of all accounts."""

    bank: int
    reads_percent: int
    other_transfer: str = "transfer"
    count: int = 0

    def next(self, ctx: Context, /) -> Step:
        randrange = ctx.rng.randrange
        if randrange(100) < self.reads_percent:
            return invocation(ctx, "read", [self.bank, None]), self
        source, target = ctx.rng.sample(range(ACCOUNTS), 2)
        transfer = {
            "from": source,
            "to": target,
            "amount": 1 + randrange(MAX_AMOUNT),
            NUMBER_FIELD: self.count,
        }
        f = "transfer" if randrange(2) else self.other_transfer
        return invocation(ctx, f, [self.bank, transfer]), replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Bank(KeyedWorkload):
    """Checks that transfers and reads of all balances are linearizable.

    It follows that the total never changes, no balance is negative, and no transfer is lost or
    applied twice. If the database claims an isolation level, that level and durability are checked
    instead.

    A transfer also appends its number to a list, which reads return. If the source account has too
    little money, the transfer changes nothing and completes with the amount 0.
    """

    name = "bank"
    principal: Mapping[str, str] = {
        "linearizable": "Transfers",
        "consistency": "Transfers",
        "transfers": "Balances",
        "loss": "Lost writes",
    }
    reads = frozenset({"read"})
    minimum: Mapping[str, int] = {"read": 10, "transfer": 10}
    independent_keys = any_key = True
    weaker_models = tuple(LEVELS)
    results: Results = {
        "transfer": (_Transfer, 'the request, with the "balances" of both accounts afterwards'),
        "read": (
            _Read,
            f'the balances under "0", "1" and "2", and the list under "{TRANSFERS_FIELD}"',
        ),
    }
    blind = frozenset({"transfer"})
    protected = frozenset({"transfers"})
    # The operation name for half of the transfers. A protocol-specific subclass may override it to
    # test a second implementation.
    other_transfer = "transfer"
    append_action = "append"

    @property
    def parameters(self) -> Mapping[str, Any]:
        return {"accounts": ACCOUNTS, "initial_balance": INITIAL_BALANCE}

    def generator(self) -> Generator:
        reads = self.options.reads_or(READS_PERCENT)
        return in_worker_groups(
            self.options.concurrency,
            WORKERS_PER_BANK,
            lambda bank: TransfersAndReads(bank, reads, self.other_transfer),
            self.options.values.cap_collection_size(OPERATIONS_PER_BANK),
        )

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        initial = dict.fromkeys(range(ACCOUNTS), INITIAL_BALANCE)
        if level := self.options.weaker_model:
            return {
                "consistency": LedgerIsolation(level),
                "transfers": SnapshotBalances(initial, level),
                "durable": DurableCommits(ledger_steps, "transfer "),
                "loss": LossInSeconds(self),
            }
        return {
            "linearizable": LinearizableBank(initial),
            "transfers": ListedTransfers(initial),
            "loss": LossInSeconds(self),
        }

    def keys_of(self, op: Op) -> list[str]:
        """Return the keys of the bank's accounts, and of the list of transfer numbers."""
        prefix = f"{self.options.prefix}{{b{key_of(op)}}}"
        return [f"{prefix}{each}" for each in (*range(ACCOUNTS), "done")]

    def wrote(self, op: Op) -> bool:
        return bool(self.effects(op))

    def effects(self, op: Op) -> list[Effect]:
        """Return the write that identifies a transfer: its number, appended to the bank's list.

        Balances cannot identify a transfer, because they are not unique.
        """
        transfer = transfer_of(op)
        if op.f == "read" or transfer["amount"] == 0:
            return []
        return self._append_effects(op, [transfer[NUMBER_FIELD]])

    def shown(self, op: Op) -> list[Effect]:
        """Return the writes that a read reveals: the appends of the transfer numbers in it."""
        return self._append_effects(op, listed_transfers(op)) if op.f == "read" else []

    def effects_by_key(self, op: Op) -> dict[str, list[Effect]]:
        return {self.keys_of(op)[-1]: self.effects(op) or self.shown(op)}

    def _append_effects(self, op: Op, numbers: list[int]) -> list[Effect]:
        name = self.keys_of(op)[-1]
        return [(self.append_action, name, str(number)) for number in numbers]
