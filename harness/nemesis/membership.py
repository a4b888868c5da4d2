"""Nodes and shards that leave and join while clients use the database."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from harness.db import ChangesMembers, Target
from harness.environments.nodes import BUS
from harness.environments.protocol import CanKill, Environment
from harness.errors import EnvironmentFailed
from harness.nemesis import victims
from harness.nemesis.availability import lacking
from harness.nemesis.grudges import flows
from harness.nemesis.kill import KILLS
from harness.nemesis.move_slots import Move, SlotsArguments, chosen, drawn_move
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    Skipped,
    Traits,
    rolled_back_on_failure,
)
from harness.nemesis.system import System
from harness.nemesis.upgrade import STARTS
from harness.topology import SLOTS, Shard

KNOWN_NS = 10**9  # within which the shards know of a new one
EMPTY_NS = 20 * 10**9
LOOK_S = 0.05


class MembershipArguments(SlotsArguments):
    """Arguments of `membership`, beside those of a move. `replica`: the one that leaves, as a
    role or by name. `founds`: whether it becomes the primary of a new shard, to which the slots
    move."""

    replica: victims.Name
    founds: bool


class Membership:
    """Remove a replica from its shard, and add it back when the fault is healed. If there are
    several shards, the node may meanwhile become the primary of a new shard and receive slots.
    Healing then migrates those slots to another shard and removes the new shard."""

    name = "membership"
    traits = Traits(
        layer=Layer.ROLES,
        disturbs=frozenset({"processes", "roles"}),
        ends_processes=True,
        moves_slots=True,
    )
    takes = MembershipArguments

    def available(self, target: Target, env: Environment) -> str | None:
        has = ChangesMembers, "does not support adding or removing nodes while it runs"
        reason = lacking(target, env, environment=STARTS)
        reason = reason or lacking(target, env, environment=KILLS, capability=has)
        if reason is None and all(len(shard.nodes) < 2 for shard in target.topology().shards):
            return "no shard has a replica; increase --nodes"
        return reason

    def draw(self, chance: DrawContext, system: System[CanKill, ChangesMembers]) -> Arguments:
        topology = system.target.topology()
        shard, suffix = victims.draw_shard(chance.rng, topology)
        return {
            **drawn_move(chance, system),
            "replica": f"replica {chance.rng.randint(1, max(1, len(shard.nodes) - 1))}{suffix}",
            "founds": len(topology.shards) > 1 and chance.rng.random() < 0.5,
        }

    async def inject(
        self, system: System[CanKill, ChangesMembers], arguments: Arguments
    ) -> DepartedNode:
        node, home = _replica(system, arguments["replica"])
        left = DepartedNode(system, node, home.name, arguments)
        async with rolled_back_on_failure(left):
            await left.leave()
            if arguments["founds"] and _can_found(system, node):
                await left.found()
        return left


def _replica(system: System[Any, Any], role: str) -> tuple[str, Shard]:
    """Return the replica of a role, with its shard, or else another one that is up while its
    primary is. Raises `Skipped` if there is none."""
    shards = system.target.topology().shards
    able = {
        node: shard
        for shard in shards
        for node in shard.replicas
        if shard.primary in system.up and node in system.up and node != shard.rival
    }
    if not able:
        raise Skipped("no shard has a replica to remove")
    with contextlib.suppress(Skipped):
        node = victims.resolve(role, system)
        if node in able:
            return node, able[node]
    return next(iter(able.items()))


def _can_found(system: System[Any, Any], node: str) -> bool:
    """Return whether a node can become the primary of a new shard now: it must reach most processes
    of the log, and the store of snapshots; without a log, all other nodes."""
    if system.target.features.store in system.down:
        return False
    cut = flows(system.grudge())
    if not system.azs:
        return not any(node in (a.removesuffix(BUS), b.removesuffix(BUS)) for a, b in cut)
    reached = [az for az in system.azs if not {(node, az), (az, node)} & cut]
    return 2 * len(reached) > len(system.azs)


class DepartedNode:
    """A node that has left its shard, `home`."""

    def __init__(
        self, system: System[CanKill, ChangesMembers], node: str, home: str, arguments: Arguments
    ) -> None:
        self.did: dict[str, Any] = {"node": node, "left": home}
        self._system = system
        self._node = node
        self._home = home
        self._arguments = arguments

    async def leave(self) -> None:
        """Stop the node, and take it out of its shard."""
        self._system.down.add(self._node)
        await self._system.env.kill(self._node)
        await self._system.target.leave(self._node)

    async def found(self) -> None:
        """Make a new shard of the node, and begin to move slots to it, if that is possible soon."""
        system = self._system
        self.did["founded"] = name = await system.target.join(self._node, None)
        system.borrowed.add(name)
        system.down.discard(self._node)
        deadline = system.env.now() + KNOWN_NS
        while system.env.now() < deadline:
            try:
                move = chosen(system, self._arguments, to=name)
                await move.begin(system)
                self.did |= move._asdict()
                return
            except Skipped:
                await asyncio.sleep(LOOK_S)

    async def heal(self) -> Effect:
        system, node = self._system, self._node
        shard = system.target.topology().of_node(node)
        if shard is not None and shard.name != self._home:
            await self._empty(shard)
            await self.leave()
            system.borrowed.discard(shard.name)
            shard = None
        if shard is None:
            await system.target.join(node, self._home)
        elif await system.env.state(node) == "dead":  # it could not leave
            await system.target.restart(node)
        system.down.discard(node)
        return Effect(True, {"node": node, "joined": self._home})

    async def _empty(self, founded: Shard) -> None:
        """Move all slots away from a shard. Raises `EnvironmentFailed` if that takes too long."""
        system, shard = self._system, founded.name
        deadline = system.env.now() + EMPTY_NS
        empty = 0  # how often it was found so
        while empty < 2:
            if system.env.now() > deadline:
                raise EnvironmentFailed(f"timed out migrating all slots away from shard {shard}")
            await asyncio.sleep(LOOK_S)
            if await system.target.moves_under_way():
                empty = 0
                continue
            topology = system.target.topology()
            its = topology.shard_named(shard)
            others = [s.primary for s in topology.shards if s.name != shard and s.primary]
            if its is not None and its.slots:
                empty = 0
                to = [s.name for s in topology.shards if s.name not in system.borrowed]
                for first, last in its.slots:
                    target = to[self._arguments["to"] % len(to)]
                    with contextlib.suppress(Skipped):  # it is tried again
                        await Move(first, last, shard, target).begin(system)
            elif others and await self._all_owned(others[0], shard):
                empty += 1

    async def _all_owned(self, node: str, but_by: str) -> bool:
        """Return whether a node says that every slot has an owner, and none is a certain shard."""
        try:
            owned = await self._system.target.owners(node)
        except EnvironmentFailed:
            return False
        return sum(b - a + 1 for a, b, shard in owned if shard != but_by) == SLOTS
