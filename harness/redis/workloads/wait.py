"""Write with SET and WAIT, read with GET, and check that values already read survive a failover.

Writers SET a unique value and WAIT for one replica, or for all; readers GET at the primary. Redis
answers reads with a value before any replica has it, so a failover can lose a value that was
already read. It can't lose one that every replica has in its memory.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
import redis.exceptions as rx
from msgspec.structs import replace

from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.errors import UsageError
from harness.generators import NANOS, AnyOf, Context, Generator, On, Step, invocation, shares
from harness.history.operations import Op
from harness.models.register import Register as RegisterModel
from harness.points import sometimes
from harness.redis.bindings import log_claims, write_variants
from harness.redis.bindings.write_variants import write_by
from harness.redis.client import Form, RedisConnection, WrongReply, replies, with_role
from harness.redis.client.write_concern import LEAST_TIMEOUT_S, WAIT_MS
from harness.workloads.base import WorkloadOptions
from harness.workloads.keyed import KeyedWorkload

LIVE_KEYS = 3
KEY_LIFE_NS = 6 * NANOS
# One WAIT of so many has little time, so that it ends by its time-out where a replica is slow.
IMPATIENT, IMPATIENT_MS = 8, 20
GREEDY = 2 * IMPATIENT  # and one of so many asks for more replicas than there are
WITH_WAIT, BEFORE_READ = "in one piece with WAIT", "before a read"
WAYS = (*write_variants.WAYS, WITH_WAIT, WITH_WAIT, BEFORE_READ, BEFORE_READ)


def live_key(slot: int, time: int) -> int:
    """Return the key of a slot at a time: a new one every `KEY_LIFE_NS`, staggered by slot."""
    generation = (time + slot * KEY_LIFE_NS // LIVE_KEYS) // KEY_LIFE_NS
    return int(generation) * LIVE_KEYS + slot


class Writes(msgspec.Struct, frozen=True):
    """Writes of unique values to the live keys. What every replica has, as WAIT said, the client
    reads next, at another node. `written`: by worker the key of which that was said just now, and
    the primary."""

    nodes: tuple[str, ...]
    count: int = 0
    written: Mapping[int, tuple[int, str | None]] = {}

    def next(self, ctx: Context, /) -> Step:
        # Every turn draws the same, whatever was answered: the read takes the place of a write.
        key = live_key(ctx.rng.randrange(LIVE_KEYS), ctx.time)
        how = ctx.rng.choice(WAYS)
        if ctx.worker in self.written:
            key, primary = self.written[ctx.worker]
            others = [node for node in self.nodes if node != primary]
            op = invocation(ctx, "read", [key, None], node=others[self.count // 2 % len(others)])
            left = {worker: at for worker, at in self.written.items() if worker != ctx.worker}
            return op, replace(self, written=left)
        after = replace(self, count=self.count + 1)
        return invocation(ctx, "write", [key, after.count], how=how), after

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if not op.everywhere:
            return self
        return replace(self, written={**self.written, ctx.worker: (op.value[0], op.node)})


class Reads(msgspec.Struct, frozen=True):
    """Reads of the live keys."""

    def next(self, ctx: Context, /) -> Step:
        key = live_key(ctx.rng.randrange(LIVE_KEYS), ctx.time)
        return invocation(ctx, "read", [key, None]), self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Wait(KeyedWorkload):
    """Claim: the reads and writes of each key are linearizable. What all replicas have is noted in
    the history, see `WaitDurability`."""

    name = "wait"
    reads = frozenset({"read"})
    forms: Mapping[str, Form] = write_variants.FORMS
    minimum: Mapping[str, int] = {"read": 20, "write": 10}
    least_timeout_s = LEAST_TIMEOUT_S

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

    def generator(self) -> Generator:
        n = self.options.concurrency
        writers = shares(n, 100 - self.options.reads_or(50))
        bits = sum(1 << worker for worker in writers)
        return AnyOf((On(bits, Writes(self.options.nodes)), On((1 << n) - 1 & ~bits, Reads())))

    def claims(self) -> dict[str, Checker]:
        return {
            "linearizable": Linearizable(RegisterModel(), of_reads=True),
            **log_claims(self, self.options),
        }

    def wrote(self, op: Op) -> bool:
        return op.f == "write"

    def effects(self, op: Op) -> list[tuple[str, ...]]:
        return self._traced(op) if op.f == "write" else []

    def shown(self, op: Op) -> list[tuple[str, ...]]:
        return self._traced(op) if op.f == "read" and op.value[1] is not None else []

    def _traced(self, op: Op) -> list[tuple[str, ...]]:
        key, value = op.value
        return [("SET", f"{self.options.prefix}w{key}", str(value))]

    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}w{op.value[0]}"]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        (name,) = self.keys_of(op)
        if op.f == "read":
            reply, role = await with_role(connection, "GET", name)
            return op.completed("ok", value=[key, self._values.number("GET", reply)], role=role)
        wanted = max(1, self.options.replicas([name])) if value % 2 else 1
        most_ms = IMPATIENT_MS if value % IMPATIENT == IMPATIENT - 1 else WAIT_MS
        write = "SET", name, self._values.stored(value)
        commands: list[Sequence[Any]] = [
            *([("ROLE",), write] if op.how == WITH_WAIT else []),
            *([("EXISTS", name)] if op.how == BEFORE_READ else []),
            ("WAIT", wanted + (value % GREEDY == GREEDY - 1), most_ms),
            ("ROLE",),
        ]
        reply = None if op.how == WITH_WAIT else await write_by(connection, op.how, *write)
        if reply is not None:
            replies.ok("SET", reply)
        self._most_replicas(connection)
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
            return op.completed("info", error=f"WAIT: {reached}"[:160])
        most = self._most_replicas(connection)
        if most is not None and op.how == WITH_WAIT:
            _check_positions(replies.integer("WAIT", reached), before[0], role)
        if most is not None and replies.integer("WAIT", reached) > most:
            raise WrongReply(
                "WAIT", reached, f"at most {most}, the largest number of replicas in any shard"
            )
        if replies.integer("WAIT", reached, least=0) < wanted:
            sometimes("a write did not reach all replicas in time")
            alone = not reached and not replies.replicas(role)
            short = f"WAIT reached {reached} of {wanted} replicas"
            why = "WAIT needs a replica, and there is none" if alone else short
            return op.completed("info", error=why)
        return op.completed("ok", everywhere=self.options.is_everywhere(reached, role, [name]))

    def _most_replicas(self, connection: RedisConnection) -> int | None:
        """Return how many replicas WAIT may count; None if that is not known. Redis counts a
        replica twice that has connected anew, so only a target with a log is held to it."""
        options = self.options
        if not options.owned or "log" not in options.promises or connection.lender is None:
            return None
        for shard in connection.lender.topology().shards:
            self._members.setdefault(shard.name, set()).update(shard.nodes)
        return max(map(len, self._members.values())) - 1


def _positions(role: Any) -> dict[tuple[str, str], int]:
    """Return how far the replicas are in a primary's reply to ROLE. Raises `WrongReply`."""
    try:
        return {(str(host), str(port)): int(n) for host, port, n in role[2]}
    except (LookupError, TypeError, ValueError):
        raise WrongReply("ROLE", role, "host, port and offset of each replica") from None


def _check_positions(reached: int, before: Any, after: Any) -> None:
    """Raise `WrongReply` if WAIT has counted replicas that ROLE shows to lack a write. `before`:
    the reply to ROLE before the write, `after`: after WAIT. A replica that has gone back since may
    have had the write, and started again."""
    if (
        isinstance(before, list)
        and before[0] == "master"
        and replies.replicas(after) >= reached > 0
    ):
        were = _positions(before)
        beyond = sum(not were.get(at, 0) <= n <= before[1] for at, n in _positions(after).items())
        if beyond < reached:
            raise WrongReply(
                "WAIT",
                reached,
                f"at most {beyond}, the number of replicas that have the write according to ROLE",
            )
