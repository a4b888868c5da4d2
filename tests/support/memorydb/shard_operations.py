"""Writes to simulated shards, and inspects their nodes and snapshots."""

import asyncio
import random
from typing import Any

from tests.support.command_shapes import RandomCommands
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import Shards


async def assert_single_primary_forever(shards: Shards) -> None:
    """Poll forever; raise AssertionError if two nodes would serve at the same time."""
    while True:
        assert len(shards.serving()) <= 1, (shards.now_ms(), shards.serving())
        await asyncio.sleep(0.001)


def with_hash_tag(word: str) -> str:
    is_key = len(word) == 2 and word[0] in "silchzxtgp" and word[1] in "12"
    return f"{{t}}{word}" if is_key else word


async def send_random_commands(
    shards: Shards, count: int, seed: int = 0, pipeline: int = 25
) -> None:
    """Send up to 4 x `count` random commands of every kind to the primary; most have no effect.

    The commands are pipelined, because round trips dominate the cost of the simulation.
    """
    client = await shards.to_primary()
    now_ms = shards.world.loop.now_ns // 1_000_000
    shapes = RandomCommands(random.Random(seed), lambda: now_ms)
    commands = []
    for _ in range(4 * count):
        command = [with_hash_tag(word) for word in shapes.draw()]
        if command[0].upper() not in ("FLUSHALL", "FLUSHDB") and "BLOCK" not in command:
            commands.append(tuple(command))
    for i in range(0, len(commands), pipeline):
        await client.asks(*commands[i : i + pipeline])
    await client.ask("INCR {t}count")


async def node_digests(shards: Shards) -> dict[str, Any]:
    await shards.settled()
    return {n: await (await shards.connect(n)).ask("DEBUG DIGEST") for n in shards.names}


async def wait_for_snapshots(shards: Shards, min_count: int) -> list[str]:
    """Wait until at least `min_count` snapshots are stored; return their sorted names."""
    objects = shards.objects
    assert isinstance(objects, MemoryStore)
    async with asyncio.timeout(60):
        while len(objects.objects) < min_count:
            await asyncio.sleep(0.05)
    return sorted(objects.objects)


def with_bit_flipped_at(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
