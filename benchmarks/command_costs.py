"""Check that the reference MemoryDB requests a long lease for slow commands, and only for those.

Every command of a node's table runs at two data sizes, 100 times apart. A size is the number of
keys, the number of elements of each collection, and the length of a string in units of 100 bytes.
The node and its log run in the simulator, so that a slow command cannot cause a failover. A
command's time is the CPU time from its request to its reply, without garbage collection.

The exit code is 1 if a command that takes under 10 ms requests a long lease, if a command takes
over half a lease without one, or if a command has no working example in command_examples.py.
"""

import argparse
import asyncio
import gc
import sys
from collections.abc import Sequence
from functools import partial
from time import thread_time
from typing import Any, NamedTuple

import hiredis
from command_examples import LIBRARY, MAY_FAIL, Data, examples

from harness.host import Host
from harness.redis.resp import Command, pack
from harness.simulation.link import Delays
from harness.simulation.world import World
from targets.engine.cost_rules import ELEMENT_NS
from targets.engine.python import PythonEngine
from targets.engine.table import find
from targets.memorydb_py.log.service import AzSettings, serve_az
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.processes import Parts

FAST_MS = 10
AZS = ("az1", "az2", "az3")


class Measurement(NamedTuple):
    text: str
    ms: float
    estimate_ms: float
    long_lease: bool
    violation: str


class Client(asyncio.Protocol):
    """Waits for a number of replies. The result is the last reply, or None after a disconnect."""

    def __init__(self, replies: int) -> None:
        self.result: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._reader = hiredis.Reader()
        self._missing = replies

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while self._missing and (reply := self._reader.gets()) is not False:
            self._missing -= 1
            if not self._missing:
                self.result.set_result(reply)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.result.done():
            self.result.set_result(None)


async def send(*commands: Command) -> tuple[Any, float]:
    """Send commands on a new connection; return the last reply and the CPU time in ms."""
    transport, client = await asyncio.get_running_loop().create_connection(
        partial(Client, len(commands)), "n1@operator", 6379
    )
    began = thread_time()
    transport.write(b"".join(map(pack, commands)))
    reply = await client.result
    ms = 1000 * (thread_time() - began)
    transport.close()
    return reply, ms


async def start_primary(world: World) -> Node:
    nodes: list[Node] = []

    async def run_node(host: Host) -> None:
        # This version has the most commands.
        settings = Settings.parse({"answers-as": "valkey-8.0"})
        nodes.append(Parts().node(host, AZS, settings, NodeContext(nodes={"n1": ("n1", 6379)})))
        await nodes[0].run()

    machine, log = world.machines["m1"], AzSettings(azs=AZS, logs=("s1",), create=True)
    for az in AZS:
        world.start(az, machine, lambda host: serve_az(host, log))
    world.start("n1", machine, run_node)
    while not (nodes and nodes[0].shard.serves()):  # noqa: ASYNC110 (virtual time)
        await asyncio.sleep(0.1)
    return nodes[0]


async def measure(node: Node, data: Data, text: str, within: str | None) -> Measurement:
    command = data.prepare(text.split())
    spec = find(node.table, command)
    assert spec is not None, text
    estimate_ms = data.engine.work(command, spec) * ELEMENT_NS / 1e6
    commands: Sequence[Command] = [command]
    if within == "multi" and not spec.noscript:
        commands = [(b"MULTI",), command, (b"EXEC",)]
    elif within == "script" and not spec.noscript:
        commands = [(b"EVAL", b"redis.call(unpack(ARGV))", b"0", *command)]
    await send((b"PING",))  # frees the previous reply
    before = node.shard.lease.long_until
    reply, ms = await send(*commands)
    long_lease = node.shard.lease.long_until != before
    violation = ""
    if isinstance(reply, hiredis.ReplyError) and spec.name not in MAY_FAIL:
        violation = f"needs a working example: {reply}"
    elif long_lease and ms < FAST_MS:
        violation = "needless long lease"
    elif not long_lease and ms > node.settings.lease_ms / 2:
        violation = "blocks without a long lease"
    return Measurement(text, ms, estimate_ms, long_lease, violation)


async def measure_all(world: World, size: int, args: argparse.Namespace) -> list[Measurement]:
    node = await start_primary(world)
    assert isinstance(node.engine, PythonEngine)
    await send((b"FUNCTION", b"LOAD", LIBRARY))
    if args.events:
        await send((b"CONFIG", b"SET", b"notify-keyspace-events", b"KEA"))
    data = Data(node.engine, size)
    gc.disable()
    texts = [text for text in examples(node.table) if text.startswith(tuple(args.only))]
    return [await measure(node, data, text, args.within) for text in texts]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=200_000, help="the larger data size")
    parser.add_argument("--only", nargs="+", default=[""], help="prefixes of the commands to run")
    parser.add_argument("--within", choices=("multi", "script"), help="wrap each command")
    parser.add_argument("--events", action="store_true", help="enable keyspace notifications")
    parser.add_argument("--verbose", action="store_true", help="list every command")
    args = parser.parse_args()
    violations = 0
    for size in (max(1, args.size // 100), args.size):
        world = World(0, delays=Delays(slow_per_1024=0, bytes_per_s=10**11))
        world.add_machine("m1")
        results = world.run(measure_all(world, size, args))
        for each in results:
            violations += bool(each.violation)
            if each.violation or args.verbose:
                print(
                    f"{each.ms:8.1f} ms, estimated {each.estimate_ms:7.1f} "
                    f"{'long' if each.long_lease else '':4} {each.text}  {each.violation}"
                )
        long = [each.ms for each in results if each.long_lease]
        normal = [each.ms for each in results if not each.long_lease]
        print(
            f"size {size:,}: {len(normal)} commands under a normal lease took at most "
            f"{max(normal, default=0):.0f} ms"
            + (f"; {len(long)} under a long lease at least {min(long):.0f} ms" if long else "")
        )
    print(f"{violations} violations")
    return int(violations > 0)


if __name__ == "__main__":
    sys.exit(main())
