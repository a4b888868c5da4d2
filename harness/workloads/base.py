"""The workload protocol, and helpers that several workloads share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

import msgspec
from msgspec.structs import replace

from harness.checkers.durability.ledger import Effect, Traced
from harness.checkers.durability.log_audit import LogAudit
from harness.checkers.verdict import Checker
from harness.db import Disturbance, Target
from harness.environments.protocol import Environment
from harness.generators import (
    AnyOf,
    Context,
    Cycle,
    Delay,
    Generator,
    Limit,
    On,
    Once,
    Step,
    UntilOk,
    phases,
)
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.history.recorder import Recorder
from harness.redis.client import Form, RedisConnection, WriteConcern, replies
from harness.workloads.values import Values


@dataclass(frozen=True, kw_only=True)
class WorkloadOptions:
    """`nodes`: the target's nodes, the initial primary first. `prefix`: starts every key on the
    server. `promises`: the target's guarantees, see `Target`. `timeout_s`: of every operation, if
    one is given. `reads_percent`: the share of reads among the operations; None: the workload's.
    `server`: the name and version of the server, if it is known. `clock_error_ms`: see `Target`.
    `owned`: the harness has started the servers, and knows all replicas. `max_loss_s`: acknowledged
    writes may be lost, but none that is older, see the claim `loss`. `concern`: what must have a
    write before it counts as acknowledged, so that others may be read and lost. `values`: what is
    stored for the numbers that are written. `keys`: how many are written once and read until the
    end; None: the workload's own number. `replicas_of`: returns how many replicas the shard of some
    keys has; None: all nodes are of one shard. `moving`: a fault that was named moves slots."""

    nodes: tuple[str, ...]
    concurrency: int
    prefix: str = "h:"
    promises: frozenset[str] = frozenset()
    timeout_s: float | None = None
    reads_percent: int | None = None
    server: str = ""
    clock_error_ms: int = 10
    owned: bool = False
    max_loss_s: float | None = None
    concern: WriteConcern | None = None
    values: Values = field(default_factory=Values)
    keys: int | None = None
    replicas_of: Callable[[Sequence[str]], int] | None = None
    moving: bool = False

    def reads_or(self, percent: int) -> int:
        """Return `reads_percent`, or this default if it is not set."""
        return percent if self.reads_percent is None else self.reads_percent

    @property
    def exposes(self) -> bool:
        """Whether answers may depend on what is not acknowledged yet, and no concern protects."""
        return self.concern is not None and "fenced" not in self.promises

    def replicas(self, keys: Sequence[str] = ()) -> int:
        """Return how many replicas the shard of some keys has."""
        return len(self.nodes) - 1 if self.replicas_of is None else self.replicas_of(keys)

    def is_everywhere(self, reached: int, role: Any, keys: Sequence[str] = ()) -> bool:
        """Return whether every replica of the shard of some keys has what WAIT told of, given its
        reply and that to ROLE on the same connection."""
        others = self.replicas(keys)
        return self.owned and reached >= others == replies.replicas(role) > 0


class Workload(Protocol):
    """Client operations, and claims about their history.

    `depends_on`: the disturbances that its claims depend on, besides those of the target.
    `reads`: kinds of operation that can't write. `forms`: the kinds sent as a script or a
    transaction, or the ways (`how`) that are. `minimum`: how many operations of each kind must
    succeed for a run to be conclusive.
    """

    name: str
    depends_on: frozenset[Disturbance]
    reads: frozenset[str]
    forms: Mapping[str, Form]
    minimum: Mapping[str, int]

    def generator(self) -> Generator:
        """Return the operations while faults are injected; unbounded."""
        ...

    def final(self) -> Generator | None:
        """Return the operations after healing, or None; called when the main part has ended."""
        ...

    def keys_of(self, op: Op, /) -> Sequence[str]:
        """Return the server keys that an operation uses; the operation is routed by them."""
        ...

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        """Send an operation's commands and return its completion. Raises redis-py's errors."""
        ...

    def claims(self) -> dict[str, Checker]:
        """Return the checkers by the names of their claims."""
        ...


@runtime_checkable
class Patient(Protocol):
    """A workload whose operations may take a while. `least_timeout_s`: that of any client."""

    least_timeout_s: float


@runtime_checkable
class Prepared(Protocol):
    """A workload that queries the server before it begins."""

    async def prepare(self, connection: RedisConnection) -> None:
        """Query the server; called once, with a connection to a primary. Raises `UsageError`."""
        ...


@runtime_checkable
class TellsTime(Protocol):
    """A workload whose invocations tell when they are made."""

    def asked_now(self, f: str, value: Any, /) -> Any:
        """Return the value of an invocation that is made now, given that of an earlier one."""
        ...


@runtime_checkable
class UsesSeveralNodes(Protocol):
    """A workload whose operations can succeed without a reply from the primary."""

    def primary_part(self, pair: Pair, /) -> Pair | None:
        """Return an operation with the outcome and completion time of its commands for the primary;
        None if it has no such commands. Availability is measured from the result."""
        ...


@runtime_checkable
class UsesOtherKeys(Protocol):
    """A workload that writes keys beside those of `keys_of`, on the way to these."""

    def other_keys(self) -> Iterable[str]:
        """Return those that may exist by now; they are removed with the others in the end."""
        ...


@runtime_checkable
class Divisible(Protocol):
    """A workload whose clients may be in several processes, each with keys of its own. The value of
    each operation is the number of a key and something more; keys do not depend on each other.
    `used`: the numbers of those that are read in the end."""

    used: dict[int, None]


@runtime_checkable
class Noting(Protocol):
    """A workload that does not judge all that its name promises."""

    def notes(self) -> Sequence[str]:
        """Return what a reader of the verdict must know, in words."""
        ...


@dataclass(frozen=True)
class ScriptContext:
    """The objects that a script acts on. `now`: returns nanoseconds since it began. `folder`: the
    run folder, for files of the script's own."""

    env: Environment
    target: Target
    recorder: Recorder
    now: Callable[[], int]
    folder: Path | None = None


@runtime_checkable
class Scripted(Protocol):
    """A workload that is a script: every step is fixed, including the faults."""

    async def play(self, stage: ScriptContext) -> None:
        """Run the script. Raises `EnvironmentFailed` if it can't be completed."""
        ...


def beside(key: str) -> str:
    """Return another key of the slot of one without braces. It has the same prefix, which may be
    all that a user has access to."""
    return f"{key}{{{key}}}"


def read_without(op: Op, shown: Sequence[Effect], effects: Set[Effect]) -> Op:
    """Return a completed read of a list, [key, elements], without the elements of some writes.
    `shown`: the write of each element."""
    key, elements = op.value
    kept = zip(elements, shown, strict=True)
    return replace(op, value=[key, [v for v, effect in kept if effect not in effects]])


def effects_by_way(
    recorded: Recorded, f: str, way: Callable[[str], str] = lambda how: how
) -> dict[str, int]:
    """Return how often operations of a kind returned something, by `way(how)`. Histories of earlier
    releases do not tell how it was done."""
    found: dict[str, int] = {}
    for p in recorded.pairs:
        if p.invoke.f == f and p.invoke.how is not None:
            name = way(p.invoke.how)
            found[name] = found.get(name, 0) + (p.type == "ok" and p.value[1] not in (None, []))
    return dict(sorted(found.items()))


class IndependentKeys(msgspec.Struct, frozen=True):
    """Uses keys sequentially: `make(key)` until it is exhausted, then key + `stride`.

    Instances with the same `stride` and different first keys below it use disjoint keys.
    """

    make: Callable[[int], Generator]
    key: int
    stride: int
    current: Generator | None = None

    def next(self, ctx: Context, /) -> Step:
        key, current = self.key, self.current or self.make(self.key)
        for _ in range(2):
            step = current.next(ctx)
            if step is not None:
                return step[0], IndependentKeys(self.make, key, self.stride, step[1])
            key += self.stride
            current = self.make(key)
        return None

    def update(self, ctx: Context, op: Op, /) -> Generator:
        if self.current is None:
            return self
        current = self.current.update(ctx, op)
        if current is self.current:
            return self
        return IndependentKeys(self.make, self.key, self.stride, current)


def log_claims(workload: Traced, options: WorkloadOptions) -> dict[str, Checker]:
    """Return the claim `log-audit` if the target has a log, else no claims."""
    return {"log-audit": LogAudit(workload)} if "log" in options.promises else {}


def in_groups(
    concurrency: int, size: int, make: Callable[[int], Generator], operations: int
) -> Generator:
    """Split the workers into groups of about `size`, each on its own keys: `operations`
    operations of `make(key)`, then the next key."""
    groups = max(1, concurrency // size)
    parts = []
    for first in range(groups):
        workers = sum(1 << w for w in range(concurrency) if w % groups == first)
        each = IndependentKeys(lambda key: Limit(make(key), operations), first, groups)
        parts.append(On(workers, each))
    return AnyOf(tuple(parts))


READERS = (2, 3)  # of ten workers


def only_reads(worker: int) -> bool:
    """Return whether a worker only reads, and only keys that are rarely written. While a primary is
    cut off, one that writes soon waits for an answer, and so does a read of what was just written:
    who does neither sees what a superseded primary answers."""
    return worker % 10 in READERS


FINAL_TRIES = 20
FINAL_STEP_NS = 150_000_000


def final_reads(keys: list[int], asked: Any = None, f: str = "read") -> Generator:
    """Read every key once, by one worker, with up to `FINAL_TRIES` attempts per key. `asked`: what
    an invocation holds beside its key."""
    tries = [
        try_again(
            lambda key=key: Once(f, [key, asked])  # type: ignore[misc]
        )
        for key in keys
    ]
    return On(1, phases(*tries))


def try_again(make: Callable[[], Generator]) -> Generator:
    """Repeat an invocation until it is ok, up to `FINAL_TRIES` times, `FINAL_STEP_NS` apart."""
    return UntilOk(Delay(Cycle(make, times=FINAL_TRIES), FINAL_STEP_NS))
