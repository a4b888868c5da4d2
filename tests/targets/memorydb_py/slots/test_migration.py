"""Tests that slot migration transfers every key to the target shard."""

import asyncio
import random

import pytest

from tests.support.exploration import seeds
from tests.targets.memorydb_py.clusters import Client, Cluster, keys_in_slots

pytestmark = pytest.mark.system

# For each kind of key: a command that creates it, one that modifies it, and one that reads it.
COMMANDS_BY_KEY_KIND = {
    "string": ("SET {k} a", "APPEND {k} b", "GET {k}"),
    "number": ("SET {k} 5", "INCRBYFLOAT {k} 1.5", "GET {k}"),
    "list": ("RPUSH {k} a b c", "LPOP {k}", "LRANGE {k} 0 -1"),
    "set": ("SADD {k} a b c", "SREM {k} b", "SMISMEMBER {k} a b c"),
    "hash": ("HSET {k} a 1 b 2", "HDEL {k} a", "HGETALL {k}"),
    "sorted set": ("ZADD {k} 1 a 2 b", "ZINCRBY {k} 5 a", "ZRANGE {k} 0 -1 WITHSCORES"),
    "stream": ("XADD {k} 1-1 f v", "XADD {k} 2-1 f w", "XRANGE {k} - +"),
    "group": ("XGROUP CREATE {k} g $ MKSTREAM", "XADD {k} 3-1 f v", "XINFO GROUPS {k}"),
    "time to live": ("SET {k} a PXAT 99999999999999", "PERSIST {k}", "PEXPIRETIME {k}"),
    "deleted": ("SET {k} a", "DEL {k}", "EXISTS {k}"),
    "renamed": ("SET {{{k}}}1 a", "RENAME {{{k}}}1 {{{k}}}2", "MGET {{{k}}}1 {{{k}}}2"),
}


def test_slots_move_with_their_keys() -> None:
    async def scenario(cluster: Cluster) -> None:
        client = Client(cluster)
        keys = keys_in_slots(0, 4000, 300)
        for i, key in enumerate(keys):
            assert await client.ask(f"SET {key} {i}") == b"OK"
        assert await cluster.move(0, 4000, "s2") == "s1"
        await cluster.moved(0, 4000, "s2")
        for i, key in enumerate(keys):
            assert await client.ask(f"GET {key}") == b"%d" % i
        await asyncio.sleep(1)
        assert not list(cluster.nodes[await cluster.primary_of("s1")].engine.keys)

    Cluster(1).run(scenario)


@pytest.mark.parametrize("when", ["before", "while it is copied", "after"])
def test_migration_preserves_updates_to_keys_of_every_kind(when: str) -> None:
    """Each key is modified before the migration, while the keys are copied, or afterwards."""

    async def scenario(cluster: Cluster) -> None:
        client = Client(cluster)
        keys = {
            kind: keys_in_slots(0, 8000, 1, f"{kind.replace(' ', '-')}-")[0]
            for kind in COMMANDS_BY_KEY_KIND
        }
        filler = keys_in_slots(0, 8000, 400, "filler")
        for key in filler:
            await client.ask(f"SET {key} x")

        async def run_step(step: int) -> dict[str, object]:
            replies = {}
            for kind, key in keys.items():
                replies[kind] = await client.ask(COMMANDS_BY_KEY_KIND[kind][step].format(k=key))
                assert not isinstance(replies[kind], Exception), (kind, replies[kind])
            return replies

        await run_step(0)
        if when == "before":
            await run_step(1)
            expected = await run_step(2)
        await cluster.move(0, 8000, "s2")
        if when == "while it is copied":
            await run_step(1)
            expected = await run_step(2)
        await cluster.moved(0, 8000, "s2")
        if when == "after":
            await run_step(1)
            expected = await run_step(2)
        assert await run_step(2) == expected
        assert expected["list"] == [b"b", b"c"]
        assert expected["renamed"] == [None, b"a"]
        await cluster.move(0, 8000, "s1")
        await cluster.moved(0, 8000, "s1")
        assert await run_step(2) == expected

    Cluster(2).run(scenario)


@pytest.mark.parametrize("seed", seeds(1, 8))
def test_no_increment_is_lost_while_slots_migrate_back_and_forth(seed: int) -> None:
    """Each client increments its own key, so every reply must be exactly the expected count."""

    async def scenario(cluster: Cluster) -> None:
        keys = keys_in_slots(0, 8000, 8)
        counts = dict.fromkeys(keys, 0)
        finished = False

        async def count(key: str) -> None:
            client = Client(cluster)
            while not finished:
                counts[key] += 1
                assert await client.ask(f"INCR {key}") == counts[key]

        clients = [asyncio.create_task(count(key)) for key in keys]
        rng = random.Random(seed)
        for _ in range(3):
            first = rng.randrange(4000)
            for target in ("s2", "s1"):
                await cluster.move(first, first + 3000, target)
                await cluster.moved(first, first + 3000, target)
        finished = True
        await asyncio.gather(*clients)
        assert min(counts.values()) > 100

    Cluster(seed).run(scenario)
