"""Snapshots follow the log's bytes, and a large database is not snapshotted continuously."""

import asyncio

import pytest

from harness.db import TargetOptions
from targets.memorydb_py.arguments import parse_arguments
from targets.memorydb_py.configuration import parse_configuration
from targets.memorydb_py.snapshots import schedule
from targets.memorydb_py.thresholds import Thresholds
from tests.support.exploration import seeds
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

pytestmark = pytest.mark.system

SMALL = Thresholds(snapshot_log_bytes=50_000, segment_bytes=10_000)
NEVER = 10**9  # entries


async def write(shards: Shards, count: int, keys: int = 1, pause_s: float = 0.0) -> None:
    """Write `count` values of 10 kB to `keys` keys."""
    client = await shards.connect(await shards.primary())
    for i in range(count):
        assert await client.ask(("SET", i % keys, bytes(range(250)) * 40)) == b"OK"
        await asyncio.sleep(pause_s)


def largest_log_bytes(shards: Shards) -> int:
    return max(sum(map(disk.size, disk.names())) for disk in map(shards.world.disk, AZS))


@pytest.mark.parametrize("seed", seeds(2))
def test_overwrites_keep_the_log_small(seed: int) -> None:
    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(NEVER, thresholds=SMALL)
        for _ in range(5):
            await write(shards, 10, pause_s=0.1)
            assert largest_log_bytes(shards) < 200_000

    Shards(seed, 1, SHORT, MemoryStore(), thresholds=SMALL).run(scenario)


def test_a_burst_is_trimmed_without_further_writes() -> None:
    store = MemoryStore()

    async def scenario(shards: Shards) -> None:
        await write(shards, 50)
        shards.start_snapshotter(NEVER, thresholds=SMALL)
        await asyncio.sleep(2)
        assert largest_log_bytes(shards) < 30_000
        stored = list(store.objects)
        await asyncio.sleep(1)
        assert list(store.objects) == stored

    Shards(0, 1, SHORT, store, thresholds=SMALL).run(scenario)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_log_may_grow_to_the_size_of_the_snapshot(restarts: bool) -> None:
    store = MemoryStore()

    async def scenario(shards: Shards) -> None:
        await write(shards, 30, keys=30)
        shards.start_snapshotter(NEVER, thresholds=SMALL)
        await asyncio.sleep(1)
        await write(shards, 28)
        if restarts:
            shards.kill("snapshotter")
            shards.start_snapshotter(NEVER, thresholds=SMALL)
        await asyncio.sleep(1)
        assert len(store.objects) == 1
        await write(shards, 3)
        await asyncio.sleep(1)
        assert len(store.objects) == 2

    Shards(0, 1, SHORT, store, thresholds=SMALL).run(scenario)


@pytest.mark.parametrize("is_set", [False, True])
def test_only_the_default_interval_is_throttled(is_set: bool) -> None:
    argv = "snapshotter --name s --listen 127.0.0.1:1 --az a=127.0.0.1:2 --dir d --snapshots s"
    given = parse_arguments((argv + " --every 100000" * is_set).split())
    assert (given.every, given.throttled) == (100_000, not is_set)
    assert parse_arguments(f"{argv} --every 1000 --throttle".split()).throttled
    options = TargetOptions(options={"snapshots": "1000"} if is_set else {})
    assert parse_configuration(options, nodes=1).throttled != is_set


@pytest.mark.parametrize("throttled", [False, True])
def test_entries_cause_no_snapshot_during_the_pause(
    monkeypatch: pytest.MonkeyPatch, throttled: bool
) -> None:
    monkeypatch.setattr(schedule, "PAUSE_BYTES_PER_S", 10_000)
    store = MemoryStore()

    async def scenario(shards: Shards) -> None:
        await write(shards, 3, keys=3)
        shards.start_snapshotter(every=1, throttled=throttled)
        await asyncio.sleep(3)
        assert (len(store.objects) == 1) == throttled
        await asyncio.sleep(2)
        assert len(store.objects) == 2

    Shards(0, 1, SHORT, store).run(scenario)
