"""A batch waits for the writes of many concurrent clients, but never for a few clients."""

import asyncio
import random
from unittest.mock import Mock

import pytest

from harness.simulation.link import Delays
from targets.memorydb_py.node.appends import MAX_COMMIT_DELAY_NS, AppendPipeline
from targets.memorydb_py.node.tracker import LogProgress, Tracker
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


class FastPathWriters:
    """An append pipeline that is called as by the native fast path, with a manual clock."""

    def __init__(self) -> None:
        self.now_ns, self.log = 0, Mock()
        host = Mock(lease_ns=lambda: self.now_ns)
        self.appends = AppendPipeline(host, self.log, LogProgress(), Tracker(), 100, Mock(), Mock())

    def write(self, waiting: int) -> bool:
        """Write for one of `waiting` clients; return whether a batch was sent without a delay."""
        before = self.log.append.call_count
        self.appends.append_effects([(b"SET", b"a", b"1")], [b"a"])
        self.appends.record_waiting_clients(1, waiting)
        self.appends.send_batch()  # as the flush timer does
        return self.log.append.call_count > before


@pytest.mark.parametrize(
    ("clients", "expected"), [(1, 1), (3, 1), (4, 4), (10, 10), (50, 50), (70, 64), (200, 150)]
)
def test_fast_path_batch_waits_for_its_usual_writers(clients: int, expected: int) -> None:
    async def scenario() -> None:
        writers = FastPathWriters()
        sent = [writers.write(clients) for _ in range(expected)]
        assert sent == [False] * (expected - 1) + [True]

    asyncio.run(scenario())


def test_last_remaining_fast_path_writer_waits_once() -> None:
    async def scenario() -> None:
        writers = FastPathWriters()
        assert [writers.write(10) for _ in range(10)][-1]
        assert not writers.write(1)
        writers.now_ns += MAX_COMMIT_DELAY_NS
        writers.appends.send_batch()
        assert writers.log.append.call_count == 2
        assert writers.write(1)

    asyncio.run(scenario())
