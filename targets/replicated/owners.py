"""Who owns the slots of a cluster, and is the primary of each shard, by what its nodes say."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from harness.topology import SLOTS, Topology
from targets.replicated.discovery import Member


def as_told(before: Topology, members: Mapping[str, Member]) -> Topology:
    """Return the topology after what nodes said last of themselves, by node. A replica is in the
    shard of the primary that it follows: Redis moves replicas to primaries that have none. Of those
    that claim to be the primary of a shard it is the one of the newest epoch, with or without
    slots; the newest claim to a slot holds, too. A slot that nobody claims stays with its last
    owner, while that has nodes."""
    before = _followed(before, members)
    owners: list[str | None] = [None] * SLOTS
    for shard in before.shards:
        for first, last in shard.slots:
            owners[first : last + 1] = [shard.name] * (last + 1 - first)
    claims = [
        (member.epoch, node) for node, member in members.items() if member.id == member.primary
    ]
    primaries: dict[str, str | None] = {s.name: s.primary for s in before.shards}
    for _, node in sorted(claims):
        its = before.of_node(node)
        if its is None:
            continue
        primaries[its.name] = node
        for first, last in members[node].slots:
            owners[first : last + 1] = [its.name] * (last + 1 - first)
    ranges = _ranges(owners)
    now = tuple(
        replace(s, primary=primaries[s.name], slots=ranges.get(s.name, ())) for s in before.shards
    )
    return before if now == before.shards else Topology(now)


def _followed(before: Topology, members: Mapping[str, Member]) -> Topology:
    """Return the topology with each replica in the shard of its primary."""
    by_id = {member.id: node for node, member in members.items()}
    homes = {node: shard.name for shard in before.shards for node in shard.nodes}
    moved: dict[str, str] = {}  # where to, by node
    for node, home in homes.items():
        follows = by_id.get(members[node].primary) if node in members else None
        if follows is not None and homes.get(follows, home) != home:
            moved[node] = homes[follows]
    return with_moved(before, moved) if moved else before


def with_moved(before: Topology, moved: Mapping[str, str]) -> Topology:
    """Return the topology with some nodes in other shards. `moved`: the shard, by node."""
    shards = []
    for shard in before.shards:
        stay = [node for node in shard.nodes if node not in moved]
        nodes = (*stay, *(node for node, home in moved.items() if home == shard.name))
        primary = shard.primary if shard.primary in nodes else None
        if nodes:
            shards.append(replace(shard, nodes=nodes, primary=primary))
    return Topology(tuple(shards))


def _ranges(owners: Sequence[str | None]) -> dict[str, tuple[tuple[int, int], ...]]:
    """Return the ranges of slots of each owner."""
    ranges: dict[str, tuple[tuple[int, int], ...]] = {}
    first = 0
    for slot in range(1, len(owners) + 1):
        if slot == len(owners) or owners[slot] != owners[first]:
            name = owners[first]
            if name is not None:
                ranges[name] = (*ranges.get(name, ()), (first, slot - 1))
            first = slot
    return ranges
