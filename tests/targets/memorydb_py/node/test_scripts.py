"""Tests Redis functions, which are replicated like data, and long-running scripts."""

import asyncio

import pytest

from targets.engine.lua.interpreter import Interpreter
from targets.engine.lua.libraries import LARGE_ELEMENTS
from targets.memorydb_py import entries
from targets.memorydb_py.snapshots import snapshot
from targets.memorydb_py.thresholds import DEFAULTS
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


async def longest_lease_ms(shards):
    found = [e for batch in await shards.log() for e in entries.decode(batch.payload)]
    return max(e.lease_ms for e in found if isinstance(e, entries.Renew))


@pytest.mark.system
@pytest.mark.parametrize(
    "script",
    [
        "return 1 -- counter for visits",
        "for i = 1, 2 do redis.call('INCR', 'n') end return 1",
        "return #cjson.decode(cjson.encode({string.format('%d', 1)}))",
        "return redis.call('SISMEMBER', KEYS[1], 1)",
        "for i = 1, 2e7 do end return 1",
    ],
)
def test_script_without_a_slow_step_keeps_the_normal_lease(script):
    async def scenario(shards):
        client = await shards.to_primary()
        await client.ask(("SADD", "big", *range(12_000)))
        assert await client.ask(("EVAL", script, 1, "big")) == 1
        await asyncio.sleep(0.3)
        assert await longest_lease_ms(shards) == int(SHORT["lease-ms"])
        assert len(shards.roles("primary from")) == 1

    Shards(10, options=SHORT).run(scenario)


TABLE = "local t = {} for i = 1, 60000 do t[i] = i end "


@pytest.mark.system
@pytest.mark.parametrize(
    "script",
    [
        "redis.call('SORT', 'big')",
        "for i = 1, 11 do redis.call('SET', 'k', string.rep('0123456789', 10000)) end",
        "local s = 'x' for i = 1, 23 do s = s .. s end s:upper()",
        "local s = 'x' for i = 1, 23 do s = s .. s end redis.sha1hex(s)",
        "cjson.decode('[' .. string.rep('1,', 60000) .. '1]')",
        "cmsgpack.unpack('\\220\\234\\96' .. string.rep('\\1', 60000))",
        TABLE + "table.sort(t)",
        TABLE + "cjson.encode(t)",
        TABLE + "cmsgpack.pack(t)",
        TABLE + "return t",
    ],
)
def test_slow_step_of_a_script_waits_for_a_long_lease(script):
    async def scenario(shards):
        primary = await shards.primary()
        client = await shards.connect(primary)
        await client.ask(("SADD", "big", *range(12_000)))
        await asyncio.sleep(0.5)
        shards.hold(primary)
        assert await client.ask(("EVAL", script, 0), within=0.3) is TIMED_OUT
        assert shards.nodes[primary].scripts.running is not None
        shards.release()
        reply = await client.reply()
        assert reply is None or len(reply) == 60_000
        assert await longest_lease_ms(shards) > DEFAULTS.long_work_min_ms

    Shards(11, options={"lease-ms": "2000", "backoff-ms": "3100"}).run(scenario)


def test_large_table_is_reported_before_it_is_listed_in_full():
    interpreter = Interpreter()
    table = interpreter.lua.table(*range(LARGE_ELEMENTS + 1))

    def change_last_element():
        table[LARGE_ELEMENTS + 1] = -1

    pairs = interpreter.tables.pairs(table, change_last_element)
    assert [value for _, value in pairs] == [*range(LARGE_ELEMENTS), -1]


@pytest.mark.system
def test_backtracking_pattern_pauses_under_the_normal_lease():
    async def scenario(shards):
        caller, client = await shards.to_primary(), await shards.to_primary()
        caller.send(("EVAL", "return string.find(string.rep('a', 5000), '.-x')", 0))
        await asyncio.sleep(0.05)
        assert await client.ask("SCRIPT KILL") == b"OK"
        assert "killed" in str(await caller.reply())
        assert shards.nodes[await shards.primary()].shard.lease.long_until == 0

    Shards(15, options=SHORT | LOW_BUSY_THRESHOLD).run(scenario)


@pytest.mark.system
def test_script_that_waits_for_a_long_lease_is_undone_by_a_failover():
    script = "redis.call('SET', 'a', 'half') redis.pcall('SORT', 'big') while true do end"

    async def scenario(shards):
        primary = await shards.primary()
        client = await shards.connect(primary)
        await client.ask(("SADD", "big", *range(12_000)))
        shards.cut_from_log(primary)
        assert await client.ask(("EVAL", script, 0)) is CLOSED
        shards.release()
        await shards.settled()
        assert not any(b"a" in node.engine.keys for node in shards.nodes.values())

    Shards(12, options=SHORT).run(scenario)


@pytest.mark.system
def test_transaction_of_many_short_scripts_keeps_the_lease(monkeypatch):
    async def scenario(shards):
        client, node = await shards.to_primary(), shards.nodes[await shards.primary()]
        execute = node.engine.execute

        def execute_slowly(command, context):
            node.host.charge(1000)
            return execute(command, context)

        monkeypatch.setattr(node.engine, "execute", execute_slowly)
        began = shards.now_ms()
        script = ("EVAL", "return redis.call('INCR', 'a')", 0)
        *_, replies = await client.asks("MULTI", *[script] * 500, "EXEC")
        assert replies == list(range(1, 501))
        assert shards.now_ms() - began > 2 * int(SHORT["backoff-ms"])
        assert len(shards.roles("primary from")) == 1

    Shards(13, options=SHORT).run(scenario)


@pytest.mark.system
def test_slot_migration_ends_between_long_scripts_under_the_normal_lease():
    (key,) = keys_in_slots(0, 99, 1)
    script = "redis.call('INCR', KEYS[1]) for i = 1, 1e6 do end return redis.call('INCR', KEYS[1])"

    async def scenario(cluster):
        source = await cluster.primary_of("s1")
        clients = [await cluster.connect(source) for _ in range(2)]
        for client in clients:
            client.send(*[("EVAL", script, 1, key)] * 100)
        await cluster.move(0, 99, "s2")
        replies = [await client.reply() for client in clients for _ in range(100)]
        counts = sorted(reply for reply in replies if isinstance(reply, int))
        assert 0 < len(counts) < len(replies), "the scripts must not starve the migration"
        assert counts == list(range(2, 2 * len(counts) + 1, 2))
        await cluster.moved(0, 99, "s2")
        other = await cluster.connect(await cluster.primary_of("s2"))
        assert int(await other.ask(("GET", key))) == counts[-1]
        assert cluster.nodes[source].shard.lease.long_until == 0

    Cluster(14).run(scenario)
