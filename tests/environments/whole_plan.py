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

interpret = driving._run_generators


class PlanClockFaults:
    """Wraps the nemesis generator with a clock that stops while a fault operation is in flight."""

    def __init__(self, inner):
        self.inner = inner
        self.stopped_ns = 0
        self.stopped_at = None

    def clock(self, ctx):
        now = ctx.time if self.stopped_at is None else self.stopped_at
        return replace(ctx, time=now - self.stopped_ns)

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


class PlanClockClients:
    """Wraps the client generator so that its time limit excludes injecting and healing faults."""

    def __init__(self, limited, faults):
        self.inner, self.limit, self.faults = limited.inner, limited.nanos, faults

    def next(self, ctx, /):
        if self.faults.clock(ctx).time >= self.limit or (step := self.inner.next(ctx)) is None:
            return None
        scheduled, self.inner = step
        return scheduled, self

    def update(self, ctx, op, /):
        self.inner = self.inner.update(ctx, op)
        return self


async def interpret_whole_plan(run, generator, streams="", faults=None):
    # The final reads have no faults, and clients in other processes keep their own time limit.
    if faults is None or run.spec.client_processes is not None:
        return await interpret(run, generator, streams, faults)
    faults = PlanClockFaults(faults)
    await interpret(run, PlanClockClients(generator, faults), streams, faults)
    return faults.inner


if __name__ == "__main__":
    driving._run_generators = interpret_whole_plan
    main()
