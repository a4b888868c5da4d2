"""Prolongs the partitions that split an application.

A client notices a partition only after its own timeouts, and must then find the new primary. A
partition that only outlasts the failover is often over by then. Whether the application can be
split is known only at the injection, so the plan cannot include this time.
"""

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from harness.generators import Context, Generator, Step
from harness.history.operations import Op
from harness.history.record import Plan
from harness.nemesis.schedule import FaultSchedule, schedule_faults
from harness.spec import ALL, Spec

REDISCOVERY_S: Final = 7.0


class LongerPartitions(Struct, frozen=True):
    """A schedule in which a split lasts `REDISCOVERY_S` longer, up to half of `limit_s`."""

    schedule: FaultSchedule
    limit_s: float

    def next(self, ctx: Context, /) -> Step:
        step = self.schedule.next(ctx)
        return step and (step[0], replace(self, schedule=step[1]))

    def update(self, ctx: Context, op: Op, /) -> Generator:
        number, schedule = self.schedule.beginning, self.schedule.update(ctx, op)
        if (
            number is not None
            and op.type != "invoke"
            and "sides" in (op.value or {}).get("did", ())
        ):
            fault = schedule.faults[number]
            extra_s = min(REDISCOVERY_S, self.limit_s / 2 - (fault.until_s - fault.at_s))
            if extra_s > 0:
                schedule = schedule.postponed(fault.until_s, extra_s, self.limit_s)
        return replace(self, schedule=schedule)


def application_schedule(spec: Spec, plan: Plan) -> Generator:
    """Return the generator of an application's faults. Times that the user has chosen are kept."""
    schedule = schedule_faults(plan.faults)
    is_chosen = spec.plan is not None or spec.hold_s is not None or spec.interval_s is not None
    # `all` needs its time to inject every kind of fault.
    if is_chosen or plan.is_final or spec.storm or spec.nemesis == ALL:
        return schedule
    return LongerPartitions(schedule, spec.time_limit_s)
