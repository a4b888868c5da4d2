"""What the faults on a whole availability zone share: their requirement, victims and wording."""

import re
from collections.abc import Sequence
from typing import Any, Final

from harness.db import Database
from harness.environments.protocol import Environment, Grudge
from harness.environments.zones import OPTION, ZONES, CanHaveZones, Placement, placement_of
from harness.nemesis import grudges, victims
from harness.nemesis.availability import Requirement
from harness.nemesis.protocol import Skipped
from harness.nemesis.system import System
from harness.wording.sentences import join_with_and

ZONE: Final = "zone"  # the kind of partition, and the victim of a power failure
OTHER_ZONES: Final = "other zones"  # a role in the planned grudge of that partition
_VICTIM: Final = re.compile(rf"{ZONE}( of \S+)?")


def _check_has_zones(target: Database, env: Environment) -> str | None:
    if placement_of(env):
        return None
    if isinstance(env, CanHaveZones):
        return f"this run has no availability zones; pass --env-option {OPTION}=2ms"
    return f"the {env.name} environment has no availability zones (--env-option {OPTION}=2ms)"


HAS_ZONES: Final = Requirement("availability zones", _check_has_zones)


def primary_role(victim: object) -> str | None:
    """Return `primary of s2` for `zone of s2`, `primary` for `zone`, and otherwise None."""
    found = _VICTIM.fullmatch(victim) if isinstance(victim, str) else None
    return None if found is None else f"primary{found[1] or ''}"


def check_victim(victim: str, system: System[Any, Any]) -> None:
    """Raise `UsageError` if a victim such as `zone of s2` names an unknown shard."""
    role = primary_role(victim)
    assert role is not None, "see PowerLoss.narrowed"
    victims.check(role, system)


def _placement(system: System[Any, Any]) -> Placement:
    placement = placement_of(system.env)
    assert placement is not None, "see HAS_ZONES"
    return placement


def zone_of(name: str, system: System[Any, Any]) -> int:
    """Return the zone of a process or a host. Raises `Skipped` if it is regional."""
    if (zone := _placement(system).zone_of(name)) is None:
        raise Skipped(f"{name} is in no availability zone")
    return zone


def hosts_in(zone: int, system: System[Any, Any]) -> list[str]:
    """Return the hosts of a zone's processes."""
    return [host for host in system.hosts if _placement(system).zone_of(host) == zone]


def isolate(zone: int, system: System[Any, Any]) -> Grudge:
    """Return a grudge that partitions a zone from the other zones and from regional processes."""
    inside, env = _placement(system).members(zone), system.env
    outside = [each for each in (*env.processes, *env.client_hosts) if each not in inside]
    return grudges.split(inside, outside)


def isolated_by(grudge: Grudge, system: System[Any, Any]) -> dict[str, Any]:
    """Return the history's fields `zone` and `members` for a result of `isolate`."""
    zone = next(each for each in ZONES if isolate(each, system) == grudge)
    return {"zone": zone, "members": _placement(system).members(zone)}


def name_zone(zone: int, names: Sequence[str]) -> str:
    """Return a phrase such as `zone 1 (n1, sentinel1 and the clients on c1)`."""
    listed = [f"the clients on {each}" if grudges.is_client_host(each) else each for each in names]
    return f"zone {zone} ({join_with_and(listed)})"
