"""A replica moves to another shard, and back."""

from __future__ import annotations

from typing import TypedDict

from harness.db import MovesReplicas, Target
from harness.environments.protocol import Environment
from harness.nemesis import victims
from harness.nemesis.availability import lacking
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

MOVES = (MovesReplicas, "does not support moving a replica to another shard")


class Moving(TypedDict):
    """`replica`: which one moves. `to`: a node of the shard to which it does."""

    replica: victims.Name
    to: victims.Name


class MoveReplica:
    """Move a replica to another shard with CLUSTER REPLICATE. The replica holds its old shard's
    data until it has synchronized. Healing moves it back, unless it has become the primary."""

    name = "move-replica"
    traits = Traits(layer=Layer.LINKS, disturbs=frozenset({"roles"}), in_all=False)
    takes = Moving

    def available(self, target: Target, env: Environment) -> str | None:
        reason = lacking(target, env, environment=STARTS, capability=MOVES)
        shards = target.topology().shards
        if reason is None and (len(shards) < 2 or all(len(each.nodes) < 2 for each in shards)):
            return "it needs two shards and at least one replica; increase --nodes"
        return reason

    def draw(self, chance: DrawContext, system: System[Environment, MovesReplicas]) -> Arguments:
        shards = system.target.topology().shards
        home = chance.rng.choice([each for each in shards if each.nodes[1:]])
        other = chance.rng.choice([each for each in shards if each is not home])
        return {"replica": f"replica 1 of {home.name}", "to": f"primary of {other.name}"}

    async def inject(
        self, system: System[Environment, MovesReplicas], arguments: Arguments
    ) -> Moved:
        topology, to = system.target.topology(), arguments["to"]
        node = victims.resolve(arguments["replica"], system)
        home, other = topology.of_node(node), topology.of_node(to) or victims.shard_of(to, system)
        if home is None or home.primary == node or home.name == other.name:
            raise Skipped(f"{node} is not a replica, or already belongs to shard {other.name}")
        moved = Moved(system, node, home.name, other.name)
        async with rolled_back_on_failure(moved):
            await system.target.move_replica(node, other.name)
        return moved


class Moved:
    def __init__(
        self, system: System[Environment, MovesReplicas], node: str, home: str, other: str
    ) -> None:
        self.did = {"node": node, "left": home, "for": other}
        self._system = system
        self._node = node
        self._home = home

    async def heal(self) -> Effect:
        system, node = self._system, self._node
        shard = system.target.topology().of_node(node)
        is_away = shard is not None and shard.name != self._home
        measured = {"node": node}
        if shard is not None and is_away and shard.primary != node and node in system.up:
            await system.target.move_replica(node, self._home)
            measured["joined"] = self._home
        return Effect(is_away, measured)
