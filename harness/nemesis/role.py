"""Faults that change the role of a node, as an operator would.

A replica is usually up to date, so promoting it loses nothing. A replica that other faults have
partitioned from the primary is therefore preferred.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar

from harness.db import Database, Failover, TakesOver
from harness.environments.protocol import CanKill, CanPartition, CanPause, Environment
from harness.nemesis import grudges, victims
from harness.nemesis.availability import Requirement, min_nodes, target_has
from harness.nemesis.definition import Definition, Injection, Parameter
from harness.nemesis.protocol import Arguments, Effect, Layer, NoPrimary, Skipped, Traits
from harness.nemesis.system import System
from harness.points import sometimes
from harness.wording.sentences import FaultSentence, format_byte_size

NEW_PRIMARY = Parameter(victims.Name, "the replica to promote", victims.choose_replica_role)


def _check_controls_nodes(target: Database, env: Environment) -> str | None:
    if isinstance(env, CanKill | CanPause | CanPartition):
        return None
    return (
        f"the harness cannot promote replicas itself in the {env.name} environment; use the "
        "server-failover fault instead"
    )


class PromoteReplica(Definition):
    """Promote a replica as an operator would (REPLICAOF NO ONE, or MemoryDB's planned failover).

    Faults do not affect the operator's control path, and clients use the new primary at once. A
    replica that active faults separate from the primary is preferred. Nodes that can reach the new
    primary, including the old one, are made its replicas at once, the others on healing. With
    Sentinels, the fault sends SENTINEL FAILOVER, and they choose the replica.
    """

    name = "failover"
    traits = Traits(layer=Layer.ROLES, disturbs=frozenset({"roles"}), moves_primary=True)
    tags = frozenset({"hands-over", "reconnects-at-once"})
    requires: ClassVar[Sequence[Requirement]] = (
        Requirement("an environment that controls the nodes", _check_controls_nodes),
        target_has(Failover, "manual failover"),
        min_nodes(2),
    )
    parameters = {"to": NEW_PRIMARY}
    records = ("old", "new", "old_offset", "new_offset", "separated", "repointed", "asked_for")
    measures = ("new", "repointed")
    effective_if = "the replica became the primary"
    by_hand = (
        "Send the database's command for a manual failover, over a connection that no fault "
        "affects."
    )

    def destroys_data(self, arguments: Arguments) -> str | None:
        """A failover still needs consent unless the replicas have the data."""
        return None

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        if did.get("new") is None:
            return FaultSentence("no node was promoted")
        detail = ""
        if did.get("old_offset") is not None and did.get("new_offset") is not None:
            behind = did["old_offset"] - did["new_offset"]
            detail = (
                f"{format_byte_size(behind)} behind the old primary"
                if behind > 0
                else "fully caught up"
            )
        elif did.get("separated"):
            detail = f"while partitioned from {did.get('old') or 'the primary'}"
        return FaultSentence(f"{did['new']} was promoted", detail)

    async def inject(
        self, system: System[Environment, Failover], arguments: Arguments
    ) -> Injection:
        target = system.target
        named = target.topology().of_node(arguments["to"])
        shard = named or victims.shard_of(arguments["to"], system)
        if shard.primary is None and not target.features.hands_over:
            raise NoPrimary
        if isinstance(target, TakesOver) and not shard.slots:
            raise Skipped(
                "the shard owns no slots, so the cluster would not accept a new primary for it"
            )
        blocked = grudges.blocked_links(system.grudge())
        running_replicas = [n for n in shard.replicas if n in system.up]
        separated = [n for n in running_replicas if (shard.primary, n) in blocked]
        candidates = separated or running_replicas
        # a planned failover by the target itself needs no running replica
        if not candidates and target.features.hands_over:
            candidates = shard.replicas
        if not candidates:
            raise Skipped("no replica is available for promotion")
        new = victims.choose(arguments["to"], candidates)
        if new in separated:
            sometimes("a replica was promoted that faults separated from its primary")
        promotion = await self._promote(target, new)
        reachable = [
            n
            for n in shard.nodes
            if n in system.up and n != new and not {(new, n), (n, new)} & blocked
        ]
        repointed = await target.repoint(reachable)

        async def heal() -> Effect:
            running = [n for n in system.env.nodes if n not in system.down]
            return Effect(
                True, {"new": promotion["new"], "repointed": await target.repoint(running)}
            )

        did = {**promotion, "separated": new in separated, "repointed": repointed}
        return Injection(did if did["new"] == new else {**did, "asked_for": new}, heal)

    async def _promote(self, target: Any, node: str) -> dict[str, Any]:
        promoted: dict[str, Any] = await target.promote(node)
        return promoted


class TakeOver(PromoteReplica):
    """Promote a cluster replica without an election (CLUSTER FAILOVER TAKEOVER). A replica that
    active faults separate from the primary is preferred."""

    name = "takeover"
    traits = replace(PromoteReplica.traits, in_all=False, administrative=True)
    tags = frozenset({"reconnects-at-once"})
    requires = (target_has(TakesOver, "CLUSTER FAILOVER TAKEOVER"), min_nodes(2))
    by_hand = "Send CLUSTER FAILOVER TAKEOVER to the replica."

    async def _promote(self, target: Any, node: str) -> dict[str, Any]:
        taken: dict[str, Any] = await target.take_over(node)
        return taken
