"""Aims `victim=primary` at the shard of the fault that it overlaps.

A bare role means the first shard, while other faults choose their shard at random. In
`move-replica,kill:victim=primary`, the kill would usually miss the replica's new primary.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.record import Plan, PlannedFault
from harness.nemesis import victims
from harness.nemesis.shard_roles import ROLE_ARGUMENTS

BARE_PRIMARY: Final = "primary"


def follow_overlapping_shards(plan: Plan) -> Plan:
    """Return a plan in which each bare primary names the shard of an overlapping fault."""
    return replace(plan, faults=tuple(_aimed(each, plan.faults) for each in plan.faults))


def _aimed(fault: PlannedFault, faults: Sequence[PlannedFault]) -> PlannedFault:
    if fault.arguments.get("victim") != BARE_PRIMARY:
        return fault
    overlapping = (e for e in faults if e.at_s < fault.until_s and fault.at_s < e.until_s)
    nearest_first = sorted(overlapping, key=lambda each: abs(each.at_s - fault.at_s))
    shard = next(filter(None, map(_shard_of, nearest_first)), None)
    if shard is None:
        return fault
    return replace(fault, arguments={**fault.arguments, "victim": f"{BARE_PRIMARY} of {shard}"})


def _shard_of(fault: PlannedFault) -> str | None:
    """Return the shard of a fault's roles; for a partition, that of its most isolated role."""
    grudge = fault.arguments.get("grudge") or {}
    roles = [fault.arguments.get(name) for name in ROLE_ARGUMENTS]
    roles.append(max(grudge, key=lambda role: len(grudge[role]), default=None))
    names = (victims.shard_name(role) for role in roles if isinstance(role, str))
    return next(filter(None, names), None)
