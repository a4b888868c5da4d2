"""Administrative operations: restarts, upgrades, planned failover, migration and membership.

Each operation sends a command over the harness's admin connections, which bypass network faults.
The log decides the outcome, so the operation then polls the nodes until they show the result.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from harness.environments.protocol import CanKill
from harness.errors import EnvironmentFailed
from harness.redis.client.replies import pairs_to_dict
from harness.redis.client.replies import role as role_name
from harness.redis.database import RedisDatabase
from targets.control import ControlPath
from targets.memorydb_py.audit.auditor import Auditor
from targets.memorydb_py.deployment import SNAPSHOTTER, AttachedDeployment, Deployment
from targets.memorydb_py.log.inspect import LogCreator
from targets.memorydb_py.log.interface import Unreachable
from targets.memorydb_py.node.commands.cluster import node_id
from targets.memorydb_py.node.moving.jobs import FINAL_STATES
from targets.memorydb_py.topology import POLL_TIMEOUT_S, ShardRoles, TopologyMonitor

FAILOVER_TIMEOUT_NS = 3 * 10**9
FIRST_PRIMARY_TIMEOUT_NS = 5 * 10**9  # how long a new shard may be without a primary
FORGET_TIMEOUT_NS = 10**9  # how long a stopped node may still appear connected


class OperatorCommands(RedisDatabase):
    """The administrative methods of the `MemoryDB` target, which inherits from this class."""

    control: ControlPath
    shards: TopologyMonitor
    deployment: Deployment | AttachedDeployment
    auditor: Auditor
    new_logs: LogCreator

    async def restart(self, process: str) -> None:
        await self.deployment.start(process)
        if process in self.env.nodes:
            await self.control.wait(process, self.control.is_responsive, "is not ready", 10.0)

    @property
    def upgradable(self) -> Sequence[str]:
        return self.deployment.upgradable

    def upgrade(self) -> str:
        return self.deployment.upgrade()

    async def promote(self, node: str) -> dict[str, Any]:
        """Perform a planned failover to a node.

        The primary stops serving, then appends a `Release`. If that fails or the chosen node cannot
        campaign, some node takes over after the backoff.
        """
        deadline = self.env.now() + FAILOVER_TIMEOUT_NS
        roles = self.shards.shard_of(node)
        await self.shards.poll_now()
        while (old := roles.primary) is None or not roles.answers:
            if self.env.now() > deadline:
                raise EnvironmentFailed("no node is the primary")
            await asyncio.sleep(0.01)
            await self.shards.poll_now()
        no_new_primary = {"old": old, "new": None, "new_offset": None, "old_offset": None}
        if node == old:  # the chosen node has become the primary meanwhile
            node = next((n for n in roles.nodes if n != old), old)
        if node == old:  # the shard has no other node to promote
            return no_new_primary
        host, port = await self.deployment.known_as(node, old)
        await self.control.ask(old, "FAILOVER", "TO", host, port)
        stopped = False
        while self.env.now() < deadline:
            role, old_role = await asyncio.gather(
                self.shards.query_role(node), self.shards.query_role(old)
            )
            if role is not None and role_name(role) == "primary":
                self.shards.record_promotion(node)
                return {"old": old, "new": node, "new_offset": role[1], "old_offset": None}
            stopped = stopped or (old_role is not None and role_name(old_role) != "primary")
            await asyncio.sleep(0.01)
        if not stopped:
            raise EnvironmentFailed(f"{old} did not hand over to {node}")
        return no_new_primary

    async def repoint(self, nodes: Sequence[str]) -> list[str]:
        """Do nothing: nodes learn the primary from the log."""
        return []

    # --- slots

    async def move_slots(self, first: int, last: int, shard: str) -> None:
        owner = self.shards.slot_owner(first)
        if owner.primary is None:
            raise EnvironmentFailed("no node is known to be the primary")
        target_shard = self.shards.by_name.get(shard)
        if target_shard is None or not target_shard.nodes:
            raise EnvironmentFailed(f"there is no shard {shard} now")
        target = await self.control.ask(
            target_shard.primary or target_shard.nodes[0], "CLUSTER", "MYID"
        )
        await self.control.ask(
            owner.primary, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target
        )

    async def moves_under_way(self) -> list[str]:
        """Describe the unfinished migrations. An unreachable primary counts as having one."""
        unfinished = []
        primaries = {shard: roles.primary for shard, roles in self.shards.by_name.items()}
        for shard, primary in primaries.items():
            try:
                if primary is None:
                    raise EnvironmentFailed(f"{shard} has no primary")
                jobs = await self.control.ask(
                    primary, "CLUSTER", "GETSLOTMIGRATIONS", timeout_s=POLL_TIMEOUT_S
                )
            except EnvironmentFailed:
                unfinished.append(
                    f"possible slot migrations of {shard}, whose primary is unreachable"
                )
                continue
            for job in jobs:
                job_fields = pairs_to_dict(job) if isinstance(job, list) else job
                if job_fields["state"] not in FINAL_STATES:
                    unfinished.append(f"{job_fields['slot_ranges']} of {shard}")
        return unfinished

    async def owners(self, node: str) -> list[tuple[int, int, str]]:
        nodes = [(each, s) for s, roles in self.shards.by_name.items() for each in roles.nodes]
        by_id = {str(await self.control.ask(each, "CLUSTER", "MYID")): s for each, s in nodes}
        return [
            (int(first), int(last), by_id[str(primary[2])])
            for first, last, primary, *_ in await self.control.ask(node, "CLUSTER", "SLOTS")
        ]

    async def keys_in(self, node: str, slots: Sequence[int]) -> int:
        counts = [await self.control.ask(node, "CLUSTER", "COUNTKEYSINSLOT", n) for n in slots]
        return sum(map(int, counts))

    # --- adding and removing nodes and shards

    async def leave(self, node: str) -> None:
        roles = self.shards.shard_of(node)
        roles.remove_node(node)
        others = [n for n in self.env.nodes if n != node and await self.control.may_be_running(n)]
        await asyncio.gather(*(self._send_cluster_forget(node, other) for other in others))
        if not roles.nodes:
            self.shards.remove_shard(roles)

    async def _send_cluster_forget(self, node: str, by: str) -> None:
        """Send CLUSTER FORGET for `node` to the node `by`, retrying until a timeout.

        The command is refused until the log notices that `node` has stopped. If `by` never replies,
        it keeps listing `node` as failed.
        """
        deadline = self.env.now() + FORGET_TIMEOUT_NS
        while self.env.now() < deadline:
            try:
                await self.control.ask(by, "CLUSTER", "FORGET", node_id(node), timeout_s=0.5)
                return
            except EnvironmentFailed:
                await asyncio.sleep(0.1)

    async def join(self, node: str, shard: str | None) -> str:
        creates_shard = shard is None
        if shard is None:
            shard = await self._create_shard(node)
        else:
            self.shards.by_name[shard].add_node(node)
        await self.restart(node)
        deadline = self.env.now() + FIRST_PRIMARY_TIMEOUT_NS
        while creates_shard and self.shards.by_name[shard].primary is None:
            if self.env.now() > deadline:
                raise EnvironmentFailed(f"{shard} has no primary")
            await asyncio.sleep(0.05)
            await self.shards.poll_now()
        return shard

    async def _create_shard(self, node: str) -> str:
        """Create a shard that has one node and no slots; return the shard's name."""
        name = self.shards.new_shard_name()
        try:
            await self.new_logs.create(name)
        except Unreachable as e:
            raise EnvironmentFailed(str(e)) from e
        self.auditor.add_shard(name)
        self.shards.add_shard(ShardRoles(name, [node], []))
        if SNAPSHOTTER in self.env.processes and await self.env.state(SNAPSHOTTER) == "running":
            assert isinstance(self.env, CanKill)
            await self.env.kill(SNAPSHOTTER)
            await self.restart(SNAPSHOTTER)  # the snapshotter learns its list of shards at startup
        return name
