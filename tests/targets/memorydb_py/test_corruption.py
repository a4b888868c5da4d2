"""Tests that a corrupt byte in a log segment or a snapshot is detected, logged and repaired.

`python -m pytest -m soak tests/targets/memorydb_py/test_corruption.py` corrupts every byte instead
of a sample.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence

import pytest

from targets.memorydb_py.log import inspect
from tests.support.exploration import seeds
from tests.support.memorydb.log_operations import append_one_entry, become_log_writer, read_az_log
from tests.support.memorydb.shard_operations import (
    node_digests,
    send_random_commands,
    wait_for_snapshots,
)
from tests.targets.memorydb_py.logs import AZS, Logs
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

pytestmark = pytest.mark.system

ENTRIES = 12


def corrupt_a_store(seed: int, bits: int, positions: Sequence[int]) -> tuple[int, int]:
    """Corrupt a log replica's files one byte at a time, and assert that it always recovers.

    Return the total size of the files and the number of corruptions.

    Args:
        bits: The mask of the bits to flip.
        positions: Byte offsets into the concatenated files.
    """
    size = corruptions = 0

    async def scenario(logs: Logs) -> None:
        nonlocal size, corruptions
        last = await become_log_writer(logs.clients["u1"])
        for i in range(ENTRIES):
            last = await append_one_entry(logs, last, b"entry %d" % i)
        az = AZS[seed % 3]
        disk = logs.world.disk(az)
        # a quorum has synced the entries, but this log replica may lag behind
        await asyncio.sleep(0.5)
        assert disk.durable_sizes() == {name: disk.size(name) for name in disk.names()}
        size = sum(disk.durable_sizes().values())
        for position in positions:
            logs.world.kill(logs.azs[az])
            names, at = [n for n in disk.names() if "damaged-" not in n], position
            while at >= disk.size(names[0]):
                at -= disk.size(names.pop(0))
            logged = len(logs.lines)
            disk.flip(names[0], at, bits)
            logs.start(az)
            await asyncio.sleep(0.5)
            reports = [line for line in logs.lines[logged:] if line.startswith(az)]
            assert any("damaged" in line or "the trailer" in line for line in reports), (
                names[0], at, reports,
            )  # fmt: skip
            # The log replica must rejoin the Raft group and copy the log from the others.
            async with asyncio.timeout(5):
                while not await inspect.is_member(az, (f"{az}@operator", 6379)):
                    await asyncio.sleep(0.05)
            _, copy = await read_az_log(az)
            assert [b.payload for b in copy[1:]] == [b"entry %d" % i for i in range(ENTRIES)]
            corruptions += 1
        assert not logs.exits

    Logs(seed).run(scenario)
    return size, corruptions


@pytest.mark.parametrize("seed", seeds(3))
def test_az_recovers_from_a_corrupt_byte_in_its_store(seed: int) -> None:
    size, _ = corrupt_a_store(seed, 1, [])
    rng = random.Random(seed)
    positions = rng.sample(range(size - 100), 12)
    assert corrupt_a_store(seed, 1 << rng.randrange(8), positions)[1] == 12


@pytest.mark.soak
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize("bits", [1, 0x80, 0xFF])
def test_az_recovers_from_corruption_of_every_store_byte(bits: int, seed: int) -> None:
    size, _ = corrupt_a_store(seed, bits, [])
    safe_size = size - 100  # the size differs a little between seeds
    starts = range(0, safe_size, 50)
    seen = [
        corrupt_a_store(seed + s // 50, bits, range(s, min(s + 50, safe_size)))[1] for s in starts
    ]
    assert sum(seen) == safe_size > 700


def corrupt_a_snapshot(seed: int, positions: Sequence[int] | None, bits: int) -> int:
    """Corrupt bytes of the newest snapshot one at a time, and restart a node each time.

    The node must log the damage and restore the older snapshot. If `positions` is None, every byte
    is corrupted in turn. Return the number of corruptions.
    """
    corruptions = 0

    async def scenario(shards: Shards) -> None:
        nonlocal corruptions
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        shards.start_snapshotter(every=150)
        for round in range(2):
            await send_random_commands(shards, 250, seed=round)
            connection = await shards.to_primary()
            for i in range(12):  # keys of every type that are never deleted
                await connection.asks(
                    f"SET {{t}}key{i} value{i}", f"RPUSH {{t}}list element{i}",
                    f"SADD {{t}}set member{i}", f"HSET {{t}}hash field{i} {i}",
                    f"ZADD {{t}}zset {i} member{i}", f"XADD {{t}}stream * field {i}",
                )  # fmt: skip
            await wait_for_snapshots(shards, round + 1)
        shards.kill("snapshotter")
        *_, older, newest = await wait_for_snapshots(shards, 2)
        good = objects.objects[newest]
        before = set((await node_digests(shards)).values())
        for position in positions if positions is not None else range(len(good)):
            changed = bytearray(good)
            changed[position % len(good)] ^= bits
            objects.objects[newest] = bytes(changed)
            logged = len(shards.lines)
            shards.restart_nodes("n2")
            assert set((await node_digests(shards)).values()) == before
            reports = [line for line in shards.lines[logged:] if line.startswith("n2")]
            assert any(f"{newest} can't be used" in line for line in reports), (position, reports)
            assert any(f"begins with {older}" in line for line in reports)
            corruptions += 1

    Shards(seed, nodes=2, options=SHORT, objects=MemoryStore()).run(scenario)
    return corruptions


@pytest.mark.parametrize("seed", seeds(1))
def test_node_recovers_from_a_corrupt_byte_in_a_snapshot(seed: int) -> None:
    rng = random.Random(seed)
    # Half of the positions are in the header, which is about the first 250 bytes.
    positions = [*rng.sample(range(250), 8), *rng.sample(range(10**6), 8)]
    assert corrupt_a_snapshot(seed, positions, 1) == len(positions)


@pytest.mark.soak
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("seed", seeds(1, 1))
def test_node_recovers_from_corruption_of_every_snapshot_byte(seed: int) -> None:
    assert corrupt_a_snapshot(seed, None, 1 << seed % 8) > 700
