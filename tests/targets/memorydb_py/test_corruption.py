"""Tests that a corrupt byte in a log segment or a snapshot is detected, logged and repaired.

`python -m pytest -m soak tests/targets/memorydb_py/test_corruption.py` corrupts every byte instead
of a sample.
"""

import asyncio
import random
from collections.abc import Sequence

import pytest

from targets.memorydb_py.log import inspect
from tests.support.exploration import seeds, soak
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
                names[0],
                at,
                reports,
            )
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


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize(("bits", "stride"), [(4, 29), soak(1, 1), soak(0x80, 1), soak(0xFF, 1)])
def test_az_recovers_from_a_corrupt_byte_in_its_store(bits: int, stride: int, seed: int) -> None:
    size, _ = corrupt_a_store(seed, bits, [])
    assert size > 800
    positions = range(seed % stride, size - 100, stride)  # the size differs a little between seeds
    for start in range(0, len(positions), 50):
        batch = positions[start : start + 50]
        assert corrupt_a_store(seed + start // 50, bits, batch)[1] == len(batch)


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
                    f"SET {{t}}key{i} value{i}",
                    f"RPUSH {{t}}list element{i}",
                    f"SADD {{t}}set member{i}",
                    f"HSET {{t}}hash field{i} {i}",
                    f"ZADD {{t}}zset {i} member{i}",
                    f"XADD {{t}}stream * field {i}",
                )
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


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize("every_byte", [False, soak(True)])
def test_node_recovers_from_a_corrupt_byte_in_a_snapshot(every_byte: bool, seed: int) -> None:
    rng = random.Random(seed)
    # Half of the sample is in the header, which is about the first 250 bytes.
    sample = [*rng.sample(range(250), 8), *rng.sample(range(10**6), 8)]
    corruptions = corrupt_a_snapshot(seed, None if every_byte else sample, 1 << seed % 8)
    assert corruptions >= (700 if every_byte else len(sample))
