"""Aims the first fault of each kind at a primary, so that even a short run meets that hazard.

A random victim is often a replica or an auxiliary process, and a run with few faults could then
pass without having disturbed a primary.
"""

from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.history.record import PlannedFault
from harness.nemesis import victims
from harness.nemesis.protocol import DrawContext, Fault
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.spec import Spec

MAX_SAMPLES: Final = 50  # random arguments of one kind, among which a primary's are sought


def with_primaries_first(
    planned: Sequence[PlannedFault], kinds: Sequence[Fault], spec: Spec, system: System[Any, Any]
) -> tuple[PlannedFault, ...]:
    """Return the faults, in order of time, with a primary as the first victim of each kind.

    A fault keeps its victim unless it could have chosen a primary itself, given the faults that it
    overlaps. It cannot if it only hits other processes, or if the primary is about to hand over.
    """
    aimed, by_name = list(planned), {fault.name: fault for fault in kinds}
    for fault in by_name.values():
        index = next((i for i, each in enumerate(planned) if each.fault == fault.name), None)
        if index is None or "victim" in spec.fault_parameters.get(fault.name, {}):
            continue
        first = planned[index]
        victim = first.arguments.get("victim")
        if victim is None or victim in victims.GROUPS or _is_primary(victim):
            continue
        overlapping = (e for e in planned if e.at_s < first.until_s and first.at_s < e.until_s)
        # A separate stream leaves the other random choices of the plan unchanged.
        context = DrawContext(
            rng=stream(spec.seed, f"faults/first/{fault.name}"),
            together=[by_name[each.fault] for each in overlapping],
        )
        samples = (plan_arguments(fault, spec, context, system) for _ in range(MAX_SAMPLES))
        if primary := next(filter(_is_primary, (each.get("victim") for each in samples)), None):
            aimed[index] = replace(first, arguments={**first.arguments, "victim": primary})
    return tuple(aimed)


def _is_primary(victim: object) -> bool:
    return isinstance(victim, str) and victim.partition(" of ")[0] == "primary"
