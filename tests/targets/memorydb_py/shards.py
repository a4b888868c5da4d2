"""A simulated shard for tests: a transaction log, nodes, and raw client connections."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import hiredis

from harness.redis.resp import pack
from harness.simulation.process import Process
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import ENGINE_VERSION, Settings
from targets.memorydb_py.processes import Parts
from targets.memorydb_py.snapshots.object_store import ObjectStore
from targets.memorydb_py.snapshots.snapshotter import SnapshotSettings, Snapshotter
from tests.support.exploration import amount
from tests.targets.memorydb_py.logs import AZS, Logs, fail_if_trimmed

# Node options. Long leases survive while a test withholds acknowledgements; short leases expire
# during a test.
LONG = {"lease-ms": "8000", "backoff-ms": "8100", "drift-percent": "0"}
SHORT = {"lease-ms": "300", "backoff-ms": "500"}
ROUNDS = amount(3, 24)  # how often a timing-sensitive test repeats its scenario
TIMED_OUT = "nothing came"
CLOSED = "the connection was closed"


class NodeConnection(asyncio.Protocol):
    """A connection to a node. Replies are parsed by hiredis; errors are returned, not raised."""

    def __init__(self) -> None:
        self._parser = hiredis.Reader(replyError=hiredis.ReplyError)
        self._activity = asyncio.Event()
        self._closed = False
        self.received = bytearray()  # the replies with their wire types, which the parser drops

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data
        self._parser.feed(data)
        self._activity.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._closed = True
        self._activity.set()

    def send(self, *commands: str | tuple[Any, ...]) -> None:
        """Send commands, each as a string of space-separated arguments or as a tuple."""
        data = b""
        for command in commands:
            arguments = command.split() if isinstance(command, str) else command
            data += pack(w if isinstance(w, bytes) else str(w).encode() for w in arguments)
        self.write(data)

    def write(self, data: bytes) -> None:
        self._transport.write(data)

    def pause(self) -> None:
        """Stop reading from the socket."""
        self._transport.pause_reading()

    def resume(self) -> None:
        """Resume reading from the socket."""
        self._transport.resume_reading()

    async def reply(self, within: float = 20.0) -> Any:
        """Return the next reply, `TIMED_OUT` if none arrives in time, or `CLOSED` on disconnect."""
        try:
            async with asyncio.timeout(within):
                while (reply := self._parser.gets()) is False:
                    if self._closed:
                        return CLOSED
                    self._activity.clear()
                    await self._activity.wait()
        except TimeoutError:
            return TIMED_OUT
        return reply

    async def ask(self, command: str | tuple[Any, ...], within: float = 20.0) -> Any:
        self.send(command)
        return await self.reply(within)

    async def asks(self, *commands: str | tuple[Any, ...]) -> list[Any]:
        """Send the commands as a pipeline, and return their replies."""
        self.send(*commands)
        return [await self.reply() for _ in commands]

    def close(self) -> None:
        self._transport.close()


class Shards(Logs):
    """A simulated shard: a log and the nodes n1, n2, ....

    Node i shares the machine of log replica (AZ) i, if there is one.

    Args:
        objects: The object store for snapshots.
    """

    def __init__(
        self,
        seed: object,
        nodes: int = 3,
        options: dict[str, str] = LONG,
        objects: ObjectStore | None = None,
        **world_options: Any,
    ) -> None:
        super().__init__(seed, users=world_options.pop("users", 0), **world_options)
        self.names = [f"n{i + 1}" for i in range(nodes)]
        for i in range(3, nodes):
            self.world.add_machine(f"m{i + 1}")
        self.options = options
        self.objects = objects
        self.context: dict[str, Any] = {}  # further fields of each node's `NodeContext`
        self.nodes: dict[str, Node] = {}
        self.processes: dict[str, Process] = {}

    def run(self, scenario: Callable[[Any], Awaitable[None]], *, begin: bool = True) -> None:
        async def start_nodes_and_run(_: Logs) -> None:
            for name in self.names:
                self.start_node(name)
            await self.settled()
            await scenario(self)

        super().run(start_nodes_and_run if begin else scenario, begin=begin)

    def start_node(self, name: str, **options: str) -> None:
        nodes = {n: (n, 6379) for n in self.names}
        # List the log replica in the node's own availability zone (AZ) first.
        azs_by_proximity = sorted(AZS, key=lambda az: (az[2:] != name[1:], az))

        async def main(host: Any) -> None:
            fields: dict[str, Any] = {"checks_replies": True} | self.context
            context = NodeContext(nodes=nodes, objects=self.objects, **fields)
            settings = Settings.parse(self.options | options)
            node = self.nodes[name] = Parts().node(host, azs_by_proximity, settings, context)
            await node.run()

        self.nodes.pop(name, None)
        machine = self.world.machines[f"m{name[1:]}"]
        self.processes[name] = self.world.start(name, machine, main)

    def start_snapshotter(self, every: int, version: int = ENGINE_VERSION, **options: Any) -> None:
        async def main(host: Any) -> None:
            settings = SnapshotSettings(every=every, version=version, **options)
            assert self.objects is not None
            log, engine = Parts().log(host, AZS, "s1"), partial(Parts().engine, host)
            await Snapshotter(host, log, self.objects, settings, engine).run()

        machine = self.world.machines["m1"]
        self.processes["snapshotter"] = self.world.start("snapshotter", machine, main)

    def kill(self, *names: str) -> None:
        for name in names:
            self.world.kill(self.processes[name])

    def restart_nodes(self, *names: str) -> None:
        """Kill the named nodes (by default all nodes) at once, and start them again."""
        self.kill(*(names or self.names))
        for name in names or self.names:
            self.start_node(name)

    # --- roles

    def serving(self) -> list[str]:
        """Return the running nodes that hold the lease."""
        return [
            name
            for name, node in self.nodes.items()
            if self.processes[name].state == "running"
            and hasattr(node, "shard")
            and node.shard.serves()
        ]

    async def primary(self, within: float = 30.0) -> str:
        """Wait until a node serves as the primary, and return its name."""
        async with asyncio.timeout(within):
            while not self.serving():
                await asyncio.sleep(0.005)
        (name,) = self.serving()
        return name

    async def replicas(self) -> list[str]:
        primary = await self.primary()
        return [n for n in self.names if n != primary]

    async def settled(self) -> None:
        """Wait until every running node is ready and has caught up with the primary."""
        primary = await self.primary()
        async with asyncio.timeout(30):
            while True:
                alive = [n for n in self.names if self.processes[n].state == "running"]
                shards = [self.nodes[n].shard for n in alive if n in self.nodes]
                last = self.nodes[primary].shard.progress.id
                behind = [s for s in shards if s.role == "replica" and not s.follower.ready]
                behind += [s for s in shards if s.progress.id != last]
                if not behind and len(shards) == len(alive):
                    return
                await asyncio.sleep(0.01)

    async def connect(self, name: str, *first: str) -> NodeConnection:
        """Connect to a node as an external client. Each command in `first` must return OK."""
        loop = asyncio.get_running_loop()
        _, connection = await loop.create_connection(NodeConnection, f"{name}@operator", 6379)
        for command in first:
            assert await connection.ask(command) == b"OK"
        return connection

    async def to_primary(self) -> NodeConnection:
        return await self.connect(await self.primary())

    async def to_replica(self) -> NodeConnection:
        return await self.connect((await self.replicas())[0], "READONLY")

    # --- the log

    def hold(self, *names: str) -> None:
        """Hold back the log's messages to these nodes, including acknowledgements."""
        self.world.cut([(az, name) for name in names for az in AZS])

    def cut_from_log(self, *names: str) -> None:
        """Partition these nodes from the log, in both directions."""
        self.world.cut([pair for name in names for az in AZS for pair in ((az, name), (name, az))])

    def slow(self, source: str, sink: str, delay_s: float) -> None:
        """Delay the messages from `source` to `sink`."""
        self.world.network.link(source, sink).shape(delay_s, 0, 0)

    def release(self) -> None:
        """Heal all partitions, which delivers the messages that were held back."""
        self.world.cut(())

    async def log(self) -> list[Batch]:
        """Return all committed batches of log entries."""
        reader = await self.user("reader", "m1")
        tail = await reader.tail()
        batches: list[Batch] = []
        reader.follow(0, batches.append, fail_if_trimmed)
        while not batches or batches[-1].last < tail.n:
            await asyncio.sleep(0.01)
        self.world.kill(self.world.machines["m1"].processes["reader"])
        del self.clients["reader"]
        return batches

    async def effects(self) -> list[list[list[bytes]]]:
        """Return the write commands in the log, one list for each entry."""
        return [
            entry
            for batch in await self.log()
            for entry in entries.decode(batch.payload)
            if not isinstance(entry, entries.ControlEntry)
        ]

    def roles(self, what: str) -> list[str]:
        """Return the log lines in which a node reports that it changed to the role `what`."""
        return [line for line in self.lines if f"role: {what}" in line and line[0] == "n"]


__all__ = ["AZS", "CLOSED", "LONG", "ROUNDS", "SHORT", "TIMED_OUT", "NodeConnection", "Shards"]
