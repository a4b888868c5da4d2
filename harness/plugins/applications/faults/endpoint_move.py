"""A failover behind a single endpoint, as in ElastiCache and MemoryDB.

These services fail over by changing a DNS record. New connections reach the new primary, but
nothing closes the open connections, so a client that does not reconnect on READONLY or MOVED stays
on a replica. With plain replication, other failovers reset the connections to the old primary,
which hides that bug.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from harness.db import Database
from harness.environments.protocol import CanMoveEndpoint, Environment
from harness.nemesis.availability import Requirement, environment_can, min_nodes
from harness.nemesis.definition import Definition, Injection, Parameter
from harness.nemesis.protocol import Arguments, Effect, NoPrimary, Skipped
from harness.nemesis.role import NEW_PRIMARY, PromoteReplica
from harness.nemesis.system import System
from harness.plugins.applications.faults.requirement import (
    APPLICATIONS,
    EXAMPLE_OPTIONS,
    is_only_listed,
)
from harness.plugins.applications.proxy.endpoint_kind import has_endpoint
from harness.redis.faults.admin_commands import ServerFailover
from harness.wording.sentences import FaultSentence


def _failover(target: Database, *, planned: bool = True) -> Definition:
    """Return the fault that performs the failover itself."""
    return ServerFailover() if planned and not target.features.hands_over else PromoteReplica()


def _check_has_endpoint(target: Database, env: Environment) -> str | None:
    # `harness list` creates clusters with several shards, but a user can choose one shard.
    if has_endpoint(target) or (is_only_listed(env) and not target.features.sentinels):
        return None
    return (
        f"target {target.name} has no single endpoint, because its clients discover the primaries; "
        "use the failover fault, or a target with one shard and no Sentinels"
    )


class EndpointMove(Definition):
    """Fail over and move the endpoint (REDIS_URL), but leave open connections on the old primary.

    The old primary becomes a replica, as in ElastiCache and MemoryDB. Healing does not close the
    connections either.
    """

    name = "endpoint-move"
    traits = replace(PromoteReplica.traits, in_all=False, needs_primary=True)
    tags = frozenset({"hands-over", "reconnects-at-once"})
    requires = (
        environment_can(CanMoveEndpoint, "give applications an endpoint"),
        Requirement("one shard without Sentinels", _check_has_endpoint),
        min_nodes(2),
        Requirement(
            "a planned failover", lambda target, env: _failover(target).available(target, env)
        ),
        APPLICATIONS,
    )
    example_options = EXAMPLE_OPTIONS
    parameters = {
        "to": NEW_PRIMARY,
        "planned": Parameter(
            bool,
            "false promotes the replica as `failover` does, which can lose writes (default: true)",
            optional=True,
        ),
    }
    records = ("old", "new")
    measures = ("new", "stale_bytes")
    effective_if = "the endpoint moved to a new primary"

    def destroys_data(self, arguments: Arguments) -> str | None:
        """A failover still needs consent unless the replicas have the data."""
        return None

    @classmethod
    def describe(cls, did: Mapping[str, Any]) -> FaultSentence:
        if did["new"] is None:
            return FaultSentence("no node was promoted")
        return FaultSentence(
            f"the endpoint moved to {did['new']}", f"while open connections stayed on {did['old']}"
        )

    async def inject(
        self, system: System[CanMoveEndpoint, Database], arguments: Arguments
    ) -> Injection:
        env, target = system.env, system.target
        failover = _failover(target, planned=arguments.get("planned", True))
        if reason := failover.available(target, env):
            raise Skipped(reason)
        if not has_endpoint(target):
            raise Skipped("the cluster has more than one shard")
        old = _primary(target)
        if old is None:
            raise NoPrimary
        if old not in system.up:
            raise Skipped(f"the primary {old} is not running, so no connection can stay on it")
        # The endpoint is also moved by a poll, which may notice the failover first.
        async with env.keeping_connections():
            promotion = await failover.inject(system, {"to": arguments["to"]})
        new = primary if (primary := _primary(target)) != old else None
        if new is not None:
            # Enter the context again, because a poll that uses it too may have ended it.
            async with env.keeping_connections():
                await env.follow(new)
        sent_before = await _bytes_sent_to(old, system)

        async def heal() -> Effect:
            await promotion.heal()
            stale_bytes = await _bytes_sent_to(old, system) - sent_before
            return Effect(new is not None, {"new": new, "stale_bytes": stale_bytes})

        return Injection({**promotion.did, "old": old, "new": new}, heal)


def _primary(target: Database) -> str | None:
    return next(iter(target.topology().primaries), None)


async def _bytes_sent_to(node: str, system: System[CanMoveEndpoint, Database]) -> int:
    """Return the number of bytes that applications have sent to a node so far."""
    stats = await system.network.stats()
    return stats.get((system.env.client_hosts[0], node), {}).get("passed", 0)
