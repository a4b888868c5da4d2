"""Creates a cluster, and adds, removes and moves its nodes."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import combinations

from harness.environments.protocol import Environment
from harness.errors import EnvironmentFailed
from harness.redis.cluster_nodes import parse_cluster_nodes
from harness.redis.info import parse_info_fields
from harness.topology import Shard, Topology
from targets.control import ControlPath
from targets.replicated.cluster.view import ClusterView, with_reassigned_nodes
from targets.replicated.replication_state import KnownTopology

READY_TIMEOUT_S = 30.0
JOIN_TIMEOUT_S = 5.0
MEET_INTERVAL_S = 0.3


class ClusterMembership:
    """Sends the CLUSTER commands that change the members, and updates the known topology.

    Attributes:
        former_shards: For each node that has ever been removed, the name of its original shard.
    """

    def __init__(
        self,
        env: Environment,
        control: ControlPath,
        known: KnownTopology,
        view: ClusterView,
        gossip_address: Callable[[str], tuple[str, int, int]],
    ) -> None:
        """Create the membership manager.

        Args:
            gossip_address: Returns the host, port and bus port that a node announces.
        """
        self.former_shards: dict[str, str] = {}
        self._env = env
        self._control = control
        self._known = known
        self._view = view
        self._gossip_address = gossip_address
        self._removed_ids: dict[str, None] = {}
        self._shards_created = len(known.current.shards)

    async def create_cluster(self) -> None:
        """Form a cluster of nodes that have just started."""
        ask, first = self._control.ask, self._env.nodes[0]
        for epoch, node in enumerate(self._env.nodes, 1):
            self._view.ids[str(await ask(node, "CLUSTER", "MYID"))] = node
            # Distinct epochs spare the new cluster from resolving epoch collisions.
            await ask(node, "CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for shard in self._known.current.shards:
            slots = [slot for bounds in shard.slots for slot in bounds]
            await ask(shard.nodes[0], "CLUSTER", "ADDSLOTSRANGE", *slots)
        # Gossip would take seconds to introduce the other nodes to each other.
        for one, other in combinations(self._env.nodes[1:], 2):
            await self._send_meet(one, other)
        await self._control.wait(
            first,
            self._meet_missing_nodes,
            "has not discovered all other cluster nodes",
            READY_TIMEOUT_S,
        )
        ids = {node: id for id, node in self._view.ids.items()}
        for shard in self._known.current.shards:
            for node in shard.nodes[1:]:
                await self._make_replica(node, ids[shard.nodes[0]])

    async def _meet_missing_nodes(self, first: str) -> bool:
        """Send MEET for each node that `first` does not know; return whether it knew them all.

        A handshake that exceeds the node timeout is dropped, so MEET must be repeated.
        """
        reply = str(await self._control.ask(first, "CLUSTER", "NODES"))
        known = {
            member.id for member in parse_cluster_nodes(reply) if "handshake" not in member.flags
        }
        missing = [node for id, node in self._view.ids.items() if id not in known]
        for node in missing:
            await self._send_meet(first, node)
        if missing:
            await asyncio.sleep(MEET_INTERVAL_S)
        return not missing

    async def _make_replica(self, node: str, primary_id: str) -> None:
        """Make a node a replica, as soon as gossip about its primary has reached it."""
        follows = partial(self._try_replicate, primary_id)
        await self._control.wait(node, follows, "has not discovered its primary", READY_TIMEOUT_S)

    async def _try_replicate(self, primary_id: str, node: str) -> bool:
        """Send CLUSTER REPLICATE to a node; return whether it succeeded."""
        try:
            await self._control.ask(node, "CLUSTER", "REPLICATE", primary_id)
        except EnvironmentFailed:
            return False
        return True

    async def _send_meet(self, one: str, other: str) -> None:
        await self._control.ask(one, "CLUSTER", "MEET", *self._gossip_address(other))

    async def leave(self, node: str) -> None:
        """Remove a stopped node from the cluster.

        Raises `EnvironmentFailed` if the node has become a primary meanwhile, because its slots
        would have no owner.
        """
        shard = self._known.current.of_node(node)
        for other in () if shard is None else self._known.current.primaries:
            if other != node and await self._control.is_responsive(other):
                reply = str(await self._control.ask(other, "CLUSTER", "NODES"))
                if any(
                    m.slots and self._view.ids.get(m.id) == node for m in parse_cluster_nodes(reply)
                ):
                    raise EnvironmentFailed(
                        f"cannot remove {node} from the cluster: it has become a primary and owns "
                        "slots"
                    )
        if shard is not None:
            self.former_shards.setdefault(node, shard.name)
            remaining = (
                replace(s, nodes=[n for n in s.nodes if n != node])
                for s in self._known.current.shards
            )
            self._known.current = Topology(tuple(each for each in remaining if each.nodes))
        for id in [id for id, known in self._view.ids.items() if known == node]:
            del self._view.ids[id]
            self._removed_ids[id] = None
        self._view.invalidate(node)
        await self.forget_removed()

    async def forget_removed(self) -> None:
        """Send CLUSTER FORGET for the removed nodes to every node that replies."""

        async def forget_on_node(node: str) -> None:
            with contextlib.suppress(EnvironmentFailed):
                reply = str(await self._control.ask(node, "CLUSTER", "NODES"))
                for member in parse_cluster_nodes(reply):
                    if member.id in self._removed_ids:
                        await self._control.ask(node, "CLUSTER", "FORGET", member.id)

        if self._removed_ids:
            await asyncio.gather(*map(forget_on_node, self._view.ids.values()))

    async def join(self, node: str, shard: str | None) -> str:
        """Add a running, empty node to `shard` (None: a new shard); return the shard's name."""
        if shard is None:
            # A node that imports a slot before it knows the slot's owner never learns the owner.
            ready = self.sees_whole_cluster
        else:
            primary = self._view.primary_of_shard(shard)
            ready = partial(
                self._try_replicate, str(await self._control.ask(primary, "CLUSTER", "MYID"))
            )

        async def has_joined(node: str) -> bool:
            if await ready(node):
                return True
            await self._send_meet_to_primaries(node)
            return False

        await self._control.wait(node, has_joined, "has not joined the cluster", JOIN_TIMEOUT_S)
        self._view.ids[str(await self._control.ask(node, "CLUSTER", "MYID"))] = node
        shards = list(self._known.current.shards)
        if shard is None:
            self._shards_created += 1
            shard = f"s{self._shards_created}"
            shards.append(Shard(name=shard, slots=(), nodes=(node,), primary=node))
        else:
            shards = [replace(s, nodes=(*s.nodes, node)) if s.name == shard else s for s in shards]
        self._known.current = Topology(tuple(shards))
        self._view.invalidate(node)
        return shard

    async def _send_meet_to_primaries(self, node: str) -> None:
        """Send MEET for a node to every primary, because some may be partitioned."""
        for primary in self._known.current.primaries:
            with contextlib.suppress(EnvironmentFailed):
                await self._send_meet(primary, node)
        await asyncio.sleep(MEET_INTERVAL_S)

    async def move_replica(self, node: str, shard: str) -> None:
        primary = self._view.primary_of_shard(shard)
        primary_id = next(id for id, known in self._view.ids.items() if known == primary)
        await self._control.ask(node, "CLUSTER", "REPLICATE", primary_id)
        # Update the topology now: if the node were promoted before the next poll, its old shard
        # would seem to gain the slots.
        self._known.current = with_reassigned_nodes(self._known.current, {node: shard})
        self._view.invalidate(node)
        await self._view.polling.now()

    async def demote_empty_primaries(self) -> None:
        """Turn nodes that restarted as primaries without slots into replicas of their shard.

        With replica migration disabled, they would not become replicas by themselves. Every slot
        has an owner by now, so their data can be flushed.
        """
        await self._view.polling.now()
        for shard in self._known.current.shards:
            primary = self._view.reports.get(shard.primary or "")
            for node in shard.replicas:
                report = self._view.reports.get(node)
                if primary is None or report is None or report.slots or report.id != report.primary:
                    continue
                # A primary accepts CLUSTER REPLICATE only if it has no keys.
                await self._control.ask(node, "FLUSHALL")
                await self._make_replica(node, primary.id)

    async def sees_whole_cluster(self, node: str) -> bool:
        try:
            info = parse_info_fields(await self._control.ask(node, "CLUSTER", "INFO"))
        except EnvironmentFailed:
            return False
        known = int(info.get("cluster_known_nodes", 0))
        return info.get("cluster_state") == "ok" and known >= len(self._env.nodes)
