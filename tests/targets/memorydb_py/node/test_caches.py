"""Tests CLIENT TRACKING: client caches never retain a value that a committed write has replaced."""

import asyncio
import random

import pytest

from tests.support.exploration import seeds
from tests.targets.memorydb_py.clusters import Cluster, keys_in_slots
from tests.targets.memorydb_py.shards import SHORT, TIMED_OUT, Shards

pytestmark = pytest.mark.system

INVALIDATE_ALL = [b"invalidate", None]


async def connect_with_tracking(shards, name, *setup_commands, options=""):
    client = await shards.connect(name, *setup_commands)
    await client.ask("HELLO 3")
    assert await client.ask(f"CLIENT TRACKING ON {options}") == b"OK"
    return client


def test_an_invalidation_follows_the_old_value_and_does_not_wait_for_its_own_commit():
    async def scenario(shards):
        primary = await shards.primary()
        reader, writer = await connect_with_tracking(shards, primary), await shards.connect(primary)
        assert await reader.ask("GET a") is None
        shards.hold(primary)
        writer.send("SET a 1")
        assert await reader.reply(0.1) == [b"invalidate", [b"a"]]
        reader.send("GET a")
        await asyncio.sleep(0.1)
        writer.send("SET a 2")
        assert await reader.reply(0.1) is TIMED_OUT
        shards.release()
        assert [await reader.reply(), await reader.reply()] == [b"1", [b"invalidate", [b"a"]]]

    Shards(1).run(scenario)


@pytest.mark.parametrize("how", ["cut", "hand-over"])
def test_caches_are_emptied_before_another_node_serves(how):
    async def scenario(shards):
        old = await shards.primary()
        reader = await connect_with_tracking(shards, old)
        await reader.ask("GET a")
        if how == "cut":
            shards.cut_from_log(old)
        else:
            assert await (await shards.connect(old)).ask("FAILOVER") == b"OK"
        assert await reader.reply() == INVALIDATE_ALL
        assert shards.serving() == []

    Shards(2, options=SHORT).run(scenario)


def test_caches_are_emptied_before_another_shard_serves():
    async def scenario(cluster):
        (key,) = keys_in_slots(0, 99, 1)
        reader = await connect_with_tracking(cluster, await cluster.primary_of("s1"))
        await reader.ask(("GET", key))
        await cluster.move(0, 99, "s2")
        assert await reader.reply() == INVALIDATE_ALL
        assert not cluster.nodes[await cluster.primary_of("s2")].shard.slots.owns(0)

    Cluster(3).run(scenario)


def test_replica_sends_invalidations_for_writes_and_expiry():
    async def scenario(shards):
        writer = await shards.to_primary()
        reader = await connect_with_tracking(
            shards, (await shards.replicas())[0], "READONLY", options="BCAST"
        )
        await writer.ask("SET a 1 PX 100")
        assert [await reader.reply(), await reader.reply()] == [[b"invalidate", [b"a"]]] * 2
        await writer.ask("FLUSHALL")
        assert await reader.reply() == INVALIDATE_ALL

    Shards(4).run(scenario)


def test_noloop_tracks_a_key_that_a_transaction_reads_after_writing_it():
    async def scenario(shards):
        reader = await connect_with_tracking(shards, await shards.primary(), options="NOLOOP")
        assert (await reader.asks("MULTI", "SET a 1", "GET a", "EXEC"))[-1] == [b"OK", b"1"]
        await (await shards.to_primary()).ask("SET a 2")
        assert await reader.reply() == [b"invalidate", [b"a"]]

    Shards(5).run(scenario)


@pytest.mark.parametrize("seed", seeds(2))
def test_invalidations_for_earlier_writes_precede_each_reply(seed):
    """Plain and scripted reads overlap with plain and scripted writes.

    Values only grow, so a cached value below an acknowledged value is stale.
    """
    rng, keys = random.Random(seed), ["{t}a", "{t}b", "{t}c"]
    acknowledged = dict.fromkeys(keys, 0)
    writes = [("INCR",), ("EVAL", "return redis.call('INCR', KEYS[1])", 1)]
    reads = [("GET",), ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1)]

    async def write(client):
        while True:
            key = rng.choice(keys)
            acknowledged[key] = max(await client.ask((*rng.choice(writes), key)), acknowledged[key])
            await asyncio.sleep(rng.random() / 100)

    async def scenario(shards):
        reader, cache, hits = await connect_with_tracking(shards, await shards.primary()), {}, 0
        writers = [asyncio.create_task(write(await shards.to_primary())) for _ in range(3)]
        for _ in range(300):
            before, key = dict(acknowledged), rng.choice(keys)
            reader.send((*rng.choice(reads), key))
            while isinstance(reply := await reader.reply(), list):
                cache.pop(reply[1][0].decode(), None)
            cache[key] = int(reply or 0)
            hits += len(cache) - 1
            assert all(value >= before[name] for name, value in cache.items())
        assert hits > 50
        assert min(acknowledged.values()) > 5
        for each in writers:
            each.cancel()

    Shards(seed).run(scenario)


def test_key_evicted_from_the_tracking_table_is_invalidated_after_its_value_is_sent():
    async def scenario(shards):
        reader = await connect_with_tracking(shards, await shards.primary())
        replies = await reader.asks("MULTI", "GET {t}a", "GET {t}b", "GET {t}c", "EXEC")
        assert replies[-1] == [None] * 3
        assert await reader.reply() == [b"invalidate", [b"{t}a"]]

    Shards(6, options={**SHORT, "tracking-table-max-keys": "1"}).run(scenario)


def test_refused_command_resets_client_caching_override():
    async def scenario(shards):
        reader = await connect_with_tracking(shards, await shards.primary(), options="OPTOUT")
        await reader.asks("CLIENT CACHING NO", "GET", "GET a")
        await (await shards.to_primary()).ask("SET a 1")
        assert await reader.reply() == [b"invalidate", [b"a"]]

    Shards(7).run(scenario)
