"""Plans the faults that run in the background of the others (`Traits.in_background`).

Such a fault waits for an event that the other faults provoke, so it must be active all the time,
and not only during its turn in a cycle. Its injections follow each other without a pause. They have
their own random stream, so the other faults are the same with and without them.
"""

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.history.record import Plan, PlannedFault
from harness.nemesis.protocol import DrawContext, Fault
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.spec import Spec

# An injection lasts one to two fault intervals, so that the target can recover between two actions.
MIN_INJECTION_MS: Final = 500


def with_background_faults(
    plan: Plan, faults: Sequence[Fault], spec: Spec, system: System[Any, Any]
) -> Plan:
    """Add the injections of the background faults among `faults`, the run's kinds of fault."""
    limit_ms = round(spec.time_limit_s * 1000)
    shortest_ms = max(MIN_INJECTION_MS, round(spec.fault_interval_s * 1000))
    planned = list(plan.faults)
    for fault in faults:
        if not fault.traits.in_background:
            continue
        context = DrawContext(rng=stream(spec.seed, f"faults/{fault.name}"), together=faults)
        at_ms = 0
        while at_ms < limit_ms:
            until_ms = min(limit_ms, at_ms + context.rng.randint(shortest_ms, 2 * shortest_ms))
            planned.append(
                PlannedFault(
                    at_s=at_ms / 1000,
                    fault=fault.name,
                    arguments=plan_arguments(fault, spec, context, system),
                    until_s=until_ms / 1000,
                )
            )
            at_ms = until_ms
    return replace(plan, faults=tuple(sorted(planned, key=lambda each: each.at_s)))
