"""Tests that killing all real processes under load loses or duplicates no acknowledged write."""

import asyncio
import random
from collections import Counter
from pathlib import Path

import pytest
import redis.exceptions as rx

from harness.db import TargetOptions
from harness.environments.local import LocalEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.redis.client import ConnectFailed
from targets.memorydb_py.target import MemoryDB
from tests.support.exploration import amount, seeds

pytestmark = pytest.mark.real

ROUNDS = amount(1, 4)
WRITERS = 8


@pytest.mark.parametrize("seed", seeds(1, 1))
def test_acknowledged_writes_survive_killing_all_processes(nothing_left: Path, seed: int) -> None:
    rng = random.Random(seed)
    sent: list[str] = []
    acknowledged: list[str] = []

    async def write(target: MemoryDB, number: int) -> None:
        while True:
            node = target.topology().shards[0].primary
            connection = target.open_to(node or "n1", f"c{number % 2 + 1}")
            try:
                await connection.open()
                while True:
                    value = f"{number}/{len(sent)}"
                    sent.append(value)
                    await connection.call("RPUSH", "all", value)
                    acknowledged.append(value)
            except ConnectFailed, rx.RedisError, OSError, TimeoutError:
                await connection.close()
                await asyncio.sleep(0.02)

    async def wait_for_acknowledgements(count: int) -> None:
        """Wait until `count` more writes are acknowledged."""
        wanted = len(acknowledged) + count
        async with asyncio.timeout(60):
            while len(acknowledged) < wanted:
                await asyncio.sleep(0.01)

    async def scenario() -> None:
        env = LocalEnvironment(EnvironmentOptions(nodes=2, run_dir=nothing_left))
        target = MemoryDB(env, TargetOptions(timeout_s=2.0, options={"snapshots": "100"}))
        try:
            await env.open()
            await target.start()
            writers = [asyncio.create_task(write(target, i)) for i in range(WRITERS)]
            # wait until the log is trimmed, so that recovery needs a snapshot
            async with asyncio.timeout(60):
                while not await target.auditor.logs["s1"].collector.read_all():
                    await asyncio.sleep(0.1)
            for _ in range(ROUNDS):
                await wait_for_acknowledgements(rng.randint(300, 600))
                await asyncio.gather(*(env.kill(process) for process in env.processes))
                for process in reversed(list(env.processes)):
                    await target.deployment.start(process)
                await target.settle(20.0)
            await wait_for_acknowledgements(300)
            for writer in writers:
                writer.cancel()
            await asyncio.gather(*writers, return_exceptions=True)
            node = target.topology().shards[0].primary
            assert node is not None
            stored = Counter(map(str, await target.control.ask(node, "LRANGE", "all", 0, -1)))
            _, (audit,) = await target.audit()
        finally:
            await target.close()
            await env.close()
        assert not set(acknowledged) - set(stored), "acknowledged writes are lost"
        assert not [value for value, count in stored.items() if count > 1], "writes are duplicated"
        assert not set(stored) - set(sent)
        assert set(audit.nodes.values()) == {audit.replay}, audit
        assert not audit.differing
        assert audit.compared > 0.9 * audit.entries
        assert all(found == replayed for found, replayed in audit.snapshots.values())
        assert audit.trimmed > 0

    asyncio.run(scenario())
