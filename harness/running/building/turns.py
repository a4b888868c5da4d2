"""Decides which named faults can act in the same cycle, and distributes the others over cycles.

A fault that another one has left without a victim is skipped, and a kind that is always skipped
makes the run inconclusive. The rules here cover the conflicts that are known before the run.
`running.execution.overtime` repeats a fault that was skipped for any other reason.
"""

import random
from collections.abc import Sequence
from itertools import permutations
from typing import Any

from harness.nemesis.definition import declared_facts
from harness.nemesis.disk import DiskError
from harness.nemesis.process import Upgrade
from harness.nemesis.protocol import Fault, Layer
from harness.nemesis.selection import in_order
from harness.nemesis.system import System
from harness.spec import Spec


def can_share_cycle(faults: Sequence[Fault], spec: Spec, system: System[Any, Any]) -> bool:
    """Return whether each fault can act while the others are active."""
    # Of two faults that stop nodes, the one that needs more of them may come last.
    ordered = in_order(sorted(faults, key=lambda each: _stops(each) and each.traits.needs_replica))
    return leave_victims(ordered, spec, system) and not any(
        _prevents(one, other, spec, system) for one, other in permutations(faults, 2)
    )


def leave_victims(faults: Sequence[Fault], spec: Spec, system: System[Any, Any]) -> bool:
    """Return whether each fault, in this order, finds enough running nodes in the same shard."""
    size, stopped, spares_primary = _smallest_shard(system), 0, True
    for fault in (each for each in faults if each.traits.layer is not Layer.LINKS):
        traits, victim = fault.traits, _given_victim(fault, spec)
        if victim.startswith(("helper", *system.helpers)):
            continue
        count = _stopped_nodes(fault, spec, system)
        # Such a fault needs a running replica, in addition to the primary.
        needs_two = spares_primary if traits.moves_primary else traits.needs_replica and count > 0
        if stopped and stopped + max(1, count) + needs_two > size:
            return False
        stopped += count
        spares_primary &= not count or victim.startswith("replica")
    return True


def stops_every_node(fault: Fault, spec: Spec, system: System[Any, Any]) -> bool:
    """Return whether a fault leaves no node of a shard running, whatever its random arguments."""
    return _stopped_nodes(fault, spec, system) >= _smallest_shard(system)


def next_round(
    faults: Sequence[Fault], spec: Spec, system: System[Any, Any], rng: random.Random
) -> list[list[Fault]]:
    """Distribute faults over cycles in which all can act, with at most one process fault in each.

    Two process faults would stop a majority of three nodes in every cycle, and leave no victim for
    further faults. A membership change begins before the process fault half of the time.
    """
    stopping = [fault for fault in faults if fault.traits.layer is Layer.PROCESSES]
    if any(fault.traits.destroys_files for fault in faults):  # healing may change the members
        stopping += [f for f in faults if f.traits.needs_quorum and f not in stopping]
    cycles = [[fault] for fault in rng.sample(stopping, len(stopping))] or [[]]
    for fault in (each for each in faults if each not in stopping):
        if suitable := [each for each in cycles if can_share_cycle([*each, fault], spec, system)]:
            rng.choice(suitable).append(fault)
        else:
            cycles.insert(rng.randint(0, len(cycles)), [fault])
    change_at = Layer.PROCESSES + rng.choice((-0.5, 0.5))
    for cycle in cycles:
        cycle.sort(key=lambda fault: change_at if fault.traits.needs_quorum else fault.traits.layer)
    return cycles


def _prevents(one: Fault, other: Fault, spec: Spec, system: System[Any, Any]) -> bool:
    """Return whether `one` takes away something that `other` needs, apart from running nodes."""
    facts, victim = declared_facts(one), _given_victim(one, spec)
    if one.traits.partitions and other.traits.partitions:
        # A second partition usually exceeds a limited fault tolerance.
        return not system.tolerated(system.env.processes)
    if isinstance(other, Upgrade):
        return facts.has("paused")
    if other.traits.needs_primary and not system.target.features.sentinels:
        spares_primary = victim.startswith(("replica", "helper")) or (
            not victim and system.target.features.hands_over
        )
        return facts.has("down", "paused") and not spares_primary
    other_victim = _given_victim(other, spec)
    if victim and other_victim and victim != other_victim:
        return False
    if victim == other_victim and victim in system.env.processes and _stops(one) and _stops(other):
        return True
    # A host has one clock rate, and a disk fails in one way at a time.
    shared = one.traits.known_to_disturb & other.traits.known_to_disturb
    fail_disks = all(isinstance(each, DiskError) for each in (one, other))
    return "clock-rate" in shared or fail_disks


def _stops(fault: Fault) -> bool:
    """Return whether a fault kills or pauses its victim."""
    is_stop = fault.traits.ends_processes or declared_facts(fault).has("paused")
    return is_stop and fault.traits.layer is Layer.PROCESSES


def _stopped_nodes(fault: Fault, spec: Spec, system: System[Any, Any]) -> int:
    """Return how many nodes of the smallest shard a fault may stop, unless it draws a group."""
    size, victim = _smallest_shard(system), _given_victim(fault, spec)
    if not _stops(fault) or victim.startswith(("helper", *system.helpers)):
        return 0
    if fault.traits.stops_everything or victim == "all":
        return size
    return size // 2 + 1 if victim == "majority" else 1


def _given_victim(fault: Fault, spec: Spec) -> str:
    return spec.fault_parameters.get(fault.name, {}).get("victim", "").strip()


def _smallest_shard(system: System[Any, Any]) -> int:
    sizes = (len(shard.nodes) for shard in system.target.topology().shards)
    return min(filter(None, sizes), default=len(system.env.nodes))
