"""Read, write and compare-and-set independent keys, and check linearizability."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from harness.account.attempts import may_have_written
from harness.checkers.linearizability import Linearizable
from harness.checkers.verdict import Checker
from harness.generators import Context, Generator, Step, invocation
from harness.history.operations import Op
from harness.history.table import depends_only_on_key
from harness.history.values.keyed_values import key_of, register_value_of
from harness.models.register import CasRegister
from harness.workloads.base import (
    Workload,
    final_reads,
    in_worker_groups,
    is_list,
    is_number,
    is_read_only,
    with_protocol_claims,
)
from harness.workloads.consistency import REGISTER_MODELS, register_claims

READS_AND_WRITES = "Reads and writes"  # the label of the principal result
WORKERS_PER_KEY = 5
OPERATIONS_PER_KEY = 400
READS_PERCENT = 38
NEVER_WRITTEN = 0
QUIET_KEYS = 4  # the number of rarely written ("quiet") keys per frequently written ("busy") key
QUIET_PERCENT = 10  # share of a writer's operations on the rarely written keys
FRESH_PERCENT = 70  # share of a reader's operations on the rarely written key that was written last
FIRST_QUIET = 10**9  # the number of the first rarely written key


class RegisterOps(msgspec.Struct, frozen=True):
    """Generates reads, writes and compare-and-sets on one busy and a few rarely written keys.

    Written values are unique. A compare-and-set expects the value observed last, so that about half
    of them succeed.

    The rarely written ("quiet") keys expose stale primaries. On a partitioned primary the busy key
    soon has an uncommitted write, which blocks reads, whereas quiet keys stay readable. A stale
    primary may serve for only milliseconds, so the first write after a failover goes to a quiet
    key, and read-only workers mostly read the quiet key that was written last.

    Attributes:
        other_cas: The kind of operation for a third of the compare-and-sets.
        leaderless: Whether replies from different nodes are normal, and no sign of a failover.
        seen: The last observed value of the busy key.
        node: The node that last replied to a writer.
        is_due: Whether the next write goes to a quiet key.
        fresh: The quiet key that was written last.
        read_variants: See `Register.read_variants`.
        busy_reads: The number of reads of the busy key so far, if there are variants.
    """

    key: int
    reads_percent: int
    other_cas: str = "cas"
    leaderless: bool = False
    count: int = 0
    seen: int = NEVER_WRITTEN
    node: str | None = None
    is_due: bool = False
    fresh: int | None = None
    read_variants: tuple[str, ...] = ()
    busy_reads: int = 0

    def next(self, ctx: Context, /) -> Step:
        randrange, reader = ctx.rng.randrange, is_read_only(ctx.worker)
        # Always consume the same random numbers, so that replies do not affect later random
        # choices.
        key_roll, quiet_index, read_roll, kind_roll = (
            randrange(100),
            randrange(QUIET_KEYS),
            randrange(100),
            randrange(5),
        )
        quiet = key_roll < QUIET_PERCENT or reader or self.is_due
        key = FIRST_QUIET + self.key * QUIET_KEYS + quiet_index if quiet else self.key
        if reader and self.fresh is not None and key_roll < FRESH_PERCENT:
            key = self.fresh
        if reader or (read_roll < self.reads_percent and not self.is_due):
            if quiet or not self.read_variants:
                return invocation(ctx, "read", [key, None]), self
            # Few reads begin between a partition and the moment when all writers are blocked, so
            # the variants take turns. Every second read is plain.
            turn, is_plain = divmod(self.busy_reads, 2)
            how = None if is_plain else self.read_variants[turn % len(self.read_variants)]
            op = invocation(ctx, "read", [key, None], how=how)
            return op, replace(self, busy_reads=self.busy_reads + 1)
        value = self.count + 1
        after = replace(self, count=value, is_due=False)
        if kind_roll < 2 or quiet:
            return invocation(ctx, "write", [key, value]), after
        f = "cas" if kind_roll < 4 else self.other_cas
        return invocation(ctx, f, [self.key, [self.seen, value]]), after

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if op.type != "ok":
            return self
        # A writer's reply from a different node indicates a failover.
        if op.node != self.node and not is_read_only(ctx.worker) and not self.leaderless:
            return replace(self, node=op.node, is_due=self.node is not None).update(ctx, op)
        if key_of(op) != self.key:
            return replace(self, fresh=key_of(op)) if op.f == "write" else self
        value = register_value_of(op)
        # A compare-and-set completes as [expected, new] or [expected, new, found]. The key holds
        # `new` unless another value was found.
        if isinstance(value, list):
            value = value[1] if len(value) == 2 or value[0] == value[2] else value[2]
        return self if value is None or value == self.seen else replace(self, seen=value)


class Register(Workload):
    """Checks that the operations on each key are linearizable."""

    name = "register"
    principal: Mapping[str, str] = {
        "linearizable": READS_AND_WRITES,
        "consistency": READS_AND_WRITES,
        "node-values": "Replica reads",
        "staleness": "Replica reads",
        "converged": "Replica reads",
        "availability": "Availability",
    }
    reads = frozenset({"read"})
    minimum: Mapping[str, int] = {"read": 10, "write": 10, "cas": 5}
    independent_keys = any_key = True
    weaker_models = REGISTER_MODELS
    # The operation name for a third of the compare-and-sets. A protocol-specific subclass may
    # override it to test a second implementation.
    other_cas = "cas"
    # Other ways to send a read (`Op.how`), which a protocol-specific subclass may implement.
    read_variants: tuple[str, ...] = ()

    def generator(self) -> Generator:
        options = self.options
        reads = options.reads_or(READS_PERCENT)
        return in_worker_groups(
            options.concurrency,
            WORKERS_PER_KEY,
            lambda key: RegisterOps(
                key, reads, self.other_cas, options.leaderless, read_variants=self.read_variants
            ),
            OPERATIONS_PER_KEY,
        )

    def final(self) -> Generator | None:
        return final_reads(sorted(self.used))

    @with_protocol_claims
    def claims(self) -> dict[str, Checker]:
        if model := self.options.weaker_model:
            return register_claims(model)
        return {"linearizable": Linearizable(CasRegister())}

    def wrote(self, op: Op) -> bool | None:
        if op.f == "write":
            return True
        return may_have_written(op, None) if op.f.startswith("cas") else None

    def follow_up(self, write: Op) -> Op | None:
        key, value = write.value
        if write.f != "write" or type(value) is not int:  # a subclass generated it
            return None
        return replace(write, f="cas", value=[key, [value, value + 1]])

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        return [f"{self.options.prefix}r{key_of(op)}"]

    def on_send(self, op: Op) -> None:
        self.used.setdefault(key_of(op))

    def malformed(self, op: Op, value: Any) -> str | None:
        key, argument = op.value
        result: Any = value[1] if is_list(value, 2) and value[0] == key else ()
        if op.f == "read":
            return None if is_number(result) else f"[{key}, an integer or None]"
        if op.f == "cas" and is_list(result, 3) and result[:2] == argument and is_number(result[2]):
            return None
        return None if result == argument else f"{op.value}"
