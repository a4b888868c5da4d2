"""Generates the fault plans of `--storm`, in which faults begin and end independently.

An ordinary plan has cycles, in which faults begin in a fixed order, about an interval apart, and
end together. But protocols break when one event closely follows another: a reply is late and then
the next request is lost, or a new leader is replaced before it has committed anything. In a storm,
each step therefore starts a random kind of fault, or ends it if it is active. A vulnerable window
may be as short as a round trip or as long as a timeout, so the waits between steps are spread
evenly over orders of magnitude.

Healing some faults waits for the target, for example for a replica of the transaction log that has
lost its disk. The nemesis does one thing at a time, so no other fault may block the target then. As
in a cycle, such a fault excludes other process faults, and all other faults end with it.

A storm is a plan of ordinary faults, not one fault with a seed, so that it can be read, edited and
minimized.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

from harness.environments.protocol import runs_models
from harness.history.record import Plan, PlannedFault
from harness.nemesis.protocol import Arguments, DrawContext, Fault, Layer, SlowToInject
from harness.nemesis.system import System
from harness.running.building.fault_arguments import plan_arguments
from harness.running.building.turns import leave_victims
from harness.spec import Spec

# The possible waits before the next fault starts or ends, in thousandths of the fault interval.
# Each wait is stretched by a random factor of up to 2. The mean is about 0.4 intervals.
WAITS_PER_MILLE: Final = (8, 16, 32, 64, 125, 250, 500, 1000)
# Choices for scaling the maximum of each fault argument; used only for Python models.
STRENGTH_PERCENTS: Final = (50, 100, 100, 200, 400)


def generate_storm_plan(
    spec: Spec, system: System[Any, Any], kinds: Sequence[Fault], rng: random.Random
) -> Plan:
    """Generate a plan in which faults of different kinds overlap arbitrarily."""
    limit_ms, interval_ms = round(spec.time_limit_s * 1000), round(spec.fault_interval_s * 1000)
    planned: list[PlannedFault] = []
    # The active faults with their start times and arguments. Keyed by name, since a fault may be
    # unhashable.
    active_by_name: dict[str, tuple[Fault, int, Arguments]] = {}

    def active() -> list[Fault]:
        return [fault for fault, _, _ in active_by_name.values()]

    def end(fault: Fault, until_ms: int) -> None:
        for other in [each for each in active() if each is not fault and _heals_after(fault, each)]:
            if other.name in active_by_name:  # an earlier fault in this list may have ended it
                end(other, until_ms - 1)
        _, at_ms, arguments = active_by_name.pop(fault.name)
        at_s, until_s = at_ms / 1000, max(at_ms + 1, until_ms) / 1000
        planned.append(
            PlannedFault(at_s=at_s, fault=fault.name, arguments=arguments, until_s=until_s)
        )

    now = 0
    while (now := now + _wait_ms(interval_ms, rng)) < limit_ms:
        fault = rng.choice(kinds)
        if fault.name in active_by_name:
            end(fault, now)
            continue
        while conflicting := [
            each
            for each in active()
            if _faults_conflict(each, fault) or not leave_victims([each, fault], spec, system)
        ]:
            end(conflicting[0], now)
        strength = rng.choice(STRENGTH_PERCENTS) if runs_models(system.env) else 100
        draw_context = DrawContext(rng=rng, strength_percent=strength, together=(fault,))
        arguments = plan_arguments(fault, spec, draw_context, system)
        active_by_name[fault.name] = fault, now, arguments
        if isinstance(fault, SlowToInject):
            now += fault.injection_ms(arguments, system.target)
    while active_by_name:
        end(max(active(), key=lambda f: (f.traits.needs_quorum, _is_exclusive(f))), limit_ms)
    included = {each.fault for each in planned}
    return Plan(
        faults=tuple(sorted(planned, key=lambda each: each.at_s)),
        no_room=tuple(fault.name for fault in kinds if fault.name not in included),
    )


def _is_exclusive(fault: Fault) -> bool:
    """Return whether a fault must not overlap other process faults.

    That applies to a process fault that does more than stop a process.
    """
    return fault.traits.layer is Layer.PROCESSES and fault.traits.disturbs != {"processes"}


def _heals_after(fault: Fault, other: Fault) -> bool:
    """Return whether healing `fault` first heals `other`."""
    return (fault.traits.needs_quorum or _is_exclusive(fault)) and not other.traits.needs_quorum


def _faults_conflict(one: Fault, other: Fault) -> bool:
    both = one.traits.layer is other.traits.layer is Layer.PROCESSES
    return both and (_is_exclusive(one) or _is_exclusive(other))


def _wait_ms(interval_ms: int, rng: random.Random) -> int:
    return max(2, interval_ms * rng.choice(WAITS_PER_MILLE) * rng.randint(100, 200) // 100_000)
