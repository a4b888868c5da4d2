"""Faults that remove nodes from shards and add them to shards while clients use the database."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any

from harness.db import ChangesMembers, Database, MovesReplicas, Reconfigurable
from harness.environments.nodes import link_end_name
from harness.environments.protocol import CanKill, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import KILLS, STARTS, target_has, target_is
from harness.nemesis.definition import Definition, Injection, Parameter, fill_template
from harness.nemesis.grudges import blocked_links
from harness.nemesis.move_slots import POLL_S, MoveSlots, SlotMigration, resolve_migration
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Injected,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.reconfiguration import Reconfigure
from harness.nemesis.system import System
from harness.topology import SLOTS, Shard
from harness.wording.sentences import FaultSentence

NEW_SHARD_TIMEOUT_NS = 10**9  # how long to wait for the other shards to learn of a new shard
# how long to wait for all slots to leave a shard that is being removed
DRAIN_TIMEOUT_NS = 20 * 10**9


def _has_replica(target: Database) -> bool:
    return any(len(shard.nodes) > 1 for shard in target.topology().shards)


class MoveReplica(Definition):
    """Move a replica to another shard with CLUSTER REPLICATE. The replica holds its old shard's
    data until it has synchronized. Healing moves it back, unless it has become the primary."""

    name = "move-replica"
    traits = Traits(
        layer=Layer.LINKS, disturbs=frozenset({"roles"}), in_all=False, needs_replica=True
    )
    tags = frozenset({"lasting", "reshards"})
    requires = (
        STARTS,
        target_has(MovesReplicas, "moving a replica to another shard"),
        target_is(
            "at least 2 shards and a replica",
            lambda target: len(target.topology().shards) > 1 and _has_replica(target),
            "it needs two shards and at least one replica; increase --nodes",
        ),
    )
    parameters = {
        "replica": Parameter(victims.Name, "the replica to move"),
        "to": Parameter(victims.Name, "a node of the destination shard"),
    }
    records = ("node", "left", "for")
    measures = ("node", "joined")
    effective_if = "the replica began to replicate from the destination shard's primary"
    sentence = "replica {node} moved from {left} to {for}"

    def destroys_data(self, arguments: Arguments) -> str | None:
        return "makes a replica discard its data"

    def draw(self, chance: DrawContext, system: System[Environment, MovesReplicas]) -> Arguments:
        """Choose a random shard's first replica, and the primary of another shard to move it to."""
        shards = system.target.topology().shards
        source_shard = chance.rng.choice([each for each in shards if each.nodes[1:]])
        destination_shard = chance.rng.choice([each for each in shards if each is not source_shard])
        return {
            "replica": f"replica 1 of {source_shard.name}",
            "to": f"primary of {destination_shard.name}",
        }

    async def inject(
        self, system: System[Environment, MovesReplicas], arguments: Arguments
    ) -> Injection:
        topology, to = system.target.topology(), arguments["to"]
        node = victims.resolve(arguments["replica"], system)
        source_shard, destination_shard = (
            topology.of_node(node),
            topology.of_node(to) or victims.shard_of(to, system),
        )
        if (
            source_shard is None
            or source_shard.primary == node
            or source_shard.name == destination_shard.name
        ):
            raise Skipped(
                f"{node} is not a replica, or already belongs to shard {destination_shard.name}"
            )

        async def heal() -> Effect:
            shard = system.target.topology().of_node(node)
            if shard is None or shard.name == source_shard.name:
                return Effect(False, {"node": node})
            if shard.primary == node or node not in system.up:
                return Effect(True, {"node": node})
            await system.target.move_replica(node, source_shard.name)
            return Effect(True, {"node": node, "joined": source_shard.name})

        moved = Injection(
            {"node": node, "left": source_shard.name, "for": destination_shard.name}, heal
        )
        async with rolled_back_on_failure(moved):
            await system.target.move_replica(node, destination_shard.name)
        return moved


class Membership(Definition):
    """Remove a node from the cluster, and add it back when the fault is healed. A consensus group
    removes a live member, which may be the leader, and takes only the parameter `victim`. Other
    targets remove a replica. If there are several shards, that node may meanwhile become the
    primary of a new shard and receive slots, which healing migrates to another shard."""

    name = "membership"
    tags = frozenset({"reconfigures", "reshards"})
    traits = Traits(
        layer=Layer.ROLES,
        disturbs=frozenset({"processes", "roles"}),
        needs_replica=True,
        ends_processes=True,
        moves_slots=True,
    )
    requires = (
        STARTS,
        KILLS,
        target_has(ChangesMembers, "adding or removing nodes while it runs"),
        target_is("at least one replica", _has_replica, "no shard has a replica; increase --nodes"),
    )
    parameters = {
        "victim": Parameter(victims.Name, "the node to remove; overrides `replica`", optional=True),
        **MoveSlots.parameters,
        "replica": Parameter(victims.Name, "the replica to remove"),
        "founds": Parameter(
            bool, "whether the removed node becomes the primary of a new shard and receives slots"
        ),
    }
    records = ("node", "was_primary", "removed", "left", "founded", *MoveSlots.records)
    measures = ("node", "joined")
    effective_if = "the node rejoined its shard"
    sentence, detail = "{node} left {left}", "and formed the new shard {founded}"

    def variant(self, target: Database) -> Definition:
        if not isinstance(target, Reconfigurable):
            return self
        variant = Reconfigure()
        variant.name = self.name
        return variant

    def available(self, target: Database, env: Environment) -> str | None:
        return Definition.available(self.variant(target), target, env)

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        if "removed" not in did:
            return super().describe(did)
        if did["removed"]:
            return FaultSentence(fill_template("{victim} was removed from the cluster", did))
        return FaultSentence(fill_template("the removal of {victim} was requested", did))

    def draw(self, chance: DrawContext, system: System[CanKill, ChangesMembers]) -> Arguments:
        """Choose a random replica, and whether it forms a new shard while it is away."""
        if (variant := self.variant(system.target)) is not self:
            return variant.draw(chance, system)
        topology = system.target.topology()
        shard, suffix = victims.choose_shard(chance.rng, topology)
        return {
            **super().draw(chance, system),
            "replica": f"replica {chance.rng.randint(1, max(1, len(shard.nodes) - 1))}{suffix}",
            "founds": len(topology.shards) > 1 and chance.rng.random() < 0.5,
        }

    async def inject(
        self, system: System[CanKill, ChangesMembers], arguments: Arguments
    ) -> Injected:
        if (variant := self.variant(system.target)) is not self:
            return await variant.inject(system, arguments)
        node, home = _removable_replica(system, arguments.get("victim") or arguments["replica"])
        departed = DepartedNode(system, node, home.name, arguments)
        async with rolled_back_on_failure(departed):
            await departed.leave()
            if arguments["founds"] and _can_form_shard(system, node):
                await departed.create_shard()
        return departed


def _removable_replica(system: System[Any, Any], role: str) -> tuple[str, Shard]:
    """Return the replica that a role such as `replica 2` names, and its shard.

    The replica and its primary must both be up; otherwise another replica is chosen. Raises
    `Skipped` if none can be removed.
    """
    shards = system.target.topology().shards
    candidates = {
        node: shard
        for shard in shards
        for node in shard.replicas
        if shard.primary in system.up and node in system.up and node != shard.rival
    }
    if not candidates:
        raise Skipped("no shard has a replica to remove")
    with contextlib.suppress(Skipped):
        node = victims.resolve(role, system)
        if node in candidates:
            return node, candidates[node]
    return next(iter(candidates.items()))


def _can_form_shard(system: System[Any, Any], node: str) -> bool:
    """Return whether a node can become the primary of a new shard now.

    It must reach a majority of the log replicas, and the snapshot store must be up. Without a log,
    it must reach all other nodes.
    """
    if system.target.features.store in system.down:
        return False
    blocked = blocked_links(system.grudge())
    if not system.azs:
        return not any(node in link or link_end_name(node, "bus") in link for link in blocked)
    reached = [az for az in system.azs if not {(node, az), (az, node)} & blocked]
    return 2 * len(reached) > len(system.azs)


class DepartedNode:
    """An active `membership` fault: a node that has left its original shard, `home`."""

    def __init__(
        self, system: System[CanKill, ChangesMembers], node: str, home: str, arguments: Arguments
    ) -> None:
        self.did: dict[str, Any] = {"node": node, "left": home}
        self._system = system
        self._node = node
        self._home = home
        self._arguments = arguments

    async def leave(self) -> None:
        """Kill the node, and remove it from its shard."""
        self._system.down.add(self._node)
        await self._system.env.kill(self._node)
        await self._system.target.leave(self._node)

    async def create_shard(self) -> None:
        """Make the node the primary of a new shard, and try briefly to migrate slots to it."""
        system = self._system
        self.did["founded"] = name = await system.target.join(self._node, None)
        system.borrowed.add(name)
        system.down.discard(self._node)
        deadline = system.env.now() + NEW_SHARD_TIMEOUT_NS
        while system.env.now() < deadline:
            try:
                move = resolve_migration(system, self._arguments, to=name)
                await move.begin(system)
                self.did |= move._asdict()
                return
            except Skipped:
                await asyncio.sleep(POLL_S)

    async def heal(self) -> Effect:
        system, node = self._system, self._node
        shard = system.target.topology().of_node(node)
        if shard is not None and shard.name != self._home:
            await self._drain_slots(shard)
            await self.leave()
            system.borrowed.discard(shard.name)
            shard = None
        if shard is None:
            await system.target.join(node, self._home)
        # the node was killed, but not removed from its shard
        elif await system.env.state(node) == "dead":
            await system.target.restart(node)
        system.down.discard(node)
        return Effect(True, {"node": node, "joined": self._home})

    async def _drain_slots(self, founded: Shard) -> None:
        """Move all slots away from a shard. Raises `EnvironmentFailed` if that takes too long."""
        system, shard = self._system, founded.name
        deadline = system.env.now() + DRAIN_TIMEOUT_NS
        empty_polls = 0  # consecutive polls that found the shard empty
        while empty_polls < 2:
            if system.env.now() > deadline:
                raise EnvironmentFailed(f"timed out migrating all slots away from shard {shard}")
            await asyncio.sleep(POLL_S)
            if await system.target.moves_under_way():
                empty_polls = 0
                continue
            topology = system.target.topology()
            current = topology.shard_named(shard)
            others = [s.primary for s in topology.shards if s.name != shard and s.primary]
            if current is not None and current.slots:
                empty_polls = 0
                to = [s.name for s in topology.shards if s.name not in system.borrowed]
                for first, last in current.slots:
                    target = to[self._arguments["to"] % len(to)]
                    with contextlib.suppress(Skipped):  # retried in the next round
                        await SlotMigration(first, last, shard, target).begin(system)
            elif others and await self._all_slots_owned_elsewhere(others[0], shard):
                empty_polls += 1

    async def _all_slots_owned_elsewhere(self, node: str, excluded: str) -> bool:
        """Return whether, according to `node`, every slot is owned by a shard other than
        `excluded`.
        """
        try:
            owned = await self._system.target.owners(node)
        except EnvironmentFailed:
            return False
        return sum(b - a + 1 for a, b, shard in owned if shard != excluded) == SLOTS
