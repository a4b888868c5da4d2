"""A simulated multi-shard cluster with helpers for slot migration."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from harness.topology import slot_of, split_slots
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.processes import Parts
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.shards import CLOSED, SHORT, TIMED_OUT, NodeConnection, Shards


class ReplyLost(Exception):
    """The command got no reply, so its outcome is unknown."""


class Client:
    """A cluster client that follows MOVED, and tries another node if a node is unavailable."""

    def __init__(self, cluster: Cluster, timeout_s: float = 20.0) -> None:
        """Create a client that waits `timeout_s` seconds for each connection and reply."""
        self._cluster = cluster
        self._timeout_s = timeout_s
        self._connections: dict[str, NodeConnection] = {}
        self._node = cluster.names[0]

    async def ask(self, command: str | tuple[Any, ...]) -> Any:
        """Return the reply of the node that serves the command's slot. Raises `ReplyLost`."""
        for _ in range(3000):
            try:
                if self._node not in self._connections:
                    async with asyncio.timeout(self._timeout_s):
                        self._connections[self._node] = await self._cluster.connect(self._node)
            except OSError, TimeoutError:
                await self._switch_to_next_node()
                continue
            reply = await self._connections[self._node].ask(command, self._timeout_s)
            if reply in (CLOSED, TIMED_OUT):
                self._connections.pop(self._node).close()
                await self._switch_to_next_node()
                raise ReplyLost
            if not isinstance(reply, Exception):
                return reply
            error_code, *rest = str(reply).split()
            if error_code == "MOVED":
                self._node = rest[1].partition(":")[0]
            elif error_code in ("CLUSTERDOWN", "LOADING"):
                await self._switch_to_next_node()
            else:
                return reply
        raise AssertionError(f"no node executes {command}")

    async def read(self, command: str) -> Any:
        """Send a command like `ask`, but retry if the reply is lost."""
        while True:
            try:
                return await self.ask(command)
            except ReplyLost:
                continue

    async def _switch_to_next_node(self) -> None:
        await asyncio.sleep(0.01)
        names = self._cluster.names
        self._node = names[(names.index(self._node) + 1) % len(names)]


class Cluster(Shards):
    """A simulated cluster with shards s1, s2, ..., to which nodes are assigned round-robin."""

    def __init__(
        self, seed: object, shards: int = 2, nodes: int = 4, options: dict[str, str] = SHORT
    ) -> None:
        super().__init__(seed, nodes=nodes, options=options)
        self.names_of_logs = [f"s{i + 1}" for i in range(shards)]

    def shard_of(self, node: str) -> str:
        return self.names_of_logs[(int(node[1:]) - 1) % len(self.names_of_logs)]

    def nodes_of(self, shard: str) -> list[str]:
        return [name for name in self.names if self.shard_of(name) == shard]

    def start_node(self, name: str, **options: str) -> None:
        shard = self.shard_of(name)
        first, last = split_slots(len(self.names_of_logs))[self.names_of_logs.index(shard)]
        # List the log replica in the node's own availability zone (AZ) first.
        azs_by_proximity = sorted(AZS, key=lambda az: (az[2:] != name[1:], az))

        async def main(host: Any) -> None:
            context = NodeContext(
                nodes={n: (n, 6379) for n in self.nodes_of(shard)},
                shard=shard,
                slots=[(first, last, 0)],
                objects=self.objects,
                checks_replies=True,
            )
            settings = Settings.parse(self.options | options)
            node = self.nodes[name] = Parts().node(host, azs_by_proximity, settings, context)
            await node.run()

        self.nodes.pop(name, None)
        machine = self.world.machines[f"m{name[1:]}"]
        self.processes[name] = self.world.start(name, machine, main)

    def run(self, scenario: Callable[[Any], Awaitable[None]], *, begin: bool = True) -> None:
        super().run(scenario, begin=begin)

    async def primary_of(self, shard: str) -> str:
        """Wait until the shard has a serving primary, and return the primary's name."""
        async with asyncio.timeout(30):
            while not (found := [n for n in self.serving() if self.shard_of(n) == shard]):
                await asyncio.sleep(0.005)
        (name,) = found
        return name

    async def settled(self) -> None:
        """Wait until every shard has a primary, and its running replicas have caught up."""
        for shard in self.names_of_logs:
            primary = self.nodes[await self.primary_of(shard)].shard
            async with asyncio.timeout(30):
                while any(
                    member.progress.id != primary.progress.id
                    or (member.role == "replica" and not member.follower.ready)
                    for member in (
                        self.nodes[n].shard
                        for n in self.nodes_of(shard)
                        if self.processes[n].state == "running"
                    )
                ):
                    await asyncio.sleep(0.01)

    # --- slot migration

    async def move(self, first: int, last: int, target: str) -> str:
        """Start migrating the slots `first` to `last` to `target`, and return the source shard."""
        for shard in self.names_of_logs:
            node = await self.primary_of(shard)
            if self.nodes[node].shard.slots.owns(first):
                target_id = await (await self.connect(await self.primary_of(target))).ask(
                    "CLUSTER MYID"
                )
                connection = await self.connect(node)
                reply = await connection.ask(
                    f"CLUSTER MIGRATESLOTS SLOTSRANGE {first} {last} NODE {target_id.decode()}"
                )
                assert reply == b"OK", reply
                return shard
        raise AssertionError(f"no shard owns slot {first}")

    async def moved(self, first: int, last: int, target: str, within: float = 30.0) -> None:
        """Wait until every running node reports `target` as the owner of the slot range."""
        async with asyncio.timeout(within):
            while not all(
                owners_of(self.nodes[n], first, upto) == {target}
                for upto in (first, last)  # one slot is much cheaper to poll than all
                for n in self.names
                if self.processes[n].state == "running"
            ):
                await asyncio.sleep(0.01)

    async def wait_for_agreed_owner(self, first: int, last: int, within: float = 30.0) -> str:
        """Wait until all running nodes agree on one owner of the slot range, and return that shard.

        No slot migration may be in progress.
        """
        async with asyncio.timeout(within):
            while True:
                running = [n for n in self.names if self.processes[n].state == "running"]
                nodes = [self.nodes[n] for n in running if n in self.nodes]
                moving = [n for n in nodes if n.shard.moves.outgoing or n.shard.moves.incoming]
                owners = [] if moving else [owners_of(node, first, last) for node in nodes]
                if len(set(map(frozenset, owners))) == 1 and len(owners[0]) == 1:
                    (owner,) = owners[0]
                    if owner is not None:
                        return owner
                await asyncio.sleep(0.01)


def owners_of(node: Node, first: int, last: int) -> set[str | None]:
    """Return the shards that own a slot range according to `node`. None stands for no owner."""
    found = map(node.cluster.owner_of, range(first, last + 1))
    return {None if shard is None else shard.shard for shard in found}


def keys_in_slots(first: int, last: int, count: int, prefix: str = "k") -> list[str]:
    """Return `count` keys whose slots are in the range `first` to `last`."""
    found, i = [], 0
    while len(found) < count:
        key = f"{prefix}{i}"
        if first <= slot_of(key.encode()) <= last:
            found.append(key)
        i += 1
    return found
