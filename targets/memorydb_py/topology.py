"""The harness's view of the topology: the shards, their primaries, and slot ownership.

The log decides which node is the primary; this module polls the nodes to find out. A deposed
primary may still claim the role for a while. The node that most recently began to report itself as
primary is taken as the primary, because the other node's lease has expired by then.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.redis.client.replies import role as role_name
from harness.redis.cluster_nodes import own_member, parse_cluster_nodes
from harness.topology import Shard, Topology
from targets.control import ControlPath, PolledValue
from targets.memorydb_py.slots.ownership import SlotMap

POLL_INTERVAL_NS = 50_000_000
POLL_TIMEOUT_S = 0.3


class ShardRoles:
    """The nodes of one shard and their roles.

    Attributes:
        primary: The node that most recently began to report itself as primary; None if unknown.
        answers: Whether any node reported itself as primary in the last poll.
    """

    def __init__(self, shard: str, nodes: Sequence[str], slots: Sequence[tuple[int, int]]) -> None:
        self.shard = shard
        self.nodes = list(nodes)
        self.primary: str | None = None
        self.answers = False
        self._stale_primary: str | None = None
        self._claims: list[str] = []  # nodes that report the primary role, earliest first
        self._cached_shard = Shard(name=shard, slots=slots, nodes=list(nodes), primary=None)

    def update_from_replies(self, roles: Mapping[str, list[Any] | None]) -> None:
        """Update from the running nodes' replies to ROLE, where None means no reply.

        If no node claims the role there is no primary, unless the last primary is running but did
        not reply: it may still be the primary.
        """
        replies = {node: role for node, role in roles.items() if role is not None}
        claims = [node for node, role in replies.items() if role_name(role) == "primary"]
        earlier_claims = [node for node in self._claims if node in claims or node not in replies]
        self._claims = [*earlier_claims, *(node for node in claims if node not in earlier_claims)]
        self._stale_primary, self.answers = None, bool(claims)
        if claims:
            *others, self.primary = sorted(claims, key=self._claims.index)
            self._stale_primary = others[-1] if others else None
        elif self.primary in replies or self.primary not in roles:
            self.primary = None

    def is_healthy(self, roles: Mapping[str, list[Any] | None]) -> bool:
        """Return whether the ROLE replies show one primary, and all replicas following the log."""
        known = [role for node in self.nodes if (role := roles[node]) is not None]
        replicas = [role for role in known if role_name(role) != "primary"]
        linked = sum(role[3] == "connected" for role in replicas)
        return len(known) - len(replicas) == 1 and linked == len(self.nodes) - 1

    def add_node(self, node: str) -> None:
        self.nodes.append(node)
        self._cached_shard = replace(self._cached_shard, nodes=list(self.nodes))

    def remove_node(self, node: str) -> None:
        self.nodes.remove(node)
        if self.primary == node:
            self.primary = None
        self._cached_shard = replace(self._cached_shard, nodes=list(self.nodes))

    def set_slots(self, slots: Sequence[tuple[int, int]]) -> None:
        """Record the slot ranges that the shard owns."""
        if slots != self._cached_shard.slots:
            self._cached_shard = replace(self._cached_shard, slots=slots)

    def as_shard(self) -> Shard:
        """Return the shard's last known state. The object is reused until the state changes."""
        shard = self._cached_shard
        if shard.primary != self.primary or shard.rival != self._stale_primary:
            self._cached_shard = replace(shard, primary=self.primary, rival=self._stale_primary)
        return self._cached_shard


class SlotOwners:
    """The owner of each slot, as reported by the primaries."""

    def __init__(self, shards: Sequence[ShardRoles]) -> None:
        self._shards = list(shards)
        self._last_reports: Mapping[str, Sequence[tuple[int, int]]] = {}
        self._owners = SlotMap(shards[0])
        for roles in shards:
            for first, last in roles.as_shard().slots:
                self._owners.fill(first, last, roles)

    def add_shard(self, shard: ShardRoles) -> None:
        self._shards.append(shard)

    def remove_shard(self, shard: ShardRoles) -> None:
        """Remove a shard that owns no slots."""
        self._shards.remove(shard)

    def owner_of(self, slot: int) -> ShardRoles:
        return self._owners[slot]

    def update_from_reports(self, said: Mapping[str, Sequence[tuple[int, int]]]) -> None:
        """Update from the slots that each primary reports.

        A slot that no primary claims is being migrated. It stays with its last owner, because
        clients can wait there.
        """
        if said == self._last_reports:
            return
        self._last_reports = said
        for roles in self._shards:
            for first, last in said.get(roles.primary or "", ()):
                self._owners.fill(first, last, roles)
        slots: dict[int, list[tuple[int, int]]] = {id(roles): [] for roles in self._shards}
        for first, last, roles in self._owners.ranges():
            slots[id(roles)].append((first, last))
        for roles in self._shards:
            roles.set_slots(slots[id(roles)])


class TopologyMonitor:
    """Polls the nodes in the background for each shard's primary and slots.

    Attributes:
        by_name: The shards that currently exist.
    """

    def __init__(
        self, env: Environment, control: ControlPath, shards: Sequence[ShardRoles]
    ) -> None:
        self.by_name = {roles.shard: roles for roles in shards}
        self._env = env
        self._control = control
        self._shards_created = len(shards)
        self._owners = SlotOwners(shards)
        self._cached_topology = Topology(tuple(roles.as_shard() for roles in shards))
        self._poller = PolledValue(env, self._poll_nodes, POLL_INTERVAL_NS)

    def current_topology(self) -> Topology:
        """Return the last known topology. The object is reused until the topology changes."""
        self._poller.refresh()
        shards = tuple(map(ShardRoles.as_shard, self.by_name.values()))
        if shards != self._cached_topology.shards:
            self._cached_topology = Topology(shards)
        return self._cached_topology

    def shard_of(self, node: str) -> ShardRoles:
        """Return the shard of a node. Raises `EnvironmentFailed`."""
        for roles in self.by_name.values():
            if node in roles.nodes:
                return roles
        raise EnvironmentFailed(f"{node} belongs to no shard now")

    def slot_owner(self, slot: int) -> ShardRoles:
        """Return the shard that owns a slot."""
        return self._owners.owner_of(slot)

    def new_shard_name(self) -> str:
        """Return a shard name that has not been used in this run."""
        self._shards_created += 1
        return f"s{self._shards_created}"

    def add_shard(self, roles: ShardRoles) -> None:
        """Add a shard, which owns no slots yet."""
        self.by_name[roles.shard] = roles
        self._owners.add_shard(roles)

    def remove_shard(self, roles: ShardRoles) -> None:
        """Remove a shard that owns no slots."""
        del self.by_name[roles.shard]
        self._owners.remove_shard(roles)

    def record_promotion(self, node: str) -> None:
        """Note that a node has become the primary of its shard."""
        self.shard_of(node).primary = node
        self._poller.invalidate()

    async def poll_now(self) -> None:
        """Poll all nodes now."""
        await self._poller.now()

    async def query_role(self, node: str) -> list[Any] | None:
        """Return a node's reply to ROLE, or None if the node does not reply in time."""
        return await self._control.role(node, POLL_TIMEOUT_S)

    async def all_healthy(self) -> bool:
        """Return whether each shard has one primary, and its other nodes follow the log."""
        await self.poll_now()
        if any(roles.primary is None for roles in self.by_name.values()):
            return False
        nodes = tuple(self._env.nodes)  # a copy, because nodes may join or leave during the awaits
        replies = await asyncio.gather(*map(self.query_role, nodes))
        replies_by_node = dict(zip(nodes, replies, strict=True))
        return all(roles.is_healthy(replies_by_node) for roles in self.by_name.values())

    async def _poll_nodes(self) -> Callable[[], None]:
        """Query the running nodes; return a function that applies their replies to the topology."""
        up = [n for n in self._env.nodes if await self._control.may_be_running(n)]
        replies = dict(zip(up, await asyncio.gather(*map(self.query_role, up)), strict=True))
        primaries = [n for n, role in replies.items() if role and role_name(role) == "primary"]
        owned = {}
        if len(self.by_name) > 1:  # a single shard owns all slots, so there is nothing to query
            slots = await asyncio.gather(*map(self._query_slots, primaries))
            owned = dict(zip(primaries, slots, strict=True))

        def apply_replies() -> None:
            for roles in self.by_name.values():
                roles.update_from_replies(
                    {node: replies[node] for node in roles.nodes if node in replies}
                )
            self._owners.update_from_reports(owned)

        return apply_replies

    async def _query_slots(self, node: str) -> list[tuple[int, int]]:
        """Return the (first, last) slot ranges that a primary reports; empty without a reply."""
        try:
            cluster_nodes = str(
                await self._control.ask(node, "CLUSTER", "NODES", timeout_s=POLL_TIMEOUT_S)
            )
        except EnvironmentFailed:
            return []
        return list(own_member(parse_cluster_nodes(cluster_nodes)).slots)

    async def close(self) -> None:
        await self._poller.close()
