"""Tests Redis functions, which are replicated like data, and long-running scripts."""

from __future__ import annotations

import asyncio

import pytest

from targets.memorydb_py.snapshots import snapshot
from tests.targets.memorydb_py.clusters import Cluster, keys_in_slots
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import CLOSED, LONG, SHORT, TIMED_OUT, Shards

LIBRARY = """#!lua name=counting
redis.register_function('add', function(keys, by) return redis.call('INCRBY', keys[1], by[1]) end)
redis.register_function{function_name='one', callback=function() return 1 end, flags={'no-writes'}}
redis.register_function('endless', function() while true do end end)
"""
LOAD = ("FUNCTION", "LOAD", LIBRARY)
ENDLESS_SCRIPT = ("EVAL", "while true do pcall(function() while true do end end) end", 0)
WRITE_THEN_LOOP_SCRIPT = ("EVAL", "redis.call('SET', KEYS[1], 'half') while true do end", 1, "a")
LOW_BUSY_THRESHOLD = {"busy-reply-threshold": "20"}


@pytest.mark.system
def test_functions_are_replicated_and_restored_from_snapshots():
    async def scenario(shards):
        shards.start_snapshotter(every=20)
        client = await shards.to_primary()
        assert await client.ask(LOAD) == b"counting"
        for _ in range(50):
            await client.ask("FCALL add 1 n 2")
        await client.ask("FLUSHALL")
        await asyncio.sleep(3)
        replica = await shards.to_replica()
        assert await replica.ask("FCALL_RO one 0") == 1
        assert str(await replica.ask("FCALL add 1 n 2")).startswith("READONLY")
        shards.restart_nodes()
        await shards.settled()
        assert await (await shards.to_primary()).ask("FCALL add 1 n 2") == 2
        assert shards.roles("replica, begins with")
        assert all(b"memorydb-format\xc0\x03" in file for file in shards.objects.objects.values())

    Shards(1, options=SHORT, objects=MemoryStore()).run(scenario)


def test_a_snapshot_without_functions_has_the_format_that_earlier_releases_read():
    assert (
        b"memorydb-format\xc0\x02" in snapshot.build_snapshot(b"\xff", (1, 1), 0, None, 3, b"").file
    )


@pytest.mark.system
def test_function_library_is_hidden_until_commit_and_may_be_lost_in_failover():
    async def scenario(shards):
        primary = await shards.primary()
        loader, *others = [await shards.connect(primary) for _ in range(4)]
        shards.cut_from_log(primary)
        loader.send(LOAD)
        await asyncio.sleep(0.01)
        for client, command in zip(others, ("FCALL one 1 k", "FUNCTION LIST", LOAD), strict=True):
            assert await client.ask(command, within=0.05) is TIMED_OUT
        assert {await client.reply() for client in others} == {CLOSED}
        shards.release()
        await shards.settled()
        assert not any(node.engine.scripts()[1] for node in shards.nodes.values())

    Shards(2, options=SHORT).run(scenario)


@pytest.mark.system
def test_function_load_requires_engine_version_4():
    async def scenario(shards):
        assert "engine-version 4" in str(await (await shards.to_primary()).ask(LOAD))

    Shards(3, options={**LONG, "engine-version": "3"}).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize(
    ("script", "kill", "other"),
    [(ENDLESS_SCRIPT, "SCRIPT", "FUNCTION"), ("FCALL endless 0", "FUNCTION", "SCRIPT")],
)
def test_clients_wait_for_a_script_then_get_busy_and_can_kill_it(script, kill, other):
    async def scenario(shards):
        primary = await shards.primary()
        caller, client = await shards.connect(primary), await shards.connect(primary)
        await caller.ask(LOAD)
        caller.send(script, "PING")
        while shards.nodes[primary].scripts.running is None:
            await asyncio.sleep(0.001)
        assert await client.ask("SET a 1", within=0.005) is TIMED_OUT
        assert str(await client.reply()).startswith("BUSY")
        *_, aborted = await client.asks("MULTI", "GET a", "EXEC")
        assert str(aborted).startswith("EXECABORT")
        # Simulated nodes share one OS process, so another node must be able to run a script
        # meanwhile.
        assert await (await shards.to_replica()).ask(("EVAL_RO", "return 7", 0)) == 7
        assert str(await client.ask(f"{other} KILL")).startswith("BUSY")
        assert await client.ask(f"{kill} KILL") == b"OK"
        assert "killed by user" in str(await caller.reply())
        assert await caller.reply() == b"PONG"
        assert await client.asks("GET a", "FCALL one 0") == [None, 1]
        assert shards.serving() == [primary]

    Shards(4, options=SHORT | LOW_BUSY_THRESHOLD).run(scenario)


@pytest.mark.system
def test_writes_of_a_script_that_exceeds_its_time_limit_are_discarded():
    async def scenario(shards):
        caller, client = await shards.to_primary(), await shards.to_primary()
        await caller.ask("SET a whole")
        caller.send(WRITE_THEN_LOOP_SCRIPT)
        await asyncio.sleep(0.05)
        assert str(await client.ask("GET a")).startswith("BUSY")
        assert str(await client.ask("SCRIPT KILL")).startswith("UNKILLABLE")
        assert await caller.reply() == CLOSED
        await shards.settled()
        assert await (await shards.to_primary()).ask("GET a") == b"whole"
        assert len(await shards.effects()) == 1

    Shards(5, options=SHORT | LOW_BUSY_THRESHOLD | {"script-limit-ms": "150"}).run(scenario)


@pytest.mark.system
def test_transaction_with_a_long_script_is_a_single_log_entry():
    long = "redis.call('INCR', 'a') for i = 1, 1e6 do end return redis.call('INCR', 'a')"

    async def scenario(shards):
        caller, client = await shards.to_primary(), await shards.to_primary()
        caller.send("MULTI", "INCR a", ("EVAL", long, 1, "a"), "INCR a", "EXEC")
        seen = set()
        while b"4" not in seen:
            seen.add(await client.ask("GET a"))
        assert seen <= {None, b"4"}
        assert [len(entry) for entry in await shards.effects()] == [4]

    Shards(6).run(scenario)


@pytest.mark.system
def test_slot_migration_never_copies_partial_effects_of_a_script():
    keys = keys_in_slots(0, 99, 300)
    script = "for _, k in ipairs(ARGV) do redis.call('INCR', k) for i = 1, 2000 do end end"

    async def scenario(cluster):
        client = await cluster.connect(await cluster.primary_of("s1"))
        await client.ask(("EVAL", script, 0, *keys))
        await cluster.move(0, 99, "s2")
        assert await client.ask(("EVAL", script, 0, *keys)) is None
        await cluster.moved(0, 99, "s2")
        other = await cluster.connect(await cluster.primary_of("s2"))
        assert set(await other.asks(*(("GET", key) for key in keys))) == {b"2"}

    Cluster(7).run(scenario)


@pytest.mark.system
def test_script_whose_only_write_is_a_lazy_expiry_can_be_killed():
    async def scenario(shards):
        caller, client = await shards.to_primary(), await shards.to_primary()
        # The pause stops background expiry, so that the script is what deletes the key.
        await caller.asks("SET a 1 PX 20", "CLIENT PAUSE 9000 WRITE")
        await asyncio.sleep(0.1)
        caller.send(("EVAL_RO", "redis.call('GET', 'a') while true do end", 1, "a"))
        await asyncio.sleep(0.1)
        assert await client.ask("SCRIPT KILL") == b"OK"
        assert "killed" in str(await caller.reply())
        assert (await shards.effects())[-1] == [[b"DEL", b"a"]]

    Shards(8, options=LONG | LOW_BUSY_THRESHOLD).run(scenario)


@pytest.mark.system
def test_disconnect_during_transaction_leaves_no_client_state():
    async def scenario(shards):
        caller, client = await shards.to_primary(), await shards.to_primary()
        caller.send("MULTI", ENDLESS_SCRIPT, "CLIENT TRACKING ON", "SUBSCRIBE news", "EXEC")
        await asyncio.sleep(0.05)
        caller.close()
        await asyncio.sleep(0.05)
        assert await client.ask("SCRIPT KILL") == b"OK"
        await asyncio.sleep(0.05)
        assert await client.ask("PUBSUB CHANNELS") == []
        assert b"tracking_clients:0" in await client.ask("INFO clients")

    Shards(9, options=LONG | LOW_BUSY_THRESHOLD).run(scenario)
