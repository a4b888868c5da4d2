"""Redis commands for the workload `bank`. The accounts of a bank are in one hash slot."""

from collections.abc import Mapping
from typing import Any

import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.datatypes.bank import NUMBER_FIELD, TRANSFERS_FIELD
from harness.checkers.verdict import Checker
from harness.generators import Generator
from harness.history.operations import Op, Pair
from harness.history.values.exchanges import Exchange
from harness.history.values.keyed_values import (
    balances_of,
    has_transfer_list,
    key_of,
    listed_transfers,
    transfer_of,
)
from harness.history.values.routine_failures import WATCH_ABORT
from harness.redis.bindings import log_claims
from harness.redis.bindings.literal_commands import eval_command
from harness.redis.client import (
    Form,
    RedisConnection,
    replies,
    transaction,
    unwatched_transaction,
    with_role,
)
from harness.redis.requirements import TRANSACTION, WATCHING, UsesCommands
from harness.workloads.bank import ACCOUNTS, INITIAL_BALANCE, Bank

# Moves ARGV[2] from the account KEYS[1] to KEYS[2] if the balance suffices, and appends the
# transfer's id to KEYS[3]. A missing account has the initial balance ARGV[1].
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


class RedisBank(Bank, UsesCommands):
    """Runs `bank` on Redis, with transfers by WATCH and MULTI or by a Lua script.

    The operations are `transfer` and `transfer-script`. An account has a key only once its balance
    has changed.
    """

    other_transfer = "transfer-script"
    minimum: Mapping[str, int] = {**Bank.minimum, "transfer-script": 10}
    blind = Bank.blind | {"transfer-script"}
    forms: Mapping[str, Form] = {
        "read": "exec",
        "transfer": "exec",
        "transfer-script": "plain-script",
    }
    append_action = "RPUSH"
    required_commands = f"GET SET RPUSH LRANGE {TRANSACTION}"
    optional_commands = {"transfers by WATCH": f"{WATCHING} MGET", "transfers by script": "EVAL"}
    commands_by_kind = {"transfer": f"{WATCHING} MGET", "transfer-script": "EVAL"}

    def unmet_requirements(self) -> list[str]:
        can_transfer = any(map(self.can_send, self.commands_by_kind))
        return super().unmet_requirements() or ([] if can_transfer else ["EVAL"])

    def generator(self) -> Generator:
        return self.supported(super().generator())

    def substitute(self, op: Op) -> Op:
        return replace(op, f=next(filter(self.can_send, (op.f, *self.commands_by_kind))))

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        if pair.invoke.f == "read":
            is_ok = pair.type == "ok"
            seen = ", ".join(map(str, balances_of(pair).values())) if is_ok else ""
            gets = tuple(f"GET {key}/{account}" for account in range(ACCOUNTS))
            return [
                Exchange(f"GET each account of {key}", seen, literal=gets),
                Exchange(
                    f"LRANGE {key}/done 0 -1",
                    listed_transfers(pair) if has_transfer_list(pair) else None,
                ),
            ]
        value = transfer_of(pair)
        source, target = (f"{key}/{account}" for account in (value["from"], value["to"]))
        number, balances = value[NUMBER_FIELD], value.get("balances", ["…", "…"])
        if pair.invoke.f == "transfer-script":
            amount, keys = transfer_of(pair.invoke)["amount"], [source, target, f"{key}/done"]
            sent = eval_command(_TRANSFER, keys, INITIAL_BALANCE, amount, number)
            command = f"EVAL transfer {source} {target} {amount} #{number}"
            return [Exchange(command, [value["amount"], *balances], literal=(sent,))]
        if not value["amount"]:
            return [Exchange(f"MGET {source} {target}", balances)]
        return [
            Exchange(f"MULTI, SET {source} {balances[0]}, SET {target} {balances[1]}"),
            Exchange(f"RPUSH {key}/done {number}, EXEC", "committed"),
        ]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        bank, transfer = key_of(op), transfer_of(op)
        *names, list_key = self.keys_of(op)
        if op.f == "read":
            gets = [("GET", name) for name in names]
            whole = await unwatched_transaction(connection, *gets, ("LRANGE", list_key, 0, -1))
            (*found, numbers), role = whole
            seen: dict[str, Any] = {str(k): _parse_balance(reply) for k, reply in enumerate(found)}
            seen[TRANSFERS_FIELD] = self.options.values.numbers("LRANGE", numbers)
            return op.completed("ok", value=[bank, seen], role=role)
        pair = names[transfer["from"]], names[transfer["to"]]
        number, amount = self.options.values.stored(transfer[NUMBER_FIELD]), transfer["amount"]
        if op.f == "transfer-script":
            reply = await connection.call(
                "EVAL", _TRANSFER, 3, *pair, list_key, INITIAL_BALANCE, amount, number
            )
            moved, *after = (
                replies.integer("EVAL", each, least=0)
                for each in replies.array("EVAL", reply, length=3)
            )
            return op.completed(
                "ok", value=[bank, {**transfer, "amount": moved, "balances": after}]
            )
        try:
            return await _transfer_with_watch(connection, op, pair, list_key, number)
        except rx.ResponseError:
            await connection.close()  # a leftover WATCH would abort a later transaction
            raise


async def _transfer_with_watch(
    connection: RedisConnection, op: Op, pair: tuple[str, str], list_key: str, number: int | bytes
) -> Op:
    """Transfer between two accounts, with WATCH. `number` is the transfer's id, as stored."""
    bank, transfer = key_of(op), transfer_of(op)
    amount = transfer["amount"]
    replies.ok("WATCH", await connection.call("WATCH", *pair))
    reply, role = await with_role(connection, "MGET", *pair)
    before = [_parse_balance(each) for each in replies.array("MGET", reply, length=2)]
    if before[0] < amount:
        replies.ok("UNWATCH", await connection.call("UNWATCH"))
        seen = {**transfer, "amount": 0, "balances": before}
        return op.completed("ok", value=[bank, seen], role=role)
    after = [before[0] - amount, before[1] + amount]
    result, _ = await transaction(
        connection,
        *(("SET", name, value) for name, value in zip(pair, after, strict=True)),
        ("RPUSH", list_key, number),
    )
    if result is None:
        return op.completed("fail", error=WATCH_ABORT)
    *stored, length = result
    for each in stored:
        replies.ok("SET", each)
    replies.integer("RPUSH", length, least=1)
    return op.completed("ok", value=[bank, {**transfer, "balances": after}])


def _parse_balance(reply: Any) -> int:
    """Return the balance in a reply to GET. An account without a key has the initial balance."""
    stored = replies.number("GET", reply)
    return INITIAL_BALANCE if stored is None else stored
