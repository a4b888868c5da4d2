"""Tests that slot migration affects only the latency of third-party cluster clients."""

import asyncio
import json
import shutil
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest
from redis.asyncio.cluster import RedisCluster

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.host import Address
from harness.nemesis.move_slots import MoveSlots, RepeatingMigration
from harness.nemesis.system import System
from targets.memorydb_py.target import MemoryDB
from tests.conftest import ROOT, skip_unless_available
from tests.support.exploration import amount, soak
from tests.targets.memorydb_py.shards import LONG


def run_during_slot_migrations(
    folder: Path, run_clients: Callable[[Address, RepeatingMigration], Awaitable[None]]
) -> int:
    """Run clients while most slots of a shard migrate back and forth; return the migration
    count."""

    async def scenario() -> int:
        env = LocalEnvironment(EnvironmentOptions(nodes=amount(2, 4), run_dir=folder))
        # Long leases, so that a busy machine causes no failover.
        target = MemoryDB(env, TargetOptions(options=LONG | {"shards": "2", "snapshots": "0"}))
        try:
            await env.open()
            await target.start()
            fault = MoveSlots()
            migration = await fault.inject(
                System(env, target), {"slot": 4000, "count": 6000, "to": 0}
            )
            await run_clients(env.control_address("n1"), migration)
            return int((await migration.heal()).measured["moves"])
        finally:
            await target.close()
            await env.close()

    return asyncio.run(scenario())


async def run_redis_py_clients(address: Address, migration: RepeatingMigration, moves: int) -> None:
    """Increment and read keys in all slots, until the slots have moved `moves` times."""
    async with RedisCluster(host=address[0], port=address[1]) as client:

        async def work(number: int) -> None:
            counts = dict.fromkeys((f"{{{number}-{i}}}" for i in range(amount(10))), 0)
            while migration._moves < moves:
                for key in counts:
                    counts[key] += 1
                    assert await client.incr(key) == counts[key]
                    assert await client.get(key) == b"%d" % counts[key]

        await asyncio.gather(*map(work, range(10)))


@pytest.mark.real
@pytest.mark.parametrize("moves", [4, soak(60)])
def test_redis_py_works_during_slot_migration(nothing_left: Path, moves: int) -> None:
    assert (
        run_during_slot_migrations(nothing_left, partial(run_redis_py_clients, moves=moves))
        >= moves
    )


@pytest.mark.real
@pytest.mark.parametrize(
    ("library", "moves"), [("ioredis", 4), soak("redis", 4), soak("ioredis", 60), soak("redis", 60)]
)
def test_nodejs_clients_work_during_slot_migration(
    nothing_left: Path, library: str, moves: int
) -> None:
    skip_unless_available(
        shutil.which("node") and (ROOT / "node_modules" / library).is_dir(),
        f"{library} is not installed: make node_modules/installed",
    )

    async def use(address: Address, migration: RepeatingMigration) -> None:
        node = await asyncio.create_subprocess_exec(
            "node",
            Path(__file__).with_name("clients.js"),
            library,
            *map(str, address),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
        )
        try:
            assert await node.stdout.readline() == b"connected\n"
            wanted = migration._moves + moves
            while migration._moves < wanted:
                await asyncio.sleep(0.05)
        finally:
            node.stdin.close()
            output, _ = await node.communicate()
        report = json.loads(output)
        assert report["errors"] == []
        assert report["operations"] >= 2000

    assert run_during_slot_migrations(nothing_left, use) >= moves
