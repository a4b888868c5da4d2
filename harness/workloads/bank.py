"""Transfer money between accounts with WATCH/MULTI and Lua scripts, and read all balances. The
accounts of a bank are in one hash slot."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.datatypes.bank import NUMBER, TRANSFERS, LinearizableBank, ListedTransfers
from harness.checkers.durability.loss import LossInSeconds
from harness.checkers.verdict import Checker
from harness.db import Disturbance
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.redis.client import (
    Form,
    RedisConnection,
    replies,
    transaction,
    whole_transaction,
    with_role,
)
from harness.workloads.base import WorkloadOptions, final_reads, in_groups, log_claims

ACCOUNTS = 3
BALANCE = 10  # of each account at first; the server has a key once it has changed
MOST = 3  # that is transferred at once
GROUP = 5  # workers per bank
OPERATIONS_A_BANK = 150
READS_PERCENT = 40
_TRANSFER = """
local from = tonumber(redis.call('GET', KEYS[1]) or ARGV[1])
local to = tonumber(redis.call('GET', KEYS[2]) or ARGV[1])
local amount = tonumber(ARGV[2])
if from < amount then return {0, from, to} end
redis.call('SET', KEYS[1], from - amount)
redis.call('SET', KEYS[2], to + amount)
redis.call('RPUSH', KEYS[3], ARGV[3])
return {amount, from - amount, to + amount}
"""


class TransfersAndReads(msgspec.Struct, frozen=True):
    """Transfers between two accounts of a bank, each with a number, and reads of all accounts."""

    bank: int
    reads_percent: int
    count: int = 0

    def next(self, ctx: Context, /) -> Step:
        draw = ctx.rng.randrange
        if draw(100) < self.reads_percent:
            return invocation(ctx, "read", [self.bank, None]), self
        giver, taker = ctx.rng.sample(range(ACCOUNTS), 2)
        asked = {"from": giver, "to": taker, "amount": 1 + draw(MOST), NUMBER: self.count}
        f = "transfer" if draw(2) else "transfer-script"
        return invocation(ctx, f, [self.bank, asked]), replace(self, count=self.count + 1)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Bank:
    """Claim: transfers and reads of all balances are linearizable. So the sum never changes, no
    balance is negative, and no transfer is lost or made twice. Each is noted in a list, which
    reads return, too."""

    name = "bank"
    depends_on: frozenset[Disturbance] = frozenset()
    reads = frozenset({"read"})
    blind: frozenset[str] = frozenset({"transfer", "transfer-script"})
    protected: frozenset[str] = frozenset({"transfers"})
    forms: Mapping[str, Form] = {
        "read": "exec", "transfer": "exec", "transfer-script": "plain-script",
    }  # fmt: skip
    minimum: Mapping[str, int] = {"read": 10, "transfer": 10, "transfer-script": 10}

    def __init__(self, options: WorkloadOptions) -> None:
        self._options = options
        self._values = options.values
        self.used: dict[int, None] = {}

    def generator(self) -> Generator:
        reads = self._options.reads_or(READS_PERCENT)
        return in_groups(
            self._options.concurrency, GROUP, lambda bank: TransfersAndReads(bank, reads),
            self._values.at_most(OPERATIONS_A_BANK),
        )  # fmt: skip

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used))

    def claims(self) -> dict[str, Checker]:
        initial = dict.fromkeys(range(ACCOUNTS), BALANCE)
        return {
            "linearizable": LinearizableBank(initial),
            "transfers": ListedTransfers(initial),
            "loss": LossInSeconds(self),
            **log_claims(self, self._options),
        }

    def _names(self, bank: int) -> list[str]:
        """Return the names of the accounts, and of the list of the transfers' numbers."""
        prefix = f"{self._options.prefix}{{b{bank}}}"
        return [f"{prefix}{each}" for each in (*range(ACCOUNTS), "done")]

    def keys_of(self, op: Op) -> list[str]:
        return self._names(op.value[0])

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        bank, asked = op.value
        self.used.setdefault(bank)
        *names, ledger = self._names(bank)
        if op.f == "read":
            gets = [("GET", name) for name in names]
            whole = await whole_transaction(connection, *gets, ("LRANGE", ledger, 0, -1))
            (*found, numbers), role = whole
            seen: dict[str, Any] = {str(k): _balance(reply) for k, reply in enumerate(found)}
            seen[TRANSFERS] = self._values.numbers("LRANGE", numbers)
            return op.completed("ok", value=[bank, seen], role=role)
        pair = names[asked["from"]], names[asked["to"]]
        number, amount = self._values.stored(asked[NUMBER]), asked["amount"]
        if op.f == "transfer-script":
            reply = await connection.call(
                "EVAL", _TRANSFER, 3, *pair, ledger, BALANCE, amount, number
            )
            moved, *after = (replies.integer("EVAL", each, least=0)
                             for each in replies.array("EVAL", reply, length=3))  # fmt: skip
            return op.completed("ok", value=[bank, {**asked, "amount": moved, "balances": after}])
        try:
            return await _transfer(connection, op, pair, ledger, number)
        except rx.ResponseError:
            await connection.close()  # it may still watch keys, which would end a later transaction
            raise

    def wrote(self, op: Op) -> bool:
        return bool(self.effects(op))

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the RPUSH of a transfer's number: balances recur."""
        bank, asked = op.value
        if op.f == "read" or asked["amount"] == 0:
            return []
        return [("RPUSH", self._names(bank)[-1], str(asked[NUMBER]))]

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        bank, seen = op.value
        if op.f != "read":
            return []
        return [("RPUSH", self._names(bank)[-1], str(number)) for number in seen[TRANSFERS]]


async def _transfer(
    connection: RedisConnection, op: Op, pair: tuple[str, str], ledger: str, number: int | bytes
) -> Op:
    """Transfer between two accounts, unless one of them changes meanwhile. `number`: what the list
    of the transfers gets."""
    bank, asked = op.value
    amount = asked["amount"]
    replies.ok("WATCH", await connection.call("WATCH", *pair))
    reply, role = await with_role(connection, "MGET", *pair)
    before = [_balance(each) for each in replies.array("MGET", reply, length=2)]
    if before[0] < amount:
        replies.ok("UNWATCH", await connection.call("UNWATCH"))
        seen = {**asked, "amount": 0, "balances": before}
        return op.completed("ok", value=[bank, seen], role=role)
    after = [before[0] - amount, before[1] + amount]
    result, _ = await transaction(
        connection, *(("SET", name, value) for name, value in zip(pair, after, strict=True)),
        ("RPUSH", ledger, number),
    )  # fmt: skip
    if result is None:
        return op.completed("fail", error="WATCH abort")
    *stored, length = result
    for each in stored:
        replies.ok("SET", each)
    replies.integer("RPUSH", length, least=1)
    return op.completed("ok", value=[bank, {**asked, "balances": after}])


def _balance(reply: Any) -> int:
    stored = replies.number("GET", reply)
    return BALANCE if stored is None else stored
