"""Redis commands for the workloads `rw-register` and `list-append`.

Besides MULTI and EXEC (`txn`), transactions are sent as Lua scripts (`script`) and with WATCH
(`watched`), each in several variants. Registers are also read by MGET (`mget`). Some reads
are one plain GET or LRANGE, because a cache or a proxy may treat a command in MULTI differently.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.durability.recreated_state import CreatedOnce
from harness.checkers.verdict import Checker
from harness.client import WrongReply
from harness.generators import Context, Generator, invocation
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.exchanges import UNRECORDED, Exchange
from harness.history.values.routine_failures import NOT_SENT
from harness.redis.bindings import log_claims, transaction_scripts
from harness.redis.bindings.transaction_commands import (
    ABORTED,
    BLOCK_TIMEOUT_S,
    DISCARDED,
    FORBIDDEN_VALUES,
    IN_PIPELINE,
    LIST_WRITES,
    PIPELINE_COMMANDS,
    REFUSED,
    REGISTER_WRITES,
    VALUE_RANGE,
    WATCH_HOLD_S,
    WATCH_VARIANTS,
    WriteCommands,
    abandon_transaction,
    send_in_pipeline,
    send_watched,
)
from harness.redis.checkers.watch_aborts import JustifiedAborts
from harness.redis.client import Form, RedisConnection, replies, unwatched_transaction, with_role
from harness.redis.client.connection import state_created_by
from harness.redis.command_table import SERVER_TIMER_S
from harness.redis.info import parse_info_fields
from harness.redis.requirements import TRANSACTION, UsesCommands
from harness.workloads.base import WorkloadOptions
from harness.workloads.list_append import ListAppend
from harness.workloads.rw_register import RwRegister
from harness.workloads.transactions import ReadsAndWrites, TransactionWorkload
from harness.workloads.values import Values

SCRIPTS_PERCENT = 30  # share of write transactions sent as Lua scripts
WATCHED_PERCENT = 15  # share of write transactions that use WATCH
PLAIN = "plain"  # the variant of `read` that reads one key, outside MULTI
PLAIN_READS_PERCENT = 20
MGET_PERCENT = 40  # share of the reads of registers
# Variants of MULTI/EXEC. With WITH_ERROR, one command fails and the others take effect.
WITH_ERROR = "with an error"
EXEC_VARIANTS = (None, None, None, None, None, WITH_ERROR, DISCARDED, REFUSED, IN_PIPELINE)
SLOW_ONE_IN = 6  # one in this many write transactions pauses before EXEC
IN_MULTI_ONE_IN = 3  # one in this many scripts runs inside MULTI/EXEC
PAUSE_S = 0.05
VERSIONS_WITHOUT_COPY = re.compile(r"Redis ([0-5]|6\.0)\.")  # COPY and LMOVE were added in 6.2
# The error recorded for a script that the client did not send, because the server may not support
# its commands.
UNTRIED = f"{NOT_SENT} before its commands have succeeded in a transaction"


class RedisReadsAndWrites(ReadsAndWrites, frozen=True):
    """Generates transactions on one group of keys, sent by MULTI, by WATCH or as Lua scripts.

    Attributes:
        scripts: The kinds of script to choose from, such as a script that fails after it has
            written.
    """

    scripts: Sequence[str | None] = transaction_scripts.VARIANTS

    def _read(self, ctx: Context) -> Op:
        share = ctx.rng.randrange(100)
        if share < PLAIN_READS_PERCENT:
            step = ["r", self.shape.choose_key(ctx.rng), None]
            return invocation(ctx, "read", [self.group, [step]], how=PLAIN)
        if share >= PLAIN_READS_PERCENT + MGET_PERCENT or self.writes == "append":
            return super()._read(ctx)
        return invocation(ctx, "mget", [self.group, self._random_reads(ctx, 2)])

    def _write(self, ctx: Context) -> Op:
        share, pick = ctx.rng.randrange(100), ctx.rng.choice
        if share < SCRIPTS_PERCENT:
            f, how = "script", pick(self.scripts)
        elif share < SCRIPTS_PERCENT + WATCHED_PERCENT:
            f, how = "watched", pick(WATCH_VARIANTS)
        else:
            f, how = "txn", pick(EXEC_VARIANTS)
        steps = self._random_reads(ctx, 1) if f == "watched" else []
        commands = LIST_WRITES if self.writes == "append" else REGISTER_WRITES
        # Only plain transactions mix reads with their writes, because a script that fails does not
        # return what it read.
        steps += self._steps(ctx, reads=how is None, offset=lambda: pick(commands) * VALUE_RANGE)
        return invocation(ctx, f, [self.group, steps], how=how)

    def _random_reads(self, ctx: Context, least: int) -> list[Any]:
        return ctx.rng.sample(self.shape.read_all(), ctx.rng.randint(least, self.shape.keys))


class RedisTransactions(TransactionWorkload, UsesCommands):
    """Sends transactions to Redis, for the workloads `rw-register` and `list-append`."""

    reads = frozenset({"read", "mget"})
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    forms: Mapping[str, Form] = {
        "txn": "exec",
        "read": "exec",
        "watched": "exec",
        "script": "plain-script",
        PLAIN: "command",
    }
    optional_commands: Mapping[str, str] = {
        "transactions as scripts": "EVAL HSET",
        "transactions as functions": "FCALL FUNCTION",
        "transactions with WATCH": "WATCH",
        "abandoned transactions": "WATCH DISCARD HSET",
        "transactions with a failing command": "HSET",
        "transactions inside a pipeline": PIPELINE_COMMANDS,
    }
    commands_by_kind = {
        "script": "EVAL HSET",
        "watched": "WATCH",
        "mget": "MGET",
        WITH_ERROR: "HSET",
        IN_PIPELINE: PIPELINE_COMMANDS,
        **dict.fromkeys((DISCARDED, REFUSED), "WATCH DISCARD HSET"),
        **dict.fromkeys(
            (transaction_scripts.FUNCTION, transaction_scripts.FAILING_FUNCTION), "FCALL FUNCTION"
        ),
    }

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._values = options.values
        self._scripts = transaction_scripts.ScriptRunner()
        self._writes = WriteCommands(options.values, appends=self.writes == "append")
        # A script would stop halfway at a missing or forbidden command. If MULTI is forbidden, the
        # write of an abandoned transaction would be executed. So on an unknown server, scripts and
        # abandoned transactions are used only after their commands have succeeded in a plain
        # transaction.
        self._supports_all = options.owned and not VERSIONS_WITHOUT_COPY.match(options.server)
        self._succeeded_commands: set[str] = set()
        self._other_keys: dict[str, None] = {}

    def _group_generator(self, group: int) -> Generator:
        # A function stays on the server, so use functions only on servers that the harness started.
        owned = self.options.owned
        script_variants = (
            transaction_scripts.VARIANTS_WITH_FUNCTIONS if owned else transaction_scripts.VARIANTS
        )
        return RedisReadsAndWrites(group, self._shape(), self.writes, scripts=script_variants)

    def generator(self) -> Generator:
        return self.supported(super().generator())

    def substitute(self, op: Op) -> Op:
        if not self.can_send(op.f):
            op = replace(op, f="read" if op.f in self.reads else "txn", how=None)
        group, steps = op.value
        steps = [[kind, k, v if kind == "r" else self._writable(v)] for kind, k, v in steps]
        return replace(super().substitute(op), value=[group, steps])

    def _writable(self, number: int) -> int:
        """Return `number`, or the number for a plain write if its own command is missing."""
        return (
            number if self.has(self._writes.commands("", number)[-1][0]) else number % VALUE_RANGE
        )

    def protocol_claims(self) -> dict[str, Checker]:
        return {
            "aborts": JustifiedAborts(ABORTED),
            "retained": CreatedOnce(
                "function library", per_shard=True, concern=self.options.concern is not None
            ),
            **log_claims(self, self.options),
        }

    @property
    def loads_functions(self) -> bool:
        """Whether the replica comparison must include function libraries."""
        return self.options.owned and self.has("FCALL FUNCTION|LIST")

    def other_keys(self) -> Iterable[str]:
        return self._other_keys

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        f, (group, steps) = pair.invoke.f, pair.value
        if f == "mget":
            names = " ".join(f"{key}/{k}" for _, k, _ in steps)
            return [Exchange(f"MGET {names}", [value for _, _, value in steps])]
        script = "FCALL" if "FCALL" in (pair.outcome.how or "") else "EVAL"
        form = {"script": script, "watched": "WATCH … EXEC"}.get(f, "MULTI … EXEC")
        outcome = UNRECORDED if f == "read" else "executed"
        found = [] if pair.invoke.how == PLAIN else [Exchange(form, outcome)]
        appends = self.writes == "append"
        writes = WriteCommands(Values(size=0), appends=appends)
        for kind, k, value in steps:
            name, part = f"{key}/{k}", f"{group}/{k}"
            if kind == "r":
                found.append(
                    Exchange(f"LRANGE {name} 0 -1" if appends else f"GET {name}", value, key=part)
                )
            else:
                commands = (" ".join(map(str, each)) for each in writes.commands(name, value))
                found += [Exchange(each.replace(f"{name}-", "tmp"), key=part) for each in commands]
        return found

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        group, steps = op.value
        if op.f == "mget":
            reply, role = await with_role(connection, "MGET", *self.keys_of(op))
            values = replies.array("MGET", reply, length=len(steps))
            read = [
                ["r", k, self._values.number("MGET", v)]
                for (_, k, _), v in zip(steps, values, strict=True)
            ]
            return op.completed("ok", value=[group, read], role=role)
        parts = [self._commands_for_step(group, step) for step in steps]
        commands = [command for part in parts for command in part]
        # A write that takes two commands, as with RENAME, starts by writing a temporary key.
        self._other_keys |= {part[0][1]: None for part in parts if len(part) > 1}
        how, role, result = op.how, None, None
        if op.f == "script":
            if not self._supports(command[0] for command in commands):
                return op.completed("fail", error=UNTRIED)
            names = list(dict.fromkeys([*self.keys_of(op), *(command[1] for command in commands)]))
            loaded = state_created_by(connection, op)
            written = [value for kind, _, value in steps if kind != "r"]
            in_multi = self._supports_all and sum(written) % IN_MULTI_ONE_IN == 0
            result, how = await self._scripts.run(
                connection, names, commands, how, loaded, in_multi=in_multi
            )
            op = replace(op, created_state=tuple(loaded))
        elif how == PLAIN:
            reply, role = await with_role(connection, *commands[0])
            result = [reply]
        elif op.f == "watched":
            reads = sum(kind == "r" for kind, _, _ in steps)
            assert how is not None
            result = await send_watched(connection, commands[:reads], commands[reads:], how)
            if result is None:
                return op.completed("fail", error=ABORTED)
        else:
            result, role = await self._send_with_multi_exec(connection, op, commands, len(parts[0]))
        if result is None:  # a script that failed at its end
            return op.completed("ok", how=how)
        done, remaining_replies = [], iter(result)
        for (kind, k, value), part in zip(steps, parts, strict=True):
            *_, reply = [next(remaining_replies) for _ in part]
            done.append([kind, k, self._step_value(kind, value, part[-1][0], reply)])
        return op.completed(
            "ok", value=[group, done], role=role if op.f == "read" else None, how=how
        )

    async def _send_with_multi_exec(
        self,
        connection: RedisConnection,
        op: Op,
        commands: list[tuple[Any, ...]],
        first_step_length: int,
    ) -> tuple[list[Any], str | None]:
        """Send a transaction by MULTI/EXEC; return its replies and the node's role."""
        group, steps = op.value
        if op.how == IN_PIPELINE:
            private_key = f"{self._key_name(group, steps[0][1])}-{steps[0][2]}"
            self._other_keys[private_key] = None
            is_durable = "fenced" in self.options.promises
            return await send_in_pipeline(
                connection, private_key, commands, is_durable=is_durable
            ), None
        # The pause leaves time for the node to lose its role between MULTI and EXEC.
        slow = _pauses_before_exec(op)
        pause_s, error_index, name = (
            PAUSE_S if slow else 0.0,
            None,
            self._key_name(group, steps[0][1]),
        )
        if op.how == WITH_ERROR:
            # HSET fails with WRONGTYPE, because the transaction's first write has just made the key
            # a string or list.
            error_index = first_step_length
            commands = [
                *commands[:first_step_length],
                ("HSET", name, "f", "v"),
                *commands[first_step_length:],
            ]
        elif op.how is not None and self._supports(["MULTI"]):
            (forbidden_write,) = self._writes.commands(
                name, FORBIDDEN_VALUES + steps[-1][2] % VALUE_RANGE
            )
            await abandon_transaction(connection, forbidden_write, op.how)
        result, role = await unwatched_transaction(
            connection, *commands, pause_s=pause_s, wrong=error_index
        )
        self._succeeded_commands.update(["MULTI"], (command[0] for command in commands))
        if slow and role == "replica" and await _is_read_only(connection):
            raise WrongReply(
                "EXEC", result, "an error, because a read-only replica must not execute writes"
            )
        return result, role

    def _supports(self, commands: Iterable[str]) -> bool:
        """Return whether the server is known to execute the commands for this user."""
        return self._supports_all or self._succeeded_commands.issuperset(commands)

    def _commands_for_step(self, group: int, step: Sequence[Any]) -> Sequence[tuple[Any, ...]]:
        kind, k, value = step
        name = self._key_name(group, k)
        if kind != "r":
            return self._writes.commands(name, value)
        return (("LRANGE", name, 0, -1) if self.writes == "append" else ("GET", name),)

    def _step_value(self, kind: str, value: Any, command: str, reply: Any) -> Any:
        """Return the value that one read or write of a transaction saw or wrote.

        `reply` is the reply to its last command. Raises `WrongReply`.
        """
        if kind != "r":
            self._writes.check(value, command, reply)
            return value
        if self.writes == "append":
            return self._values.numbers(command, reply)
        return self._values.number(command, reply)

    def wrote(self, op: Op) -> bool:
        return op.f in ("txn", "script", "watched")

    def intended_wait_s(self, op: Op, /) -> float:
        if op.how == IN_PIPELINE:
            return float(BLOCK_TIMEOUT_S) + SERVER_TIMER_S
        return PAUSE_S if _pauses_before_exec(op) else WATCH_HOLD_S.get(op.how or "", 0.0)

    def had_effect(self, recorded: Recorded, /) -> Mapping[str, int]:
        """Count the successful transactions by kind and variant."""
        variants = [
            f"{p.invoke.f} {p.done.how}"
            for p in recorded.pairs
            if p.done is not None and p.type == "ok" and p.done.how is not None
        ]
        return dict(sorted(Counter(variants).items()))

    def _effect(self, group: int, k: int, value: int) -> tuple[str, ...]:
        return self._writes.log_effect(self._key_name(group, k), value)


class RedisRwRegister(RwRegister, RedisTransactions):
    """Registers are strings, written by SET, MSET, RENAME or COPY."""

    minimum: Mapping[str, int] = {"read": 5, "mget": 5, "txn": 20, "script": 5}
    required_commands = f"GET SET {TRANSACTION}"
    optional_commands = {
        **RedisTransactions.optional_commands,
        **{f"writes by {name}": name for name in ("MSET", "RENAME", "COPY")},
        "reads by MGET": "MGET",
    }


class RedisListAppend(ListAppend, RedisTransactions):
    """Lists grow by RPUSH or LMOVE."""

    minimum: Mapping[str, int] = {"read": 5, "txn": 20, "script": 5}
    append_action = "RPUSH"
    required_commands = f"RPUSH LRANGE {TRANSACTION}"
    optional_commands = {**RedisTransactions.optional_commands, "appends by LMOVE": "LMOVE"}


async def _is_read_only(connection: RedisConnection) -> bool:
    """Return whether a replica refuses writes, as it does unless `replica-read-only no` is set."""
    try:
        info = parse_info_fields(await connection.call("INFO", "replication"))
        return info.get("slave_read_only") != "0"
    except rx.ResponseError:
        return False  # INFO is not permitted


def _pauses_before_exec(op: Op) -> bool:
    if op.f != "txn":
        return False
    written: list[int] = [value for kind, _, value in op.value[1] if kind != "r"]
    return written[-1] % SLOW_ONE_IN == 0
