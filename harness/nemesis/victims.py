"""Victims: the processes that a fault acts on, planned as roles and resolved on injection.

A victim is the name of a process, or one of these roles:

    `primary`: The primary, or the first running node if the primary is down.
    `replica 2`: The second of the running nodes that are not the primary.
    `helper 1`: The first auxiliary process whose loss the target tolerates now. Among Sentinels,
        those whose loss still allows an election are preferred; otherwise nothing would happen.

Numbers beyond the last process wrap around. With several shards, a role names its shard: `primary
of s2`. Some faults also accept the groups `majority` and `all`; see `resolve_group`.
"""

import random
import re
from collections.abc import Callable
from typing import Annotated, Any, TypedDict

from msgspec import Meta

from harness.db import Failover
from harness.errors import UsageError
from harness.nemesis.grudges import blocked_links
from harness.nemesis.protocol import DrawContext, Layer, NoPrimary, Skipped
from harness.nemesis.system import System
from harness.topology import Shard, Topology

AUXILIARY_PERCENT = 40  # the chance of choosing an auxiliary process as the victim, if there is one
GROUPS = ("majority", "all")
GROUP_PERCENT = 30  # the chance of choosing a group as the victim in a consensus database
_ROLE = re.compile(r"(primary|replica ([1-9]\d*)|helper ([1-9]\d*))(?: of (\S+))?")


def choose_shard(rng: random.Random, topology: Topology) -> tuple[Shard, str]:
    """Choose a shard at random. Return it with the suffix of its role names, such as ` of s2`."""
    shards = topology.shards
    if len(shards) == 1:
        return shards[0], ""
    shard = rng.choice(shards)
    return shard, f" of {shard.name}"


def choose_primary_role(chance: DrawContext, system: System[Any, Any]) -> str:
    """Return the role of a random shard's primary."""
    return f"primary{choose_shard(chance.rng, system.target.topology())[1]}"


def choose_replica_role(chance: DrawContext, system: System[Any, Any]) -> str:
    """Return the role of a random replica."""
    shard, suffix = choose_shard(chance.rng, system.target.topology())
    return f"replica {chance.rng.randint(1, max(1, len(shard.nodes) - 1))}{suffix}"


def draw_node(chance: DrawContext, system: System[Any, Any]) -> str:
    """Return the role of a random node, which is a primary at least half of the time.

    If a fault that is planned to overlap this one changes the primary, the victim is always the
    primary. The exception is a target whose primary performs the planned failover itself: then the
    victim is always a replica.
    """
    rng, target = chance.rng, system.target
    shard, suffix = choose_shard(rng, target.topology())
    count = len(shard.nodes)
    if chance.primary_moves:
        if isinstance(target, Failover) and target.features.hands_over and count > 1:
            return f"replica {rng.randint(1, count - 1)}{suffix}"
        return f"primary{suffix}"
    if rng.random() < 0.5:
        return f"primary{suffix}"
    number = rng.randrange(count)
    return f"replica {number}{suffix}" if number else f"primary{suffix}"


def choose_process_role(chance: DrawContext, system: System[Any, Any]) -> str:
    """Return the role of a random node, or sometimes of an auxiliary process."""
    helpers = system.helpers
    if helpers and chance.rng.randrange(100) < AUXILIARY_PERCENT:
        return f"helper {chance.rng.randint(1, len(helpers))}"
    return draw_node(chance, system)


def or_group(
    draw: Callable[[DrawContext, System[Any, Any]], str],
) -> Callable[[DrawContext, System[Any, Any]], str]:
    """Extend a random choice of victims, so that a consensus group sometimes loses its quorum."""

    def choose_victim(chance: DrawContext, system: System[Any, Any]) -> str:
        # A role change that begins later would find no node to act on.
        is_last = all(fault.traits.layer is Layer.PROCESSES for fault in chance.together[-1:])
        fits = system.is_consensus_group and is_last and system.tolerated(system.env.nodes)
        if fits and chance.rng.randrange(100) < GROUP_PERCENT:
            return chance.rng.choice(GROUPS)
        return draw(chance, system)

    return choose_victim


def resolve_group(group: str, system: System[Any, Any]) -> list[str]:
    """Return all running nodes, or a majority of each shard that includes its primary.

    Raises `Skipped` if no node is running, or if the target does not tolerate their loss.
    """
    nodes: list[str] = []
    for shard in system.target.topology().shards:
        up = [node for node in (shard.primary, *shard.replicas) if node in system.up]
        nodes += up if group == "all" else up[: len(shard.nodes) // 2 + 1]
    if not nodes:
        raise Skipped("no node is running")
    if not system.tolerated(nodes):
        raise Skipped(f"losing {', '.join(nodes)} would exceed the target's fault tolerance")
    return nodes


def resolve(victim: str, system: System[Any, Any]) -> str:
    """Return the process that a victim's name or role refers to now. Raises `Skipped` if none."""
    if victim in system.env.processes:
        if victim in system.down | system.paused:
            raise Skipped(f"{victim} is already stopped")
        return victim
    if victim in GROUPS:
        raise Skipped(f"this fault acts on one process, so its victim cannot be {victim!r}")
    if victim.startswith("helper "):
        if not system.helpers:
            raise Skipped("the target has no auxiliary process")
        running = [p for p in system.helpers if p not in system.down]
        if not running:
            raise Skipped("no auxiliary process is running")
        expendable = [p for p in running if system.tolerated([p])]
        if not expendable:
            raise Skipped("losing an auxiliary process would exceed the target's fault tolerance")
        return _select_by_role_number(
            [p for p in expendable if _can_elect_without(p, system)] or expendable, victim
        )
    shard = shard_of(victim, system)
    up = [n for n in shard.nodes if n in system.up]
    if not up:
        raise Skipped("no node is running")
    primary = primary_of(shard, system)
    if not victim.startswith("primary"):
        return _select_by_role_number([n for n in up if n != primary] or up, victim)
    if primary is None:
        raise NoPrimary
    return primary if primary in up else up[0]


def primary_of(shard: Shard, system: System[Any, Any]) -> str | None:
    """Return the node in the role `primary`, or None while an election is expected.

    The shard's first node stands in if the database is leaderless, or if active faults may prevent
    a consensus group from electing a leader.
    """
    if shard.primary is not None:
        return shard.primary
    is_disturbed = system.grudges or system.down or system.paused
    stands_in = system.target.leaderless or (is_disturbed and system.is_consensus_group)
    return shard.nodes[0] if stands_in else None


def _can_elect_without(process: str, system: System[Any, Any]) -> bool:
    """Return whether a Sentinel would still reach a majority of Sentinels without `process`.

    Always True for a target without Sentinels.
    """
    if not system.target.features.sentinels:
        return True
    sentinels, blocked = system.target.features.sentinels, blocked_links(system.grudge())
    remaining = [each for each in sentinels if each not in {process, *system.down, *system.paused}]
    reached = (
        sum(blocked.isdisjoint({(one, other), (other, one)}) for other in remaining)
        for one in remaining
    )
    return max(reached, default=0) > len(sentinels) // 2


def shard_name(role: str) -> str | None:
    """Return `s2` for `primary of s2`; None for a role without a shard, and for a process."""
    found = _ROLE.fullmatch(role)
    return found[4] if found is not None else None


def shard_of(role: str, system: System[Any, Any]) -> Shard:
    """Return the shard that a role names, by default the first. Raises `Skipped`."""
    topology: Topology = system.target.topology()
    name = shard_name(role)
    shard = topology.shards[0] if name is None else topology.shard_named(name)
    if shard is None:
        raise Skipped(f"there is no shard {name}")
    return shard


def choose(victim: str, candidates: list[str]) -> str:
    """Return the candidate process that `victim` names, directly or as in `replica 2`.

    Raises `Skipped` if `victim` is neither a candidate nor a numbered role.
    """
    if victim in candidates:
        return victim
    if victim.startswith("primary") or not _ROLE.fullmatch(victim):
        raise Skipped(f"{victim} cannot be faulted now; choose from {', '.join(candidates)}")
    return _select_by_role_number(candidates, victim)


def _select_by_role_number(processes: list[str], role: str) -> str:
    found = _ROLE.fullmatch(role)
    assert found is not None
    return processes[(int(found[2] or found[3]) - 1) % len(processes)]


def check(victim: str, system: System[Any, Any]) -> None:
    """Raise `UsageError` if a victim is neither a valid role nor the name of a process."""
    found = _ROLE.fullmatch(victim)
    if victim not in (*system.env.processes, *GROUPS) and found is None:
        raise UsageError(
            f"unknown process {victim!r}; choose from: primary, 'replica 1', 'helper 1', "
            f"{', '.join(system.env.processes)}"
        )
    if found is not None and found[4] and system.target.topology().shard_named(found[4]) is None:
        shards = ", ".join(shard.name for shard in system.target.topology().shards)
        raise UsageError(f"{victim!r}: unknown shard {found[4]!r}; choose from: {shards}")


# The type of an argument that names a victim; `check` validates a user's text.
Name = Annotated[str, Meta(extra={"check": check})]


class Victim(TypedDict):
    """The arguments of a fault that acts on one process."""

    victim: Name
