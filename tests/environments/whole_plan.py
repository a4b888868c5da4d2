"""Runs the harness with a fault plan whose clock stops while the nemesis injects or heals a fault.

    python tests/environments/whole_plan.py run --plan FILE OPTIONS

A command over SSH or through Docker takes milliseconds on an idle machine and seconds on a busy
one. With the real clock, a fault would then be healed as soon as it is injected, and the time limit
would skip the last faults. With this clock, every fault and every gap lasts as long as planned, and
the clients work until the plan is complete.
"""

from msgspec.structs import replace

from harness.__main__ import main
from harness.running.execution import driving
from harness.running.execution.overtime import Overtime

drive = driving._drive_until_recovered


class PlanClockFaults:
    """Wraps the nemesis generator with a clock that stops while a fault operation is in flight."""

    def __init__(self, inner):
        self.inner = inner
        self.stopped_ns = 0
        self.stopped_at = None

    def plan_time(self, time):
        return (time if self.stopped_at is None else self.stopped_at) - self.stopped_ns

    def clock(self, ctx):
        return replace(ctx, time=self.plan_time(ctx.time))

    def next(self, ctx, /):
        if (step := self.inner.next(self.clock(ctx))) is None:
            return None
        scheduled, self.inner = step
        return replace(scheduled, time=scheduled.time + self.stopped_ns), self

    def update(self, ctx, op, /):
        if op.type == "invoke":
            self.stopped_at = ctx.time
        else:
            self.stopped_ns += ctx.time - self.stopped_at
            self.stopped_at = None
        self.inner = self.inner.update(self.clock(ctx), op)
        return self


async def drive_whole_plan(run, clients, faults, planned, aim):
    """Exclude the injection and healing of faults from the clients' time limit."""
    if isinstance(faults, Overtime):  # it schedules further faults by the real clock
        plan = faults.planned = PlanClockFaults(faults.planned)
    else:
        plan = faults = PlanClockFaults(faults)

    def is_overtime(time):
        return plan.plan_time(time) < planned.limit or time in planned

    await drive(run, clients, faults, replace(planned, is_overtime=is_overtime), aim)


if __name__ == "__main__":
    driving._drive_until_recovered = drive_whole_plan
    main()
