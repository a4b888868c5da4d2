"""The topology of a cluster, derived from the nodes' replies to CLUSTER NODES.

Each node's reply is trusted only for its own entry, because a partitioned node has stale
information about the others. If several nodes claim a slot, the node with the newest epoch wins.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from harness.environments.protocol import CanRevive, CanStart, Environment
from harness.errors import EnvironmentFailed
from harness.history.event_types.observations import (
    ACCESS,
    REPLICAS,
    UNREACHABLE_REPLICAS,
    BlindSpot,
)
from harness.inputs.addresses import format_server_address
from harness.inputs.credentials import Credentials
from harness.redis.cluster_nodes import ClusterMember, parse_cluster_nodes
from harness.topology import SLOTS, Shard, Topology
from targets.control import ControlPath, PolledValue
from targets.replicated.discovery import UNREACHABLE_FLAGS
from targets.replicated.observer import ReplicationObserver
from targets.replicated.replication_state import KnownTopology

POLL_INTERVAL_NS = 200_000_000
RECONNECT_NS = 2 * 10**9  # an open connection would not follow a name to another server


class ClusterView:
    """Polls the nodes of a cluster, and keeps the known topology up to date.

    Attributes:
        ids: The name of each node, by its cluster id.
        reports: What each node last reported about itself, in the order of their role changes.
        polling: Refreshes `reports` and the topology.
    """

    def __init__(
        self,
        env: Environment,
        credentials: Credentials,
        known: KnownTopology,
        tls_timeout_s: float = 0,
        observer: ReplicationObserver | None = None,
    ) -> None:
        self._observer = observer
        self.ids: dict[str, str] = {}
        self.reports: dict[str, ClusterMember] = {}
        self.polling = PolledValue(env, self._query_reports, POLL_INTERVAL_NS)
        self._env = env
        self._is_attached = not isinstance(env, CanStart)
        self._known = known
        self._control = ControlPath(env, credentials, keep=True, tls_timeout_s=tls_timeout_s)
        self._has_moving_names = not isinstance(env, CanStart | CanRevive)
        self._reconnect_at = 0
        self._last_listed: dict[str, list[ClusterMember]] = {}  # by the node that listed them
        self._slots_changed_at = 0

    def topology(self) -> Topology:
        """Return the known topology, and start a refresh if it is old."""
        self.polling.refresh()
        return self._known.current

    def primary_of_shard(self, shard: str) -> str:
        """Return a shard's primary. Raises `EnvironmentFailed` if the primary is unknown."""
        found = self.topology().shard_named(shard)
        if found is None or found.primary is None:
            raise EnvironmentFailed(f"the primary of shard {shard} is unknown")
        return found.primary

    def invalidate(self, node: str) -> None:
        """Discard a node's cached CLUSTER NODES line after a change of its shard.

        The queries in flight are discarded too.
        """
        self.reports.pop(node, None)
        self.polling.invalidate()

    async def members_seen_by(self, node: str) -> list[ClusterMember]:
        """Return a node's parsed CLUSTER NODES, or an empty list if it does not reply."""
        asked_at = self._env.now()
        try:
            reply = await self._control.ask(node, "CLUSTER", "NODES", timeout_s=0.5)
        except EnvironmentFailed:
            return []
        members = list(parse_cluster_nodes(str(reply)))
        if self._slot_owners(members) != self._slot_owners(self._last_listed.get(node, ())):
            self._slots_changed_at = self._env.now()
        self._last_listed[node] = members
        for member in self._last_listed[node]:
            if self._observer is not None and member.slots:
                subject, owner = f"slot {member.slots[0][0]}", self.ids.get(member.id, member.id)
                self._observer.saw_configuration(node, subject, owner, member.epoch, asked_at)
        return self._last_listed[node]

    def slots_unchanged_ms(self) -> int:
        """Return the time since a node last reported another shard for any slot than before."""
        return (self._env.now() - self._slots_changed_at) // 1_000_000

    def _slot_owners(self, members: Sequence[ClusterMember]) -> dict[tuple[int, int], str | None]:
        """Return the shard of each range of slots."""
        shards = {node: each.name for each in self._known.current.shards for node in each.nodes}
        return {each: shards.get(self.ids.get(m.id, "")) for m in members for each in m.slots}

    async def blind_spots(self) -> list[BlindSpot]:
        """Report the members that are not nodes of the run, and the outages they may explain."""
        await self.polling.now()
        spots = []
        for node, current in (await self.members_by_node()).items():
            is_silent_primary = not current and self._known.current.is_primary(node)
            for member in self._last_listed.get(node, ()) if is_silent_primary else current:
                if member.id in self.ids or UNREACHABLE_FLAGS & set(member.flags):
                    continue
                at, kinds = format_server_address(member.address), [REPLICAS]
                why = "was unreachable" if self._has_moving_names else "was not selected"
                what = f"node {at} {why} or joined the cluster after the run started"
                if member.slots or (is_silent_primary and self.ids.get(member.primary) == node):
                    kinds.append(ACCESS)
                    what += ", so clients could not use it as a primary"
                else:
                    kinds = [UNREACHABLE_REPLICAS] if self._has_moving_names else kinds
                    what += ", and was not checked"
                spots += [BlindSpot(observation=kind, what=what, where=at) for kind in kinds]
        return list(dict.fromkeys(spots))

    async def members_by_node(self) -> dict[str, list[ClusterMember]]:
        nodes = [node for shard in self._known.current.shards for node in shard.nodes]
        views = await asyncio.gather(*map(self.members_seen_by, nodes))
        return dict(zip(nodes, views, strict=True))

    async def query_self_report(self, node: str) -> ClusterMember | None:
        """Return what a node reports about itself, or None if it does not reply."""
        return next((m for m in await self.members_seen_by(node) if "myself" in m.flags), None)

    async def _query_reports(self) -> Callable[[], None]:
        nodes = tuple(self._env.nodes)  # nodes may join or leave during the query
        if self._has_moving_names and self._env.now() > self._reconnect_at:
            self._reconnect_at = self._env.now() + RECONNECT_NS
            await self._control.close()
        replies = await asyncio.gather(*map(self.query_self_report, nodes))

        def store_reports() -> None:
            self.update({n: m for n, m in zip(nodes, replies, strict=True) if m is not None})

        return store_reports

    def update(self, reports: Mapping[str, ClusterMember]) -> None:
        """Apply the reports of the nodes that replied to a poll."""
        for node, report in reports.items():
            if node in self.reports and self.reports[node].is_primary != report.is_primary:
                del self.reports[node]
            self.reports[node] = report
        topology = topology_from_reports(self._known.current, self.reports)
        if self._is_attached:
            # A replacement has a new id. Of several names of one server, the primary's counts.
            for node in sorted(self.reports, key=topology.is_primary):
                self.ids[self.reports[node].id] = node
            topology = Topology(tuple(map(self._with_identity, topology.shards)))
        if topology != self._known.current:
            self._known.current = topology

    def _with_identity(self, shard: Shard) -> Shard:
        """Return a shard with the id of its primary, and the other names of that server."""
        own = self.reports.get(shard.primary or "")
        if own is None or not own.is_primary or (shard.slots and not own.slots):
            return replace(shard, aliases=())  # an empty replacement has not taken over
        names = (node for node, report in self.reports.items() if report.id == own.id)
        return replace(shard, server=own.id, aliases=tuple(n for n in names if n != shard.primary))

    async def close(self) -> None:
        await self.polling.close()
        await self._control.close()


def initial_topology(members: Mapping[str, ClusterMember]) -> Topology:
    """Group the nodes of one CLUSTER NODES reply into shards, numbered in the order of their slots.

    Shards without slots come last. Until gossip arrives, a new replica looks like a primary without
    slots, and its supposed shard would otherwise take the name s1 and then disappear.
    """

    def sort_key(node: str) -> tuple[bool, bool, Sequence[tuple[int, int]]]:
        member = members[node]
        return member.id != member.primary, not member.slots, member.slots

    # node names by the id of their primary; the primary comes first
    shards: dict[str, list[str]] = {}
    for node in sorted(members, key=sort_key):
        shards.setdefault(members[node].primary, []).append(node)
    return Topology(
        tuple(
            Shard(name=f"s{i}", slots=(), nodes=tuple(nodes), primary=nodes[0])
            for i, nodes in enumerate(shards.values(), 1)
        )
    )


def topology_from_reports(before: Topology, members: Mapping[str, ClusterMember]) -> Topology:
    """Return the topology according to each node's own line of CLUSTER NODES.

    A replica belongs to the shard of the primary that it follows, because Redis can migrate
    replicas. If several primaries report the same shard or slot, the newest epoch wins, and then
    the last of `members`: a service with its own elections need not use epochs. A slot that no
    primary reports stays with its last owner for as long as that shard has nodes.
    """
    before = _group_replicas_by_primary(before, members)
    owners: list[str | None] = [None] * SLOTS
    for shard in before.shards:
        for first, last in shard.slots:
            owners[first : last + 1] = [shard.name] * (last + 1 - first)
    claims = [
        (node, home.name)
        for node, member in members.items()
        if member.is_primary and (home := before.of_node(node))
    ]
    # Process the primaries from the oldest epoch to the newest, so that the newest wins.
    claims.sort(key=lambda claim: members[claim[0]].epoch)
    for node, name in claims:
        for first, last in members[node].slots:
            owners[first : last + 1] = [name] * (last + 1 - first)
    ranges = _slot_ranges_by_owner(owners)
    primaries = {s.name: s.primary for s in before.shards}
    # An empty replacement calls itself a primary until it joins, possibly with the newest epoch.
    primaries |= {name: node for node, name in claims if members[node].slots or name not in ranges}
    now = tuple(
        replace(s, primary=primaries[s.name], slots=ranges.get(s.name, ())) for s in before.shards
    )
    return before if now == before.shards else Topology(now)


def _group_replicas_by_primary(before: Topology, members: Mapping[str, ClusterMember]) -> Topology:
    """Return the topology with each replica in the shard of its primary."""
    by_id = {member.id: node for node, member in members.items()}
    homes = {node: shard.name for shard in before.shards for node in shard.nodes}
    moved: dict[str, str] = {}  # the new shard of each moved node
    by_slots = {tuple(shard.slots): shard.name for shard in before.shards if shard.slots}
    for shard in before.shards:
        # A replica may change its shard and be promoted between two polls.
        for node in shard.replicas if shard.slots else ():
            taken = by_slots.get(tuple(members[node].slots)) if node in members else None
            owner = members.get(shard.primary or "")
            if taken and taken != shard.name and owner and members[node].epoch > owner.epoch:
                homes[node] = moved[node] = taken
    for node, home in homes.items():
        follows = by_id.get(members[node].primary) if node in members else None
        if follows is not None and homes.get(follows, home) != home:
            moved[node] = homes[follows]
    return with_reassigned_nodes(before, moved) if moved else before


def with_reassigned_nodes(before: Topology, moved: Mapping[str, str]) -> Topology:
    """Return the topology with some nodes in other shards.

    Args:
        moved: The new shard of each reassigned node.
    """
    shards = []
    for shard in before.shards:
        stay = [node for node in shard.nodes if node not in moved]
        nodes = (*stay, *(node for node, home in moved.items() if home == shard.name))
        primary = shard.primary if shard.primary in nodes else None
        if nodes:
            shards.append(replace(shard, nodes=nodes, primary=primary))
    return Topology(tuple(shards))


def _slot_ranges_by_owner(owners: Sequence[str | None]) -> dict[str, tuple[tuple[int, int], ...]]:
    """Return the ranges of slots of each owner."""
    ranges: dict[str, tuple[tuple[int, int], ...]] = {}
    first = 0
    for name, slots in groupby(owners):
        end = first + len(list(slots))
        if name is not None:
            ranges[name] = (*ranges.get(name, ()), (first, end - 1))
        first = end
    return ranges
