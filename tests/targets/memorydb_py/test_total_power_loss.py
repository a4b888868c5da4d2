"""Tests that a power loss on all machines under load loses or duplicates no acknowledged write."""

import asyncio
import random
from collections import Counter

import pytest

from tests.support.exploration import amount, seeds
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import AZS, CLOSED, SHORT, TIMED_OUT, Shards

ROUNDS = amount(2, 8)
WRITERS = 6


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_acknowledged_writes_survive_a_total_power_loss(seed: int) -> None:
    rng = random.Random(f"{seed}/power")
    sent: list[str] = []
    acknowledged: list[str] = []

    async def write(shards: Shards, number: int) -> None:
        """Append values one at a time, some in transactions, at whichever node is the primary."""
        while True:
            try:
                connection = await shards.to_primary()
            except OSError, ValueError:  # there is no primary, or it has died
                await asyncio.sleep(0.01)
                continue
            while True:
                value = f"{number}/{len(sent)}"
                sent.append(value)
                if rng.random() < 0.3:
                    connection.send("MULTI", f"RPUSH {{t}}all {value}", "INCR {t}count", "EXEC")
                    replies = [await connection.reply(5.0) for _ in range(4)]
                    done = isinstance(replies[-1], list)
                else:
                    reply = await connection.ask(f"RPUSH {{t}}all {value}", within=5.0)
                    done = isinstance(reply, int)
                    replies = [reply]
                if done:
                    acknowledged.append(value)
                if CLOSED in replies or TIMED_OUT in replies or not done:
                    break
            connection.close()
            await asyncio.sleep(0.01)

    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(every=150)
        writers = [asyncio.ensure_future(write(shards, i)) for i in range(WRITERS)]
        for _ in range(ROUNDS):
            await shards.primary()
            await asyncio.sleep(0.2 + rng.random())
            for machine in ("m1", "m2", "m3"):
                shards.world.power_off(shards.world.machines[machine])
            await asyncio.sleep(rng.random() * 0.2)
            for az in AZS:
                shards.start(az)
            for name in shards.names:
                shards.start_node(name)
            shards.start_snapshotter(every=150)
        await shards.primary()
        await asyncio.sleep(1)
        for writer in writers:
            writer.cancel()
        await asyncio.gather(*writers, return_exceptions=True)
        await shards.settled()
        connection = await shards.to_primary()
        stored = Counter(word.decode() for word in await connection.ask("LRANGE {t}all 0 -1"))
        assert not set(acknowledged) - set(stored), "acknowledged writes are lost"
        assert not [value for value, count in stored.items() if count > 1], "writes are duplicated"
        assert not set(stored) - set(sent)
        assert len(acknowledged) > 50 * ROUNDS
        assert any("begins with snapshot-" in line for line in shards.lines)
        digests = {await (await shards.connect(n)).ask("DEBUG DIGEST") for n in shards.names}
        assert len(digests) == 1
        assert not any("set aside" in line or "Traceback" in line for line in shards.lines)

    Shards(f"power/{seed}", options=SHORT, objects=MemoryStore()).run(scenario)
