"""Plans requested failovers, whose number does not depend on the time limit."""

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.history.limit_durations import MARGIN
from harness.history.record import Plan, PlannedFault
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.spec import Spec

MIN_TRAFFIC_S, MAX_LEAD_S = 5.0, 60.0
NOMINAL_S: Final = 0.01  # the planned duration of a request; the provider decides the real one


def traffic_before_s(spec: Spec) -> float:
    """Return how long the clients run before each request."""
    if spec.rest_s is not None:
        return spec.rest_s
    share_s = 0 if spec.runs_once else min(spec.time_limit_s / 3, MAX_LEAD_S)
    return max(MIN_TRAFFIC_S, share_s, MARGIN * (spec.max_loss_s or 0))


def traffic_after_s(spec: Spec) -> float:
    """Return how long the clients continue once the new primary accepts writes."""
    return MIN_TRAFFIC_S if spec.rest_s is None else max(1.0, spec.rest_s)


def planned_request(at_s: float, name: str, arguments: Arguments) -> PlannedFault:
    return PlannedFault(
        at_s=round(at_s, 3), fault=name, arguments=arguments, until_s=round(at_s + NOMINAL_S, 3)
    )


def with_requests(
    plan: Plan, requests: Sequence[Fault], spec: Spec, system: System[Any, Any]
) -> Plan:
    """Append the requests to a plan, so that no other fault can cause their new primaries."""
    planned = list(plan.faults)
    for fault in requests:
        context = DrawContext(rng=stream(spec.seed, "requests"))
        arguments = dict(plan_arguments(fault, spec, context, system))
        for _ in range(arguments.pop("times", 1)):
            at_s = max((each.until_s for each in planned), default=0) + traffic_before_s(spec)
            planned.append(planned_request(at_s, fault.name, arguments))
    return replace(plan, faults=tuple(planned))
