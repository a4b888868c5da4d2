"""How long the runs of a hunt are, and how fast their faults follow each other.

A hunt finds more with many short runs, each with another workload and other faults, than with few
long ones. But real servers take seconds to start and to elect. So runs are short only in a
simulation of a target that says at what pace it recovers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from harness.db import Hunting, Pace
from harness.nemesis.protocol import Fault
from harness.running.plan import BRISK
from harness.spec import ALL, NONE

USUAL_S = 12.0
CYCLE_S = 3.2  # in such a run: of a quiet time and one fault, or several that overlap
INTERVALS_OF_ALL = 10  # that a short run takes whose seed draws the faults
# Who gives one of these fields expects runs of the usual length.
NEED_TIME = ("plan", "application", "require_ok", "require_faults", "interval_s")


def pace_for(hunting: Hunting, given: Mapping[str, Any]) -> Pace | None:
    """Return the pace of a hunt whose runs have some fields; None: they have the usual length."""
    pace = hunting.pace
    if pace is None or given["environment"] != "simulated" or any(map(given.get, NEED_TIME)):
        return None
    return pace if pace.options.keys().isdisjoint(given.get("options", ())) else None


def usual(nemesis: str) -> dict[str, float]:
    """Return the fields of a run of the usual length."""
    if nemesis in (ALL, NONE):
        return {"time_limit_s": USUAL_S}
    together = nemesis.count(",") + 1  # they begin an interval apart, and end one later
    return {"time_limit_s": USUAL_S, "interval_s": round(CYCLE_S / (together + 1), 2)}


def short_s(
    nemesis: str, faults: Sequence[Fault | None], interval_s: float, cycles: float
) -> float:
    """Return the length of so many cycles. `faults`: those of `nemesis`; None for one that is not
    registered."""
    between = sum(1 / BRISK if fault and fault.traits.widens else 1 for fault in faults[:-1])
    return round(interval_s * (INTERVALS_OF_ALL if nemesis == ALL else cycles * (2 + between)), 1)
