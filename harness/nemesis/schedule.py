"""A generator that turns a fault plan into operations for the nemesis."""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from harness.generators import NANOS, Context, Later, invocation
from harness.history import events
from harness.history.events import FaultBegan, FaultEnded
from harness.history.operations import Op
from harness.history.record import PlannedFault


class PlanStep(msgspec.Struct, frozen=True):
    """The start or the end of a fault.

    Attributes:
        at: The planned time, in ns.
        number: The fault's index in the plan.
    """

    at: int
    begins: bool
    number: int


class FaultSchedule(msgspec.Struct, frozen=True):
    """A generator that starts and heals the faults of a plan, in order.

    A fault that begins late, because the nemesis was busy, keeps its duration. A fault that was
    skipped or could not be injected is not healed.

    Attributes:
        steps: The remaining starts and ends, in order of time.
        limit: The time, in ns, from which no fault begins.
        began: The actual start times, by fault number.
    """

    faults: tuple[PlannedFault, ...]
    steps: tuple[PlanStep, ...]
    limit: int | None = None
    began: dict[int, int] = {}
    beginning: int | None = None  # the number of the fault whose injection is in flight

    def next(self, ctx: Context, /) -> tuple[Op | Later, FaultSchedule] | None:
        if not self.steps:
            return None
        step = self.steps[0]
        due = step.at
        if not step.begins:
            planned = round(self.faults[step.number].at_s * NANOS)
            due += max(0, self.began[step.number] - planned)
        if due > ctx.time:
            return Later(due, True), self
        if step.begins and self.limit is not None and ctx.time >= self.limit:
            return None
        fault = self.faults[step.number]
        remaining = self.steps[1:]
        if not step.begins:
            op = invocation(
                ctx, *events.encode_invocation(FaultEnded(fault=fault.fault, number=step.number))
            )
            return op, replace(self, steps=remaining)
        op = invocation(
            ctx,
            *events.encode_invocation(
                FaultBegan(fault=fault.fault, number=step.number, arguments=fault.arguments)
            ),
        )
        began = {**self.began, step.number: ctx.time}
        return op, replace(self, steps=remaining, began=began, beginning=step.number)

    def update(self, ctx: Context, op: Op, /) -> FaultSchedule:
        if op.type == "invoke" or self.beginning is None:
            return self
        steps = self.steps
        if op.error is not None or events.was_skipped(op):
            steps = tuple(s for s in steps if s.number != self.beginning)
        began = self.began
        if postponed := events.postponed_ns(op):
            began = {**began, self.beginning: began[self.beginning] + postponed}
        return replace(self, steps=steps, began=began, beginning=None)

    def postponed(self, from_s: float, by_s: float, limit_s: float) -> FaultSchedule:
        """Return a schedule in which everything from `from_s` on occurs `by_s` later.

        All faults end by `limit_s`. One that has not begun is omitted if less than half of it fits.
        """

        def moved(time_s: float) -> float:
            return time_s + by_s if time_s >= from_s else time_s

        faults = [
            replace(each, at_s=moved(each.at_s), until_s=min(moved(each.until_s), limit_s))
            for each in self.faults
        ]
        omitted = {
            number
            for number, each in self.unstarted_faults()
            if moved(each.at_s) + (each.until_s - each.at_s) / 2 > limit_s
        }
        remaining = {
            (step.number, step.begins) for step in self.steps if step.number not in omitted
        }
        steps = (s for s in schedule_faults(faults).steps if (s.number, s.begins) in remaining)
        return replace(self, faults=tuple(faults), steps=tuple(steps))

    def unstarted_faults(self) -> list[tuple[int, PlannedFault]]:
        """Return the faults that have not begun, with their numbers."""
        return [(step.number, self.faults[step.number]) for step in self.steps if step.begins]


def schedule_faults(faults: Sequence[PlannedFault], limit: int | None = None) -> FaultSchedule:
    """Return the generator that executes a fault plan. No fault begins at or after `limit` ns.

    Faults with the same end time are healed in the order in which they began, and before any fault
    that begins at that time.
    """
    steps = []
    for number, fault in enumerate(faults):
        steps.append(PlanStep(round(fault.at_s * NANOS), True, number))
        steps.append(PlanStep(round(fault.until_s * NANOS), False, number))
    steps.sort(key=lambda s: (s.at, s.begins, s.number))
    return FaultSchedule(tuple(faults), tuple(steps), limit)
