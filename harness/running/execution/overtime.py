"""Extends a run that has tested too little at its time limit.

A planned fault may be skipped or have no effect, and faults may leave too few successful
operations. The verdict is then unknown; see `harness.checkers.coverage`. Neither can be predicted,
and making every run longer would waste time on the majority that is conclusive.

In overtime, the clients continue while the nemesis repeats the kinds of fault that had no effect.
A kind is first injected alone, because overlapping faults are the usual reason for skipping it.
Every second attempt overlaps another kind, because some faults have an effect only then.

By default, only a named kind of fault without any effect extends a run, by a few attempts. With
--overtime, the run also continues for --require-fault and for too few successful operations.
"""

import itertools
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness.environments.protocol import CanStart
from harness.generators import NANOS, Context, Generator, Later, Once, Step, seconds
from harness.history import events
from harness.history.fault_timeline import ONLY_PAUSED
from harness.history.operations import Op
from harness.history.record import PlannedFault
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.nemesis.schedule import schedule_faults
from harness.nemesis.selection import in_order
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.running.building.first_victims import with_primaries_first
from harness.running.building.plan import incompatible
from harness.running.context import RunContext
from harness.running.execution.aiming import Aim
from harness.spec import ALL

MIN_STEP_S: Final = 0.5  # the shortest fault, and the shortest fault-free period before it
# Without --overtime: the longest extension, and the most repetitions of one kind of fault.
DEFAULT_OVERTIME_S: Final = 30.0
DEFAULT_ATTEMPTS: Final = 4


def allowed_overtime_s(run: RunContext) -> float:
    """Return how long a run may continue after its time limit to repeat faults."""
    spec = run.spec
    if spec.overtime_s:
        return spec.overtime_s
    if spec.plan is not None or spec.nemesis == ALL or run.parts.plan.is_final:
        return 0
    if not (run.parts.has_generated_plan or run.parts.plan.overtime_faults):
        return 0
    # The time limit on someone else's servers may be the end of a maintenance window.
    has_fixed_end = spec.has_chosen_length and not isinstance(run.env, CanStart)
    return 0 if has_fixed_end or spec.requested_failovers else DEFAULT_OVERTIME_S


class _Wait(Struct, frozen=True):
    """A generator that ends at a time, in ns, without an operation."""

    until: int

    def next(self, ctx: Context, /) -> Step:
        return (Later(self.until, True), self) if ctx.time < self.until else None

    def update(self, ctx: Context, op: Op, /) -> Generator:
        return self


class Overtime:
    """The nemesis's generator: the plan, then the repeated faults, if the run may have overtime.

    Unlike other generators it is mutable, because it shares its counts with `OvertimeClients`.

    Attributes:
        planned: The remainder of the generator of the planned faults.
        added: The faults that were scheduled in overtime.
        succeeded: The number of operations of each kind that succeeded on the primary.
    """

    def __init__(self, run: RunContext, planned: Generator, aim: Aim | None = None) -> None:
        self.planned = planned
        self.added: list[PlannedFault] = []
        self.succeeded: Counter[str] = Counter()
        self._run, self._aim = run, aim
        self._time = 0  # of the latest context; a recorded program's plan has its own origin
        self._limit = seconds(run.spec.time_limit_s)
        self._deadline = self._limit + seconds(allowed_overtime_s(run))
        self._required = run.spec.require_faults if run.spec.overtime_s else {}
        self._repeatable = [fault for fault in run.faults if not fault.traits.requested]
        self._ineffective = {fault.name: fault for fault in self._repeatable}
        self._effects: Counter[str] = Counter()  # the effective injections, by kind
        self._rng = stream(run.spec.seed, "overtime")
        self._stages = self._later_stages()
        self._stage: Generator | None = None  # None while the plan is being executed

    def needs_clients_at(self, time: int) -> bool:
        """Return whether the clients must still run at `time`, given the results so far."""
        if time < self._limit:
            return True
        is_short = self.succeeded.total() < self._run.spec.require_ok or any(
            self.succeeded[f] < needed for f, needed in self._run.workload.minimum.items()
        )
        return time < self._deadline and (is_short or bool(self._ineffective))

    def next(self, ctx: Context, /) -> Step:
        self._time = ctx.time
        while (step := (self._stage or self.planned).next(ctx)) is None:
            self._stage = next(self._stages, None)
            if self._stage is None:
                return None
        self._advance(step[1])
        return step[0], self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        self._advance((self._stage or self.planned).update(ctx, op))
        fault = events.fault_of(op)
        result = op.value if fault and op.value else {}
        if fault and result.get("effective") and ONLY_PAUSED not in result.get("effect", ()):
            kind = fault[1]
            self._effects[kind] += 1
            if self._effects[kind] >= self._required.get(kind, 1):
                self._ineffective.pop(kind, None)
        return self

    def _advance(self, remainder: Generator) -> None:
        if self._stage is None:
            self.planned = remainder
        else:
            self._stage = remainder

    def _later_stages(self) -> Iterator[Generator]:
        """Yield a generator for each step after the plan, once the previous one is exhausted."""
        run = self._run
        if run.spec.overtime_s:
            is_needed = self.needs_clients_at(self._limit)
        else:  # the effect of an active fault is measured when the run heals it
            active = {each.fault for each in run.nemesis.faults_to_heal()}
            is_needed = self._deadline > self._limit and not self._ineffective.keys() <= active
        if not is_needed:
            return
        for ended in run.nemesis.faults_to_heal():
            yield Once(*events.encode_invocation(ended))
        yield from self._repetitions()

    def _repetitions(self) -> Iterator[Generator]:
        """Yield further injections of the kinds of fault that had no effect."""
        run = self._run
        for attempt in itertools.count() if run.spec.overtime_s else range(DEFAULT_ATTEMPTS):
            if not self._ineffective:
                return
            for fault in list(self._ineffective.values()):
                cycle = self._plan_cycle(fault, attempt)
                # A replay of a run that had no default overtime gets none either.
                is_allowed = run.spec.overtime_s or run.parts.has_generated_plan
                fits = seconds(cycle[-1].until_s) <= self._deadline
                if run.nemesis.faults_to_heal() or not (
                    fits and (is_allowed or self._stored(cycle))
                ):
                    self._ineffective.clear()  # give up, so that the clients stop
                    return
                if fault.name in self._ineffective:
                    run.tell(f"too few {fault.name} faults have had an effect; adding another")
                    yield _Wait(seconds(cycle[0].at_s))
                    yield self._schedule(self._aimed(cycle, is_first=not attempt))

    def _plan_cycle(self, fault: Fault, attempt: int) -> list[PlannedFault]:
        """Plan a fault-free period and another injection of a fault."""
        run, chosen = self._run, [fault]
        others = [f for f in self._repeatable if f is not fault and not incompatible(f, fault)]
        others = [each for each in others if not each.traits.in_background]
        if fault.traits.needs_trigger:
            others = [each for each in others if each.traits.provokes_recovery]
        if others and (attempt % 2 or fault.traits.needs_trigger):
            chosen = in_order([fault, self._rng.choice(others)])
        step_s = max(MIN_STEP_S, run.spec.fault_interval_s)
        begins_s = math.ceil(max(self._time, self._limit) / 1e6) / 1000 + step_s
        context = DrawContext(rng=self._rng, together=chosen)
        return [
            PlannedFault(
                at_s=round(begins_s + index * step_s / 4, 3),
                fault=each.name,
                arguments=self._arguments(each, context),
                # Later attempts last longer. A fault that needs a quorum is healed last.
                until_s=round(
                    begins_s + step_s * (1 + attempt / 4) + each.traits.needs_quorum / 1000, 3
                ),
            )
            for index, each in enumerate(chosen)
        ]

    def _arguments(self, fault: Fault, context: DrawContext) -> Arguments:
        """Choose a fault's arguments. With --plan, only the user's victims may be affected."""
        run = self._run
        listed = [each.arguments for each in run.parts.plan.faults if each.fault == fault.name]
        if run.spec.plan and listed:
            return self._rng.choice(listed)
        return plan_arguments(fault, run.spec, context, run.parts.system)

    def _aimed(self, cycle: Sequence[PlannedFault], *, is_first: bool) -> Sequence[PlannedFault]:
        """Aim a cycle that is due as a generated plan would be. A replay keeps the stored aim."""
        run = self._run
        if stored := self._stored(cycle):
            return [replace(a, arguments=b.arguments) for a, b in zip(cycle, stored, strict=True)]
        if not run.parts.has_generated_plan:
            return cycle
        if is_first:
            cycle = with_primaries_first(cycle, self._repeatable, run.spec, run.parts.system)
        return cycle if self._aim is None else self._aim.repeated(cycle, self._time)

    def _stored(self, cycle: Sequence[PlannedFault]) -> Sequence[PlannedFault]:
        """Return the next cycle of the run that is being replayed, if it is the same cycle."""
        stored = self._run.parts.plan.overtime_faults[len(self.added) :][: len(cycle)]
        old, new = ([(e.fault, round(e.until_s - e.at_s, 3)) for e in c] for c in (stored, cycle))
        return stored if old == new else ()

    def _schedule(self, cycle: Sequence[PlannedFault]) -> Generator:
        """Return the generator of a cycle, whose faults are numbered after all earlier ones."""
        earlier = [*self._run.parts.plan.faults, *self.added]
        self.added += cycle
        whole = schedule_faults([*earlier, *cycle])
        return replace(whole, steps=tuple(s for s in whole.steps if s.number >= len(earlier)))


class OvertimeClients:
    """Wraps the clients' generator, and counts its successful operations for `Overtime`.

    Attributes:
        last_invocation_s: The time of the latest invocation that `Overtime` needed.
    """

    def __init__(self, inner: Generator, overtime: Overtime) -> None:
        self._inner, self._overtime = inner, overtime
        self.last_invocation_s = 0.0
        self._named_node: dict[int | str, str | None] = {}  # of each process's pending operation

    def next(self, ctx: Context, /) -> Step:
        if (step := self._inner.next(ctx)) is None:
            return None
        result, self._inner = step
        return result, self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        self._inner = self._inner.update(ctx, op)
        if op.type == "invoke":
            if self._overtime.needs_clients_at(ctx.time):
                self.last_invocation_s = ctx.time / NANOS
            self._named_node[op.process] = op.node
        elif self._named_node.pop(op.process) is None and op.type == "ok" and op.role != "replica":
            self._overtime.succeeded[op.f] += 1
        return self
