"""Write with SET and WAIT, read with GET, and check that values already read survive a failover.

Writers SET a unique value and WAIT for one replica or for all. Readers GET from the primary. Redis
exposes a value before any replica has it, so a failover can lose a value that was already read. It
cannot lose a value that every replica has in memory.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.db import Database
from harness.errors import UsageError
from harness.generators import NANOS, AnyOf, Context, Generator, On, Step, invocation, split_workers
from harness.history.operations import Op, Pair
from harness.history.table import depends_only_on_key
from harness.history.values.exchanges import Exchange
from harness.history.values.keyed_values import key_of, optional_number_of
from harness.models.register import Register as RegisterModel
from harness.points import sometimes
from harness.redis.bindings import log_claims, write_variants
from harness.redis.bindings.write_variants import send_write
from harness.redis.client import Form, RedisConnection, WrongReply, replies, with_role
from harness.redis.client.write_concern import MIN_TIMEOUT_S, WAIT_MS
from harness.redis.command_table import SERVER_TIMER_S
from harness.redis.requirements import UsesCommands
from harness.workloads.base import WorkloadOptions
from harness.workloads.keyed import KeyedWorkload

LIVE_KEYS = 3
KEY_LIFE_NS = 6 * NANOS
# One WAIT in this many has a short timeout, so that it times out if a replica is slow.
SHORT_WAIT_EVERY, SHORT_WAIT_MS = 8, 20
# One WAIT in this many requests one replica more than the write needs. The extra replica
# exposes a server that counts a node which is not a replica of the shard.
EXTRA_REPLICA_EVERY = 2 * SHORT_WAIT_EVERY
# Extra ways to send a write: in the same pipeline as WAIT, or with a read (EXISTS) between the
# write and WAIT.
WITH_WAIT, BEFORE_READ = "in one piece with WAIT", "before a read"
VARIANTS = (*write_variants.WRITE_VARIANTS, WITH_WAIT, WITH_WAIT, BEFORE_READ, BEFORE_READ)


def live_key(slot: int, time: int) -> int:
    """Return the number of the key that is in use in `slot` at `time`.

    `LIVE_KEYS` keys are in use at a time, one in each slot (not a hash slot). Each slot moves to a
    new key every `KEY_LIFE_NS`. The slots are staggered, so that the keys are not all replaced at
    the same moment.
    """
    generation = (time + slot * KEY_LIFE_NS // LIVE_KEYS) // KEY_LIFE_NS
    return int(generation) * LIVE_KEYS + slot


class Writes(msgspec.Struct, frozen=True):
    """Generates writes of unique values to the keys that are currently in use.

    After WAIT has confirmed a write on every replica, the worker reads the key on another node.

    Attributes:
        nodes: The names of all nodes.
        count: The number of writes generated so far, which is also the last value written.
        written: For each worker that has yet to read back a fully replicated write, the key and the
            primary that executed the write.
    """

    nodes: tuple[str, ...]
    count: int = 0
    written: Mapping[int, tuple[int, str | None]] = {}

    def next(self, ctx: Context, /) -> Step:
        # Always consume the same random numbers, so that replies do not affect later random
        # choices.
        key = live_key(ctx.rng.randrange(LIVE_KEYS), ctx.time)
        how = ctx.rng.choice(VARIANTS)
        if ctx.worker in self.written:
            key, primary = self.written[ctx.worker]
            others = [node for node in self.nodes if node != primary]
            op = invocation(ctx, "read", [key, None], node=others[self.count // 2 % len(others)])
            remaining = {worker: at for worker, at in self.written.items() if worker != ctx.worker}
            return op, replace(self, written=remaining)
        after = replace(self, count=self.count + 1)
        return invocation(ctx, "write", [key, after.count], how=how), after

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not op.everywhere:
            return self
        return replace(self, written={**self.written, ctx.worker: (key_of(op), op.node)})


class Reads(msgspec.Struct, frozen=True):
    """Generates reads of the keys that are currently in use."""

    def next(self, ctx: Context, /) -> Step:
        key = live_key(ctx.rng.randrange(LIVE_KEYS), ctx.time)
        return invocation(ctx, "read", [key, None]), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Wait(KeyedWorkload, UsesCommands):
    """Checks that the reads and writes of each key are linearizable.

    Writes that all replicas acknowledged are marked in the history; see `WaitDurability`.
    """

    name = "wait"
    history_features = frozenset({"confirmed-everywhere"})
    principal: Mapping[str, str] = {
        "linearizable": "SET, WAIT and GET",
        "waited": "Durability after a successful WAIT",
    }
    reads = frozenset({"read"})
    forms: Mapping[str, Form] = write_variants.FORMS
    minimum: Mapping[str, int] = {"read": 20, "write": 10}
    least_timeout_s = MIN_TIMEOUT_S
    required_commands = "GET SET WAIT ROLE"
    optional_commands = {**write_variants.OPTIONAL_COMMANDS, "WAIT after a read": "EXISTS"}
    commands_by_kind = {**write_variants.VARIANT_COMMANDS, BEFORE_READ: "EXISTS"}

    def __init__(self, options: WorkloadOptions) -> None:
        if options.concurrency < 2:
            raise UsageError(
                "--workload wait requires --concurrency 2 or more, for one reader and one writer"
            )
        if options.timeout_s is not None and options.timeout_s < self.least_timeout_s:
            raise UsageError(
                f"--workload wait requires a --timeout of at least {self.least_timeout_s:g} s, "
                f"because WAIT alone can take {WAIT_MS / 1000:g} s"
            )
        super().__init__(options)
        self._values = options.values
        self._members: dict[str, set[str]] = {}  # all nodes that each shard has had

    def require_target(self, target: Database, /) -> None:
        # Existing servers may have replicas that --nodes does not list.
        shards = target.topology().shards if self.options.owned else ()
        if shards and all(len(shard.nodes) == 1 for shard in shards):
            raise UsageError(
                "--workload wait needs a replica to acknowledge its writes, but no primary has "
                "one; increase --nodes"
            )

    def generator(self) -> Generator:
        n = self.options.concurrency
        writers = split_workers(n, 100 - self.options.reads_or(50))
        bits = sum(1 << worker for worker in writers)
        writes = self.supported(Writes(self.options.nodes))
        return AnyOf((On(bits, writes), On((1 << n) - 1 & ~bits, Reads())))

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(RegisterModel(), of_reads=True),
            **log_claims(self, self.options),
        }

    def wrote(self, op: Op) -> bool:
        return op.f == "write"

    def intended_wait_s(self, op: Op, /) -> float:
        """A WAIT for one replica too many times out on purpose."""
        is_extra = op.f == "write" and op.value[1] % EXTRA_REPLICA_EVERY == EXTRA_REPLICA_EVERY - 1
        return SHORT_WAIT_MS / 1000 + SERVER_TIMER_S if is_extra else 0.0

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        return self._log_effects(op) if op.f == "write" else []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return (
            self._log_effects(op) if op.f == "read" and optional_number_of(op) is not None else []
        )

    def _log_effects(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        return [("SET", f"{self.options.prefix}w{key}", str(value))]

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}w{key_of(op)}"]

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        op = pair.invoke
        if op.f == "read":
            return write_variants.describe_set_and_wait(pair, key)
        between = write_variants.describe_companion(op.how, key)
        between += [Exchange(f"EXISTS {key}")] if op.how == BEFORE_READ else []
        _, requested, timeout_ms = self._wait_for(self.keys_of(op)[0], op.value[1])
        wait = f"WAIT {requested} {timeout_ms}"
        return write_variants.describe_set_and_wait(pair, key, wait, between)

    def _wait_for(self, name: str, value: int) -> tuple[int, int, int]:
        """Return the replicas that a write needs, those that WAIT requests, and its timeout."""
        # Writes of odd values wait for all replicas, and writes of even values for one replica.
        wanted = max(1, self.options.replicas([name])) if value % 2 else 1
        timeout_ms = SHORT_WAIT_MS if value % SHORT_WAIT_EVERY == SHORT_WAIT_EVERY - 1 else WAIT_MS
        return wanted, wanted + (value % EXTRA_REPLICA_EVERY == EXTRA_REPLICA_EVERY - 1), timeout_ms

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "read":
            reply, role = await with_role(connection, "GET", name)
            return op.completed("ok", value=[key, self._values.number("GET", reply)], role=role)
        wanted, requested, timeout_ms = self._wait_for(name, value)
        write = "SET", name, self._values.stored(value)
        commands: list[Sequence[Any]] = [
            *([("ROLE",), write] if op.how == WITH_WAIT else []),
            *([("EXISTS", name)] if op.how == BEFORE_READ else []),
            ("WAIT", requested, timeout_ms),
            ("ROLE",),
        ]
        reply = None if op.how == WITH_WAIT else await send_write(connection, op.how, *write)
        if reply is not None:
            replies.ok("SET", reply)
        # Record the shards' members before WAIT too, in case a replica leaves while it blocks.
        self._max_replicas(connection)
        try:
            *before, reached, role = await connection.calls(*commands)
        except rx.RedisError as e:  # whatever the error, SET may have been executed
            await connection.close()
            return op.completed("info", error=f"WAIT: {e}"[:160])
        if op.how == WITH_WAIT:
            if isinstance(before[1], Exception):
                raise before[1]
            replies.ok("SET", before[1])
        if isinstance(reached, Exception):
            # The SET was executed, so a failed WAIT makes the outcome indeterminate, not a failure.
            return op.completed("info", error=f"WAIT: {reached}"[:160])
        limit = self._max_replicas(connection)
        if limit is not None and op.how == WITH_WAIT:
            _check_offsets(replies.integer("WAIT", reached), before[0], role)
        if limit is not None and replies.integer("WAIT", reached) > limit:
            raise WrongReply(
                "WAIT", reached, f"at most {limit}, the largest number of replicas in any shard"
            )
        if replies.integer("WAIT", reached, least=0) < wanted:
            sometimes("a write did not reach all replicas in time")
            has_no_replica = not reached and not replies.replicas(role)
            short = f"WAIT reached {reached} of {wanted} replicas"
            why = "WAIT needs a replica, and there is none" if has_no_replica else short
            return op.completed("info", error=why)
        return op.completed("ok", everywhere=self.options.is_everywhere(reached, role, [name]))

    def _max_replicas(self, connection: RedisConnection) -> int | None:
        """Return the most replicas that WAIT may count, or None if there is no known bound.

        Redis counts a reconnected replica twice, so the bound applies only to targets with a
        transaction log.
        """
        options = self.options
        if not options.owned or "log" not in options.promises or connection.lender is None:
            return None
        for shard in connection.lender.topology().shards:
            self._members.setdefault(shard.name, set()).update(shard.nodes)
        return max(map(len, self._members.values())) - 1


def _replica_offsets(role: Any) -> dict[tuple[str, str], int]:
    """Return the replicas' offsets from a primary's reply to ROLE. Raises `WrongReply`."""
    try:
        return {(str(host), str(port)): int(n) for host, port, n in role[2]}
    except LookupError, TypeError, ValueError:
        raise WrongReply("ROLE", role, "host, port and offset of each replica") from None


def _check_offsets(reached: int, before: Any, after: Any) -> None:
    """Raise `WrongReply` if WAIT counted replicas that lack the write according to ROLE.

    A replica whose offset has decreased is counted as having the write, because it may have
    received the write and then restarted.

    Args:
        reached: The number of replicas that WAIT returned.
        before: The reply to ROLE before the write.
        after: The reply to ROLE after WAIT.
    """
    if (
        isinstance(before, list)
        and before[0] == "master"
        and replies.replicas(after) >= reached > 0
    ):
        earlier = _replica_offsets(before)
        caught_up = sum(
            not earlier.get(replica, 0) <= n <= before[1]
            for replica, n in _replica_offsets(after).items()
        )
        if caught_up < reached:
            raise WrongReply(
                "WAIT",
                reached,
                f"at most {caught_up}, the number of replicas that have the write according to "
                "ROLE",
            )
