"""Decides whether a database should keep accepting writes for as long as a fault lasts.

Only the topology decides, and never a setting. Sentinels that may promote no replica should still
survive the loss of their primary, and that they do not is the finding. A single server should not.
The answer is no in case of doubt, because a longer fault would then blame the database for the
harness's timing.
"""

from collections.abc import Collection
from typing import Any

from harness.nemesis import grudges, victims, zones
from harness.nemesis.definition import declared_facts
from harness.nemesis.partition import planned_grudge
from harness.nemesis.protocol import Arguments, Fault, Skipped
from harness.nemesis.system import System
from harness.running.execution.failover_watch import Connectivity
from harness.topology import Shard, Topology


class Survival:
    """Assesses a single fault on a healthy database, before its processes have started.

    Args:
        confirming: The number of replicas for which the harness's own clients wait.
    """

    def __init__(self, system: System[Any, Any], confirming: int) -> None:
        self._system, self._confirming = system, confirming
        self._topology: Topology = system.target.topology().with_primary("")

    def failovers(self, fault: Fault, arguments: Arguments) -> int | None:
        """Return how many primaries must be replaced; None if the database need not survive."""
        state = self._state(fault, arguments)
        if state is None or not self._system.target.tolerates(set(state.out), set(state.blocked)):
            return None
        # The clients outside an isolated zone still reach every other node.
        clients = () if arguments.get("kind") == zones.ZONE else self._system.env.client_hosts
        if any(not set(link).isdisjoint(clients) for link in state.blocked):
            return None
        # The fault may take one node from a shard, and a write concern would wait for that node.
        is_needed = any(len(each.replicas) <= self._confirming for each in self._topology.shards)
        if self._confirming and is_needed:
            return None
        affected = [each for each in self._topology.shards if not self._keeps_primary(each, state)]
        return len(affected) if all(self._can_fail_over(each, state) for each in affected) else None

    def _state(self, fault: Fault, arguments: Arguments) -> Connectivity | None:
        """Return the stopped processes and the blocked links; None if they are not known."""
        system = self._system
        try:
            if "grudge" in arguments:
                # A cluster decides on its bus alone, so that shape counts as a full partition.
                kind = "primary" if arguments["kind"] == "bus" else arguments["kind"]
                planned = grudges.from_json(arguments["grudge"])
                grudge = planned_grudge(system, kind, planned, self._topology)
                return Connectivity(set(), grudges.blocked_links(grudge))
            if primary := zones.primary_role(arguments["victim"]):
                hosts = zones.hosts_in(zones.zone_of(self._process(primary), system), system)
                return Connectivity({each for host in hosts for each in system.on(host)}, set())
            victim = self._process(arguments["victim"])
            takes_host = declared_facts(fault).has("cuts-power", "stops-or-blocks")
            out = system.on(system.env.processes[victim]) if takes_host else [victim]
            return Connectivity(set(out), set())
        except Skipped, LookupError:  # a group of victims, or a user's fault with other arguments
            return None

    def _process(self, victim: str) -> str:
        if victim in self._system.env.processes or not victim.startswith(("primary", "replica")):
            return victims.resolve(victim, self._system)
        name = victims.shard_of(victim, self._system).name
        shard = next(each for each in self._topology.shards if each.name == name)
        assert shard.primary is not None
        is_replica = victim.startswith("replica") and shard.replicas
        return victims.choose(victim, shard.replicas) if is_replica else shard.primary

    def _keeps_primary(self, shard: Shard, state: Connectivity) -> bool:
        """Return whether the primary runs, and reaches a majority that nothing else disturbs."""
        assert shard.primary is not None
        monitors = self._monitors(shard) or shard.nodes
        reached = {each for each in monitors if not state.separates(shard.primary, each)}
        return 2 * len(reached) > len(monitors) and state.connects({shard.primary, *reached})

    def _can_fail_over(self, shard: Shard, state: Connectivity) -> bool:
        assert shard.primary is not None
        monitors = self._monitors(shard)
        return any(state.voters(shard.primary, replica, monitors) for replica in shard.replicas)

    def _monitors(self, shard: Shard) -> Collection[str]:
        """Return the processes that elect a new primary; none without automatic failover."""
        policy = self._system.target.failover_policy(shard)
        # In a cluster, the primaries vote, and the target knows them only once it has started.
        return () if policy is None else policy.monitors or self._topology.primaries


def only_disables(fault: Fault) -> bool:
    """Return whether a fault stops some processes or blocks links, until it is healed."""
    facts = declared_facts(fault)
    blocks = facts.has("lasting") and facts.has("network-partition", "paused", "stops-or-blocks")
    is_partial = not fault.traits.stops_everything and not facts.has("blocks-clients")
    return is_partial and (blocks or facts.has("down"))
