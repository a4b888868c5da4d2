"""Aims the faults of a generated plan at a shard to which the clients are writing.

A plan chooses its shards before the run, but a workload such as `set` uses one key at a time. When
a fault on a role in an idle shard is due, that shard therefore trades places with a busy one.
Overlapping faults share the exchange, so those that were planned for one shard still meet, and
those for different shards stay apart. The stored plan names the shards that were hit, and a run
that is given a plan takes it literally.
"""

import dataclasses
import random
from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness.generators import NANOS, Context, Generator, Step
from harness.history import events
from harness.history.events import FaultBegan
from harness.history.operations import Op
from harness.history.record import PlannedFault
from harness.nemesis import shard_roles
from harness.nemesis.protocol import Arguments
from harness.random_streams import stream
from harness.running.context import RunContext
from harness.topology import Topology
from harness.workloads.base import Workload

# The forecast covers as many operations as the clients invoked in the last second, within limits.
MIN_FORECAST_OPS: Final = 30
MAX_FORECAST_OPS: Final = 300
RECENT_WRITES: Final = 20  # a shard that received one of these is being written to
BUSY_DIVISOR: Final = 4  # a shard is busy with at least the busiest shard's writes divided by this


class Traffic:
    """The latest and the next writes of the built-in clients."""

    def __init__(self, workload: Workload, rng: random.Random) -> None:
        self._workload, self._rng = workload, rng
        self._recent: deque[Op] = deque(maxlen=MAX_FORECAST_OPS)
        self._state: tuple[Generator, Context] | None = None

    def observe(self, op: Op, successor: Generator, ctx: Context) -> None:
        self._state = successor, ctx
        if op.type == "invoke":
            self._recent.append(op)

    def busy_shards(self, topology: Topology, now: int) -> list[str]:
        """Return the shards in use, the busiest first, without one that is about to be left."""
        current = self._count(islice(self._writes(reversed(self._recent)), RECENT_WRITES), topology)
        count = max(MIN_FORECAST_OPS, sum(op.time > now - NANOS for op in self._recent))
        coming = self._count(self._writes(islice(self._forecast(), count)), topology) or current
        most = max(coming.values(), default=0)
        busy = [name for name, writes in coming.most_common() if BUSY_DIVISOR * writes >= most]
        return [name for name in busy if name in current] or busy

    def _forecast(self) -> Iterator[Op]:
        """Yield the operations that the generator has without further replies."""
        if self._state is None or not _has_pure_generator(self._workload):
            return
        generator, latest = self._state
        workers = [each for each in range(latest.concurrency) if latest.workers >> each & 1]
        for number in range(MAX_FORECAST_OPS * len(workers)):
            worker = workers[number % len(workers)]
            ctx = replace(latest, worker=worker, process=worker, rng=self._rng, free=latest.workers)
            if (step := generator.next(ctx)) is None:
                return
            result, generator = step
            if isinstance(result, Op):
                yield result

    def _writes(self, ops: Iterable[Op]) -> Iterator[Op]:
        return (op for op in ops if op.node is None and op.f not in self._workload.reads)

    def _count(self, writes: Iterable[Op], topology: Topology) -> Counter[str]:
        shards = (topology.of_keys(self._workload.keys_of(op)[:1]) for op in writes)
        return Counter(shard.name for shard in shards if shard is not None)


def _has_pure_generator(workload: Workload) -> bool:
    """Return whether a workload is a generic one, or a built-in binding of one.

    The generators of other workloads may have side effects, so nothing may run them ahead.
    """
    modules = [each.__module__ for each in type(workload).__mro__ if "name" in vars(each)]
    is_built_in = type(workload).__module__.startswith("harness.")
    return is_built_in and all(each.startswith("harness.workloads.") for each in modules)


class _Observed(Struct, frozen=True):
    """Reports the progress of the clients' generator to `Traffic`."""

    inner: Generator
    traffic: Traffic

    def next(self, ctx: Context, /) -> Step:
        step = self.inner.next(ctx)
        return None if step is None else (step[0], _Observed(step[1], self.traffic))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        inner = self.inner.update(ctx, op)
        self.traffic.observe(op, inner, ctx)
        return _Observed(inner, self.traffic)


class _Aimed(Struct, frozen=True):
    """Replaces the arguments of each injection that the nemesis' generator invokes."""

    inner: Generator
    aim: Aim

    def next(self, ctx: Context, /) -> Step:
        if (step := self.inner.next(ctx)) is None:
            return None
        op, inner = step
        if isinstance(op, Op) and (found := events.fault_of(op)) and found[0] is FaultBegan:
            number, planned = events.fault_arguments(op)
            arguments = self.aim.arguments(number, planned, ctx.time)
            began = FaultBegan(fault=found[1], number=number, arguments=arguments)
            op = replace(op, value=events.encode_invocation(began)[1])
        return op, _Aimed(inner, self.aim)

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return _Aimed(self.inner.update(ctx, op), self.aim)


class Aim:
    """Observes a run's clients and aims its faults. It has no effect without several shards."""

    def __init__(self, run: RunContext) -> None:
        self._run, self._planned = run, run.parts.plan.faults
        self._is_active = (
            bool(run.parts.has_generated_plan and self._planned)
            and not run.spec.requested_failovers  # only the provider knows their shard
            and (found := run.folder.read_record().found) is not None
            and len(found.shards) > 1
        )
        self._traffic = Traffic(run.workload, stream(run.spec.seed, "faults/forecast"))
        self._exchanges: dict[int, Mapping[str, str]] = {}  # by fault number

    def observing(self, clients: Generator) -> Generator:
        return _Observed(clients, self._traffic) if self._is_active else clients

    def aiming(self, faults: Generator) -> Generator:
        return _Aimed(faults, self) if self._is_active else faults

    def arguments(self, number: int, planned: Arguments, now: int) -> Arguments:
        """Return the arguments of an injection that is due, and put them in the run's plan."""
        # Asking the target for its topology would start a poll that a replay lacks.
        run, topology = self._run, self._run.primaries.topology
        if topology is None or number >= len(self._planned):  # no write yet, or in overtime
            return planned
        if number not in self._exchanges:
            group = self._open_faults(self._planned, _overlapping(self._planned, number))
            exchange = self._exchange([self._planned[each] for each in group], topology, now)
            self._exchanges = {number: {}} | dict.fromkeys(group, exchange) | self._exchanges
        aimed = shard_roles.renamed(planned, self._exchanges[number], topology.shards[0].name)
        faults = list(run.parts.plan.faults)
        faults[number] = replace(faults[number], arguments=aimed)
        plan = replace(run.parts.plan, faults=tuple(faults))
        run.parts = dataclasses.replace(run.parts, plan=plan)
        return aimed

    def repeated(self, cycle: Sequence[PlannedFault], now: int) -> list[PlannedFault]:
        """Return the overlapping faults of a cycle in overtime, aimed like the planned ones."""
        topology = self._run.primaries.topology
        if not self._is_active or topology is None:
            return list(cycle)
        group = self._open_faults(cycle, range(len(cycle)))
        exchange = self._exchange([cycle[each] for each in group], topology, now)
        first = topology.shards[0].name
        return [
            replace(each, arguments=shard_roles.renamed(each.arguments, exchange, first))
            if number in group
            else each
            for number, each in enumerate(cycle)
        ]

    def record(self) -> None:
        """Store the plan with the shards that were hit."""
        run = self._run
        if (faults := run.parts.plan.faults) != self._planned:
            run.folder.write_record(replace(run.folder.read_record(), plan=list(faults)))

    def _open_faults(self, faults: Sequence[PlannedFault], group: Sequence[int]) -> list[int]:
        """Return the faults of an overlapping group whose shard the user has left open."""
        run = self._run
        given = {n: run.spec.fault_parameters.get(faults[n].fault, {}) for n in group}
        named = [n for n in group if shard_roles.names_place(given[n], run.env.processes)]
        # A bare role stays with the shard that an overlapping fault names.
        return [
            n for n in group if n not in named and not (named and shard_roles.has_role(given[n]))
        ]

    def _exchange(
        self, faults: Sequence[PlannedFault], topology: Topology, now: int
    ) -> Mapping[str, str]:
        """Return the shards that trade places, so that a fault hits a busy shard.

        The first fault on a primary decides, or else the first fault on any other role.
        """
        first = topology.shards[0].name
        finders = shard_roles.shard_of_primary, shard_roles.shard_of_any_role
        hit = (shard_of(each.arguments, first) for shard_of in finders for each in faults)
        if (planned := next(filter(None, hit), None)) is None:
            return {}
        busy = self._traffic.busy_shards(topology, now)
        if planned in busy:
            return {}
        sizes = {shard.name: len(shard.nodes) for shard in topology.shards}
        for name in busy:
            exchange = {planned: name, name: planned}
            if name not in self._run.parts.system.borrowed and all(
                shard_roles.can_rename(each.arguments, exchange, sizes) for each in faults
            ):
                return exchange
        return {}


def _overlapping(faults: Sequence[PlannedFault], number: int) -> list[int]:
    """Return the numbers of the faults that overlap one fault, directly or through others."""
    group: list[int] = []
    until_s = 0.0
    for each in sorted(range(len(faults)), key=lambda each: faults[each].at_s):
        if faults[each].at_s >= until_s:
            if number in group:
                break
            group = []
        group.append(each)
        until_s = max(until_s, faults[each].until_s)
    return group
