"""Compare slot migration in the MemoryDB reference and Valkey 9 at 2,000 requests per second.

    python benchmarks/moves.py [--keys 10000]

Each system runs two local shards without replicas. 20 clients send equal shares of GET and SET to
the migrating slots and follow MOVED. Prints the migration's duration, throughput and p99 write
latency before and during it, and the maximum latency. The bound for that maximum is 50 ms or five
times the earlier p99, whichever is greater.
"""

import argparse
import asyncio
import random
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import redis.exceptions as rx

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.host import Address
from harness.redis.binaries import find_server
from harness.redis.client import Credentials, RedisConnection
from harness.redis.info import parse_info_fields
from harness.topology import SLOTS, slot_of
from targets.memorydb_py.target import MemoryDB

RATE, CLIENTS = 2000.0, 20
LAST_MIGRATED_SLOT = 4000  # Slots from 0 up to this one are migrated.
BASELINE_S = 4.0


class RequestTiming(NamedTuple):
    """The start time and duration of a request, in seconds, and whether it was a write."""

    at: float
    took: float
    write: bool


class LoadClients:
    """Rate-limited cluster clients that record the timing of each request in `timings`."""

    def __init__(self, addresses: Sequence[Address], keys: Sequence[str]) -> None:
        self.timings: list[RequestTiming] = []
        self._addresses = addresses
        self._keys = keys
        self._tasks = [asyncio.create_task(self._run_client(i)) for i in range(CLIENTS)]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for failed in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(failed, Exception):
                raise failed

    async def _run_client(self, number: int) -> None:
        rng = random.Random(number)
        connections: dict[int, RedisConnection] = {}
        port = self._addresses[0][1]
        due = time.monotonic() + number / RATE
        while True:
            due += CLIENTS / RATE
            await asyncio.sleep(max(0.0, due - time.monotonic()))
            key, write = rng.choice(self._keys), rng.random() < 0.5
            command = ("SET", key, "y" * 50) if write else ("GET", key)
            began = time.monotonic()
            while True:
                if port not in connections:
                    connections[port] = await connect_to_node(("127.0.0.1", port))
                try:
                    await connections[port].call(*command)
                    break
                except rx.MovedError as e:
                    port = e.port
            self.timings.append(RequestTiming(began, time.monotonic() - began, write))


async def connect_to_node(address: Address) -> RedisConnection:
    connection = RedisConnection(address, Credentials(), 5.0)
    await connection.open()
    return connection


async def measure_migration(
    name: str, count: int, addresses: Sequence[Address], move: Callable[[], Awaitable[None]]
) -> None:
    """Fill the slots with `count` keys, migrate them under load, and print one table row.

    Args:
        move: Starts the migration and returns when it has finished.
    """
    keys: list[str] = []
    number = 0
    while len(keys) < count:
        key, number = f"k{number}", number + 1
        if slot_of(key) <= LAST_MIGRATED_SLOT:
            keys.append(key)
    first = await connect_to_node(addresses[0])
    for start in range(0, count, 500):
        await first.calls(*(("SET", key, "x" * 50) for key in keys[start : start + 500]))
    clients = LoadClients(addresses, keys)
    await asyncio.sleep(BASELINE_S)
    began = time.monotonic()
    await move()
    finished = time.monotonic()
    await asyncio.sleep(1)
    await clients.stop()
    # The first second is a warm-up and is left out of the baseline.
    before = [s for s in clients.timings if began - BASELINE_S + 1 <= s.at < began]
    during = [s for s in clients.timings if began <= s.at < finished]
    p99 = [percentile([s.took for s in seen if s.write], 0.99) for seen in (before, during)]
    worst = max(s.took for s in during)
    print(
        f"{name:10}{finished - began:8.2f}{len(before) / (BASELINE_S - 1):14.0f}"
        f"{len(during) / (finished - began):14.0f}{1000 * p99[0]:12.1f}{1000 * p99[1]:12.1f}"
        f"{1000 * worst:12.1f}{max(50, 5000 * p99[0]):10.1f}"
    )


def percentile(values: Sequence[float], part: float) -> float:
    return sorted(values)[int(part * (len(values) - 1))]


async def poll_until(ask: Callable[[], Awaitable[Any]], done: Callable[[Any], bool]) -> None:
    """Poll until `done` accepts the reply."""
    while not done(await ask()):  # noqa: ASYNC110
        await asyncio.sleep(0.02)


def start_valkey(port: int, folder: Path) -> subprocess.Popen[bytes]:
    folder.mkdir()
    return subprocess.Popen(
        [
            find_server("valkey"),
            "--port",
            str(port),
            "--cluster-enabled",
            "yes",
            "--save",
            "",
            "--dir",
            str(folder),
        ],
        stdout=subprocess.DEVNULL,
    )


async def measure_memorydb(folder: Path, count: int) -> None:
    env = LocalEnvironment(EnvironmentOptions(nodes=2, run_dir=folder))
    target = MemoryDB(env, TargetOptions(timeout_s=5.0, options={"shards": "2"}))
    try:
        await env.open()
        await target.start()

        async def migrate_slots() -> None:
            await target.move_slots(0, LAST_MIGRATED_SLOT, "s2")
            await poll_until(target.moves_under_way, lambda moves: not moves)

        await measure_migration(
            "memorydb", count, [env.control_address(n) for n in env.nodes], migrate_slots
        )
    finally:
        await target.close()
        await env.close()


@asynccontextmanager
async def run_valkey_cluster(folder: Path) -> AsyncIterator[list[Address]]:
    """Run a cluster of two Valkey servers."""
    ports = (17001, 17002)
    servers = [start_valkey(port, folder / str(port)) for port in ports]
    try:
        await asyncio.sleep(1)
        connections = [await connect_to_node(("127.0.0.1", port)) for port in ports]
        half = SLOTS // 2
        await connections[0].call("CLUSTER", "ADDSLOTSRANGE", 0, half - 1)
        await connections[1].call("CLUSTER", "ADDSLOTSRANGE", half, SLOTS - 1)
        await connections[0].call("CLUSTER", "MEET", "127.0.0.1", ports[1])
        await poll_until(
            lambda: connections[0].call("CLUSTER", "INFO"),
            lambda reply: parse_info_fields(reply).get("cluster_state") == "ok",
        )
        yield [("127.0.0.1", port) for port in ports]
    finally:
        for server in servers:
            server.kill()
            server.wait()


async def measure_valkey(folder: Path, count: int) -> None:
    async with run_valkey_cluster(folder) as addresses:
        source, target = [await connect_to_node(address) for address in addresses]
        name = await target.call("CLUSTER", "MYID")

        async def migrate_slots() -> None:
            await source.call(
                "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, LAST_MIGRATED_SLOT, "NODE", name
            )
            await poll_until(
                lambda: source.call("CLUSTER", "GETSLOTMIGRATIONS"),
                lambda reply: "success" in str(reply),
            )

        await measure_migration("valkey", count, addresses, migrate_slots)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--keys", type=int, default=10_000)
    count = parser.parse_args().keys
    print(
        f"{'':10}{'move s':>8}{'before rq/s':>14}{'during rq/s':>14}{'p99 before':>12}"
        f"{'p99 during':>12}{'longest ms':>12}{'bound ms':>10}"
    )
    for side in (measure_memorydb, measure_valkey):
        with tempfile.TemporaryDirectory() as folder:
            asyncio.run(side(Path(folder), count))


if __name__ == "__main__":
    main()
