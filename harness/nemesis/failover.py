"""Failover to a replica by an operator.

Mostly a replica lacks nothing, and its promotion loses nothing. So one that other faults separate
from the primary is preferred: it is promoted without what it did not receive.
"""

from __future__ import annotations

from typing import Any, TypedDict

from harness.db import Failover, TakesOver, Target
from harness.environments.protocol import CanKill, CanPartition, CanPause, Environment
from harness.nemesis import grudges, victims
from harness.nemesis.availability import lacking
from harness.nemesis.protocol import (
    Arguments,
    DrawContext,
    Effect,
    Layer,
    NoPrimary,
    Skipped,
    Traits,
)
from harness.nemesis.system import System
from harness.points import sometimes


class FailoverArguments(TypedDict):
    """Arguments of `failover`. `to`: the replica to promote, as a role or by name."""

    to: victims.Name


class PromoteReplica:
    """Promote a replica as an operator would (REPLICAOF NO ONE, or MemoryDB's planned failover).

    Faults do not affect the operator's control path, and clients use the new primary at once. A
    replica that active faults separate from the primary is preferred. Nodes that can reach the new
    primary, including the old one, are made its replicas at once, the others on healing.
    """

    name = "failover"
    traits = Traits(layer=Layer.ROLES, disturbs=frozenset({"roles"}), moves_primary=True)
    takes = FailoverArguments

    def available(self, target: Target, env: Environment) -> str | None:
        if not isinstance(env, CanKill | CanPause | CanPartition):
            return (
                f"the harness cannot promote replicas itself in the {env.name} environment; use "
                "the server-failover fault instead"
            )
        knows = Failover, "does not support manual failover"
        return lacking(target, env, capability=knows, nodes=2)

    def draw(self, chance: DrawContext, system: System[Environment, Failover]) -> Arguments:
        shard, suffix = victims.draw_shard(chance.rng, system.target.topology())
        return {"to": f"replica {chance.rng.randint(1, max(1, len(shard.nodes) - 1))}{suffix}"}

    async def inject(self, system: System[Environment, Failover], arguments: Arguments) -> Promoted:
        target = system.target
        named = target.topology().of_node(arguments["to"])
        shard = named or victims.shard_of(arguments["to"], system)
        if shard.primary is None and not target.features.hands_over:
            raise NoPrimary
        if isinstance(target, TakesOver) and not shard.slots:
            raise Skipped(
                "the shard owns no slots, so the cluster would not accept a new primary for it"
            )
        cut = grudges.flows(system.grudge())
        able = [n for n in shard.replicas if n in system.up]
        separated = [n for n in able if (shard.primary, n) in cut]
        candidates = separated or able
        if not candidates and target.features.hands_over:  # it does not need a replica that is up
            candidates = shard.replicas
        if not candidates:
            raise Skipped("no replica is available for promotion")
        new = victims.choose(arguments["to"], candidates)
        if new in separated:
            sometimes("a replica was promoted that faults separated from its primary")
        done = await self._promote(target, new)
        near = [n for n in shard.nodes
                if n in system.up and n != new and not {(new, n), (n, new)} & cut]  # fmt: skip
        repointed = await target.repoint(near)
        did = {**done, "separated": new in separated, "repointed": repointed}
        return Promoted(system, did)

    async def _promote(self, target: Any, node: str) -> dict[str, Any]:
        promoted: dict[str, Any] = await target.promote(node)
        return promoted


class TakeOver(PromoteReplica):
    """Promote a cluster replica without an election (CLUSTER FAILOVER TAKEOVER). A replica that
    active faults separate from the primary is preferred."""

    name = "takeover"
    traits = Traits(
        layer=Layer.ROLES, disturbs=frozenset({"roles"}), in_all=False, moves_primary=True
    )

    def available(self, target: Target, env: Environment) -> str | None:
        knows = TakesOver, "does not support CLUSTER FAILOVER TAKEOVER"
        return lacking(target, env, capability=knows, nodes=2)

    async def _promote(self, target: Any, node: str) -> dict[str, Any]:
        taken: dict[str, Any] = await target.take_over(node)
        return taken


class Promoted:
    def __init__(self, system: System[Environment, Failover], did: dict[str, Any]) -> None:
        self.did = did
        self._system = system

    async def heal(self) -> Effect:
        system = self._system
        repointed = await system.target.repoint(
            [n for n in system.env.nodes if n not in system.down]
        )
        return Effect(True, {"new": self.did["new"], "repointed": repointed})
