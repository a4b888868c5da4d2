"""Plans without cycles (`--storm`): each fault begins and ends by itself, many times.

In a cycle faults begin in one order, about an interval apart, and end together. But a protocol
breaks where one thing happens just after another one: an answer is late, and then the next request
is lost; a leader is replaced, and its successor is before it has committed anything. So here each
step begins one of the kinds, or ends it if it lasts. Nobody knows whether a window is a round trip
or a time-out wide, so the waits between steps are spread evenly over their orders of magnitude.

Some faults wait for the target when they are healed, as for an AZ that has lost its disk. The
nemesis does one thing at a time, so nothing may keep the target from it then: as in a cycle, such a
fault has no other one on processes beside it, and all others end with it.

A storm could have been one fault with a seed. As a plan of ordinary faults it can be read, changed
and shrunk.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any, Final

from harness.history.record import Plan, PlannedFault
from harness.nemesis.protocol import Arguments, DrawContext, Fault, Lasting, Layer
from harness.nemesis.system import System
from harness.spec import Spec

# A wait is so many thousandths of the interval, and up to twice that; in all 0.4 intervals.
WAITS: Final = (8, 16, 32, 64, 125, 250, 500, 1000)
STRENGTHS: Final = (50, 100, 100, 200, 400)  # of a fault in a simulation, in percent


def draw_storm(
    spec: Spec, system: System[Any, Any], kinds: Sequence[Fault], rng: random.Random
) -> Plan:
    """Draw a plan in which faults of several kinds overlap in any way, and none of one kind."""
    limit_ms, interval_ms = round(spec.time_limit_s * 1000), round(spec.fault_interval_s * 1000)
    planned: list[PlannedFault] = []
    lasting: dict[str, tuple[Fault, int, Arguments]] = {}  # by name: a fault may have no hash

    def active() -> list[Fault]:
        return [fault for fault, _, _ in lasting.values()]

    def end(fault: Fault, until_ms: int) -> None:
        for other in [each for each in active() if each is not fault and _is_grave(fault)]:
            end(other, until_ms - 1)
        _, at_ms, arguments = lasting.pop(fault.name)
        at_s, until_s = at_ms / 1000, max(at_ms + 1, until_ms) / 1000
        planned.append(
            PlannedFault(at_s=at_s, fault=fault.name, arguments=arguments, until_s=until_s)
        )

    now = 0
    while (now := now + _wait_ms(interval_ms, rng)) < limit_ms:
        fault = rng.choice(kinds)
        if fault.name in lasting:
            end(fault, now)
            continue
        while rivals := [each for each in active() if _exclude(each, fault)]:
            end(rivals[0], now)
        strength = rng.choice(STRENGTHS) if system.env.simulated else 100
        chance = DrawContext(rng=rng, strength_percent=strength, together=(fault,))
        arguments = fault.draw(chance, system)
        lasting[fault.name] = fault, now, arguments
        if isinstance(fault, Lasting):
            now += fault.injection_ms(arguments, system.target)
    while lasting:
        end(max(active(), key=_is_grave), limit_ms)
    with_room = {each.fault for each in planned}
    return Plan(
        faults=tuple(sorted(planned, key=lambda each: each.at_s)),
        no_room=tuple(fault.name for fault in kinds if fault.name not in with_room),
    )


def _is_grave(fault: Fault) -> bool:
    """Return whether a fault does more to processes than to stop one."""
    return fault.traits.layer is Layer.PROCESSES and fault.traits.disturbs != {"processes"}


def _exclude(one: Fault, other: Fault) -> bool:
    both = one.traits.layer is other.traits.layer is Layer.PROCESSES
    return both and (_is_grave(one) or _is_grave(other))


def _wait_ms(interval_ms: int, rng: random.Random) -> int:
    return max(2, interval_ms * rng.choice(WAITS) * rng.randint(100, 200) // 100_000)
