"""Extends a run until a primary that is down has been replaced, or its replacement is overdue.

The random faults of a run may all end before a failover is due. A deployment that can never fail
over would then pass, and `--gate fails-over` would be unknown for a healthy one. The extra faults
use only the user's kinds of fault and their fixed arguments.
"""

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from harness.account.faults import is_automatic_failover
from harness.checkers.health.failover import OVERDUE_FACTOR, failover_deadline
from harness.generators import NANOS, Context, Generator, Later, Once, Step, seconds
from harness.history import events
from harness.history.event_types.elections import FailoverTiming
from harness.history.fault_timeline import FaultSpan
from harness.history.faults import FaultFacts
from harness.history.operations import Op
from harness.history.record import PlannedFault
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Arguments, DrawContext
from harness.nemesis.schedule import FaultSchedule, schedule_faults
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.running.building.named_occasions import named_occasions
from harness.running.context import RunContext
from harness.running.execution.failover_watch import POLL_S, FailoverWatch
from harness.running.execution.overtime import Overtime

MAX_ATTEMPTS: Final = 2  # the second follows if no failover was possible during the first
MAX_SAMPLES: Final = 50  # random arguments of one kind, among which a primary's are sought
# A fault outlasts its outcome by this time, in which all monitors and clients learn of a promotion.
GRACE_S: Final = 2.0
# In order of preference, because a primary that is only partitioned keeps acknowledging writes.
_WAYS_TO_BE_DOWN: Final = ("down", "paused", "network-partition")


class FailoverGoal:
    """Follows whether a primary was replaced during a fault, as the check `fails-over` requires.

    Attributes:
        faults: The faults that have been injected so far, by number.
    """

    def __init__(self, run: RunContext) -> None:
        self._run = run
        self._facts = {fault.name: declared_facts(fault) for fault in run.faults}
        self._beginning: int | None = None  # the number of the fault whose injection is in flight
        self.faults: dict[int, FaultSpan] = {}

    def update(self, op: Op) -> None:
        if op.type != "invoke":
            if self._beginning is not None and events.was_skipped(op):
                del self.faults[self._beginning]
            elif self._beginning is not None and op.error is not None:  # it was rolled back
                self._end(self._beginning, op.time)
            self._beginning = None
        elif (found := events.fault_of(op)) is not None:
            number, _ = events.fault_arguments(op)
            event, kind = found
            if event is events.FaultBegan:
                facts = self._facts.get(kind, FaultFacts())
                span = FaultSpan(fault=kind, facts=facts, began=op.time, injected=op.time)
                self.faults[number], self._beginning = span, number
            elif number in self.faults:
                self._end(number, op.time)

    def _end(self, number: int, time: int) -> None:
        self.faults[number] = replace(self.faults[number], healing=time)

    @property
    def is_reached(self) -> bool:
        return any(is_automatic_failover(time, self.faults.values()) for time in self._failovers())

    @property
    def has_unrequested_failover(self) -> bool:
        """Whether the database has failed over by itself, if only after a fault was healed."""
        requests = (each.began for each in self.faults.values() if each.facts.moves_primary)
        first_request = min(requests, default=math.inf)
        return any(time < first_request for time in self._failovers())

    def _failovers(self) -> list[int]:
        terms: dict[str, list[tuple[int, str]]] = {}
        for time, shard, node in self._run.primaries.changes:
            if node is not None:
                terms.setdefault(shard, []).append((time, node))
        changes = (pair for own in terms.values() for pair in pairwise(own))
        return [time for (_, old), (time, new) in changes if old != new]


class FailoverOvertime:
    """The nemesis's generator: the planned faults, then those that a failover still needs.

    Unlike most generators it is mutable, because it follows the run's observations. Clients run for
    as long as the nemesis does; see `UntilRecovered`.

    Args:
        planned: The generator of the planned faults. It is wrapped in an `Overtime` unless it is
            one, so that faults without an effect are repeated first.
    """

    def __init__(self, run: RunContext, planned: Generator) -> None:
        self._overtime = planned if isinstance(planned, Overtime) else Overtime(run, planned)
        self._run, self._goal = run, FailoverGoal(run)
        self._added = self._overtime.added  # the attempts follow the repeated faults
        self._time = 0  # of the latest context; a recorded program's plan has its own origin
        self._stages = self._later_stages()
        self._stage: Generator | None = None  # None while the plan is being executed

    @property
    def planned(self) -> Generator:
        """The remainder of the generator of the planned faults."""
        return self._overtime.planned

    def next(self, ctx: Context, /) -> Step:
        self._time = ctx.time
        while (step := (self._stage or self._overtime).next(ctx)) is None:
            self._stage = next(self._stages, None)
            if self._stage is None:
                return None
        self._advance(step[1])
        if isinstance(step[0], Op):
            self._goal.update(replace(step[0], time=self._run.now()))
        return step[0], self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        self._advance((self._stage or self._overtime).update(ctx, op))
        if op.type != "invoke":
            self._goal.update(op)
        return self

    def record(self) -> None:
        """Store the extra faults, if there were any, for `harness shrink` and `harness replay`."""
        if self._added:
            record = self._run.folder.read_record()
            end_s = max(record.extended_to_s or 0, round(self._added[-1].until_s + 1e-6, 6))
            self._run.folder.write_record(
                replace(record, extended_to_s=end_s, overtime_faults=self._added)
            )

    def _advance(self, remainder: Generator) -> None:
        if self._stage is not None:  # `Overtime` is mutable, and is its own remainder
            self._stage = remainder

    def _later_stages(self) -> Iterator[Generator]:
        """Yield a generator for each step after the plan, once the previous one is exhausted."""
        run, spec, watch = self._run, self._run.spec, self._run.primaries.failovers
        is_random = spec.plan is None and spec.nemesis != "none" and not run.parts.plan.is_final
        if watch is None or not is_random or spec.requested_failovers or self._goal.is_reached:
            return
        may_be_blocked = watch.saw_primary_down and not self._goal.has_unrequested_failover
        is_named = any(each.endswith("failover") for each in named_occasions(spec).values())
        if not may_be_blocked and not is_named:
            return
        policies = map(run.target.failover_policy, run.target.topology().shards)
        timing = next((each.timing for each in policies if each is not None), None)
        chosen = next(self._faults_on_a_primary(watch), None)
        if timing is None or chosen is None:
            return
        for number in range(MAX_ATTEMPTS):
            if (fault := self._plan_attempt(*chosen, timing, is_first=not number)) is None:
                return
            for ended in run.nemesis.faults_to_heal():
                yield Once(*events.encode_invocation(ended))
            if run.nemesis.faults_to_heal():
                return
            run.tell(f"no failover has occurred yet; adding a longer {fault.fault} fault")
            self._added.append(fault)
            faults = [*run.parts.plan.faults, *self._added]
            attempt = _Attempt(run, self._goal, watch, timing, faults)
            yield attempt
            self._added[-1] = attempt.fault
            if self._goal.is_reached or attempt.is_blocked:
                return

    def _plan_attempt(
        self, kind: str, arguments: Arguments, timing: FailoverTiming, *, is_first: bool
    ) -> PlannedFault | None:
        """Return a fault that outlasts the deadline; None if --overtime leaves too little time."""
        run, spec = self._run, self._run.spec
        # The rest lets the replicas catch up, and a paused monitor become active again.
        may_be_passive = any(declared_facts(each).has("paused") for each in run.faults)
        rest_ms = timing.expected_ms + (0 if is_first or not may_be_passive else timing.cooldown_ms)
        at_s = round(max(spec.time_limit_s, _ceil_s(self._time) + rest_ms / 1000), 3)
        overdue_s = at_s + OVERDUE_FACTOR * timing.expected_ms / 1000
        until_s = overdue_s + failover_deadline(timing, spec.max_recovery_s).seconds + GRACE_S
        if spec.overtime_s:
            until_s = min(until_s, spec.time_limit_s + spec.overtime_s)
        if until_s < overdue_s:
            return None
        return PlannedFault(at_s=at_s, fault=kind, arguments=arguments, until_s=round(until_s, 3))

    def _faults_on_a_primary(self, watch: FailoverWatch) -> Iterator[tuple[str, Arguments]]:
        """Yield the kinds and arguments of faults that take a primary down, best first."""
        run, rng = self._run, stream(self._run.spec.seed, "failover-overtime")
        planned = [*run.parts.plan.faults, *self._added]
        for way in _WAYS_TO_BE_DOWN:
            # A fault that alone allowed a failover does so again, whatever its shape.
            for wait in reversed(watch.waits):
                active = [
                    number
                    for number, each in self._goal.faults.items()
                    if each.began <= wait.since <= (each.healing or wait.since)
                ]
                is_current = run.target.topology().is_primary(wait.primary)
                if is_current and len(active) == 1 and self._goal.faults[active[0]].facts.has(way):
                    yield planned[active[0]].fault, planned[active[0]].arguments
            for fault in (each for each in run.faults if declared_facts(each).has(way)):
                for _ in range(MAX_SAMPLES):
                    context = DrawContext(rng=rng, together=[fault])
                    arguments = plan_arguments(fault, run.spec, context, run.parts.system)
                    victim = str(arguments.get("victim", arguments.get("kind")))
                    is_aimed = victim.startswith(("primary", "zone"))
                    if is_aimed or run.target.topology().is_primary(victim):
                        yield fault.name, arguments


class _Attempt:
    """Injects the last of `faults`, and heals it early once its outcome is known.

    Attributes:
        is_blocked: A failover was possible for so long that its absence is a violation.
    """

    def __init__(
        self,
        run: RunContext,
        goal: FailoverGoal,
        watch: FailoverWatch,
        timing: FailoverTiming,
        faults: list[PlannedFault],
    ) -> None:
        self._run, self._goal, self._watch, self._timing = run, goal, watch, timing
        self._number = len(faults) - 1
        whole = schedule_faults(faults)
        own = tuple(step for step in whole.steps if step.number == self._number)
        self._schedule: FaultSchedule = replace(whole, steps=own)
        self._is_ending = self.is_blocked = False

    @property
    def fault(self) -> PlannedFault:
        return self._schedule.faults[-1]

    def next(self, ctx: Context, /) -> Step:
        is_open = len(self._schedule.steps) == 1 and not self._is_ending
        if is_open and self._has_outcome():
            self._end_after_grace(ctx.time)
        if (step := self._schedule.next(ctx)) is None:
            return None
        result, remainder = step
        assert isinstance(remainder, FaultSchedule)
        self._schedule = remainder
        if is_open and isinstance(result, Later):
            result = Later(min(result.time, ctx.time + seconds(POLL_S)), True)
        return result, self

    def update(self, ctx: Context, op: Op, /) -> Generator:
        remainder = self._schedule.update(ctx, op)
        assert isinstance(remainder, FaultSchedule)
        self._schedule = remainder
        return self

    def _has_outcome(self) -> bool:
        """Return whether a failover has occurred, is blocked, or has long been impossible."""
        if self._goal.is_reached:
            return True
        began, expected_ns = self._goal.faults[self._number].began, self._timing.expected_ms * 10**6
        waits = [each for each in self._watch.waits if each.until >= began]
        deadline = failover_deadline(self._timing, self._run.spec.max_recovery_s)
        self.is_blocked = any(
            each.until - each.since >= (expected_ns if each.status.is_permanent else deadline.ns)
            for each in waits
        )
        possible_at = max((each.until for each in waits), default=began)
        return self.is_blocked or self._run.now() - possible_at >= OVERDUE_FACTOR * expected_ns

    def _end_after_grace(self, time: int) -> None:
        schedule, self._is_ending = self._schedule, True
        # The schedule heals a fault later by as much as the fault began late.
        late_ns = max(0, schedule.began[self._number] - seconds(self.fault.at_s))
        until_s = min(self.fault.until_s, round(_ceil_s(time - late_ns) + GRACE_S, 3))
        self._schedule = replace(
            schedule,
            faults=(*schedule.faults[:-1], replace(self.fault, until_s=until_s)),
            steps=(replace(schedule.steps[0], at=round(until_s * NANOS)),),
        )


def _ceil_s(time: int) -> float:
    """Return a time in seconds, rounded up to the millisecond of a plan."""
    return math.ceil(time / 1e6) / 1000
