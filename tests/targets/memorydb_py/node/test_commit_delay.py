"""A batch waits for the writes of many concurrent clients, but never for a few clients."""

from __future__ import annotations

import asyncio
import random

import pytest

from harness.simulation.link import Delays
from targets.memorydb_py.node.appends import MAX_COMMIT_DELAY_NS
from targets.memorydb_py.thresholds import DEFAULTS
from tests.support.exploration import seeds
from tests.targets.memorydb_py.shards import NodeConnection, Shards

pytestmark = pytest.mark.system

STEADY_DELAYS = Delays(low_ns=100_000, high_ns=200_000, slow_per_1024=0)
MAX_UNDELAYED_WRITE_MS = 4  # six network hops and an fsync of up to 2 ms


async def write_concurrently(shards: Shards, clients: int, rng: random.Random) -> None:
    """Send ten writes from each client, with a pause of up to 3 ms before each write."""

    async def write(connection: NodeConnection, key: int) -> None:
        for value in range(10):
            await asyncio.sleep(rng.uniform(0, 0.003))
            assert await connection.ask(("SET", key, value)) == b"OK"

    primary = await shards.primary()
    connections = [await shards.connect(primary) for _ in range(clients)]
    await asyncio.gather(*(write(each, key) for key, each in enumerate(connections)))


async def write_latency_ms(shards: Shards, connection: NodeConnection) -> float:
    began = shards.now_ms()
    assert await connection.ask("SET a 1") == b"OK"
    return shards.now_ms() - began


@pytest.mark.parametrize("seed", seeds(3))
def test_many_clients_share_batches_and_a_later_single_client_waits_at_most_once(seed: int) -> None:
    async def scenario(shards: Shards) -> None:
        rng = random.Random(seed)
        clients = rng.randint(2 * DEFAULTS.commit_delay_clients, 100)
        single = await shards.connect(await shards.primary())
        before = len(await shards.log())
        await write_concurrently(shards, clients, rng)
        first, *later = [await write_latency_ms(shards, single) for _ in range(5)]
        assert first < MAX_UNDELAYED_WRITE_MS + MAX_COMMIT_DELAY_NS / 1e6 + 1
        assert max(later) < MAX_UNDELAYED_WRITE_MS
        sizes = [batch.last - batch.first + 1 for batch in (await shards.log())[before:]]
        assert sum(size for size in sizes if 2 * size > clients) > sum(sizes) / 2

    Shards(seed, nodes=1, delays=STEADY_DELAYS).run(scenario)


@pytest.mark.parametrize("seed", seeds(3))
def test_few_clients_and_long_pipelines_delay_no_later_write(seed: int) -> None:
    async def scenario(shards: Shards) -> None:
        connection = await shards.connect(await shards.primary())
        await write_concurrently(shards, DEFAULTS.commit_delay_clients - 1, random.Random(seed))
        assert await write_latency_ms(shards, connection) < MAX_UNDELAYED_WRITE_MS
        await connection.asks(*[("SET", key, 1) for key in range(200)])
        assert await write_latency_ms(shards, connection) < MAX_UNDELAYED_WRITE_MS

    Shards(seed, nodes=1, delays=STEADY_DELAYS).run(scenario)
