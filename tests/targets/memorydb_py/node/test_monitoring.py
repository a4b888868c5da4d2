"""Tests command statistics, SLOWLOG, MONITOR, keyspace notifications and CLIENT PAUSE."""

import asyncio

import pytest

from tests.targets.memorydb_py.shards import CLOSED, LONG, SHORT, TIMED_OUT, Shards

pytestmark = pytest.mark.system


def test_commands_are_counted_by_name_also_in_transactions_and_scripts():
    async def scenario(shards):
        client = await shards.to_primary()
        await client.asks(
            "SET a x",
            "GET a",
            "INCR a",
            "INCR",
            "MULTI",
            "GET a",
            "EXEC",
            ("EVAL", "return redis.call('GET', 'a')", 0),
        )
        lines = (await client.ask("INFO commandstats")).decode().split()
        counted = dict(line.split(":") for line in lines if ":" in line)
        assert counted["cmdstat_get"].startswith("calls=3,")
        assert counted["cmdstat_incr"].startswith("calls=1,")
        assert counted["cmdstat_incr"].endswith("rejected_calls=1,failed_calls=1")
        assert b"cmdstat" not in await client.ask("INFO")
        assert (await client.ask("LATENCY HISTOGRAM get"))[1][:2] == [b"calls", 3]

    Shards(1, nodes=1).run(scenario)


def test_passwords_do_not_appear_in_slowlog_or_monitor_output():
    secret = (
        "AUTH secret",
        "AUTH u secret",
        "HELLO 2 AUTH u secret",
        "ACL SETUSER u on >secret",
        "CONFIG SET requirepass secret",
        "ACL SETUSER u <secret <secret",
    )

    async def scenario(shards):
        monitor, client = await shards.to_primary(), await shards.to_primary()
        assert await monitor.ask("MONITOR") == b"OK"
        replies = await client.asks(*secret, ("GET", 'a"\n'))
        slow = await client.ask("SLOWLOG GET -1")
        shown = [await monitor.reply() for _ in range(4)]
        assert shown[-1].endswith(rb'"GET" "a\"\n"')
        assert slow[0][3] == [b"GET", b'a"\n']
        assert len(slow) > len(secret)
        assert "secret" not in repr(
            (replies, slow, shown, await client.asks("ACL LOG", "ACL LIST"))
        )

    Shards(2, nodes=1, options={**LONG, "slowlog-log-slower-than": "0"}).run(scenario)


def test_long_script_is_recorded_as_latency_spike():
    async def scenario(shards):
        client = await shards.to_primary()
        await client.asks(
            "CONFIG SET latency-monitor-threshold 1", ("EVAL", "for i=1,2e6 do end", 0)
        )
        ((event, _, ms, max_ms),) = await client.ask("LATENCY LATEST")
        assert (event, max_ms) == (b"command", ms)
        assert f"high {ms} ms".encode() in await client.ask("LATENCY GRAPH command")
        assert await client.asks("LATENCY RESET", "LATENCY HISTORY command") == [1, []]

    Shards(3, nodes=1).run(scenario)


def test_every_node_sends_keyspace_notifications_only_for_committed_writes():
    async def scenario(shards):
        primary = await shards.primary()
        listeners = {name: await shards.connect(name) for name in shards.names}
        for client in listeners.values():
            await client.ask("SUBSCRIBE __keyevent@0__:set")
        writer = await shards.connect(primary)
        await writer.ask("SET kept 1")
        assert {(await client.reply())[2] for client in listeners.values()} == {b"kept"}
        shards.cut_from_log(primary)
        assert await writer.ask("SET lost 1") == CLOSED
        assert {await client.reply(1) for client in listeners.values()} <= {TIMED_OUT, CLOSED}

    Shards(4, options={**SHORT, "notify-keyspace-events": "EA"}).run(scenario)


def test_client_pause_delays_writes_in_order_and_does_not_lose_the_lease():
    async def scenario(shards):
        primary = await shards.primary()
        operator, client = await shards.connect(primary), await shards.connect(primary)
        assert await operator.ask("CLIENT PAUSE 3000 WRITE") == b"OK"
        client.send("GET a", "SET a 1", "GET a")
        assert [await client.reply(), await client.reply(2)] == [None, TIMED_OUT]
        assert await operator.ask(("EVAL", "#!lua flags=no-writes\nreturn 1", 0)) == 1
        assert [await client.reply(), await client.reply()] == [b"OK", b"1"]
        assert await operator.ask("CLIENT PAUSE 500") == b"OK"
        assert await client.ask("GET a", within=0.4) is TIMED_OUT
        assert await client.reply() == b"1"
        assert len(shards.roles("primary")) == 1

    Shards(5, options=SHORT).run(scenario)


def test_a_key_that_expires_during_a_pause_is_deleted_and_counted_only_when_it_is_read():
    async def scenario(shards):
        client = await shards.to_primary()
        await client.asks("SET {t}a 1 PX 100", "SET {t}b 1 PX 100", "CLIENT PAUSE 9000 WRITE")
        await asyncio.sleep(0.5)
        assert await client.asks("DBSIZE", "GET {t}a", "DBSIZE") == [2, None, 1]
        assert b"expired_keys:1\r" in await client.ask("INFO stats")
        await client.ask("CLIENT UNPAUSE")
        await asyncio.sleep(0.1)
        assert b"expired_keys:2\r" in await client.ask("INFO stats")

    Shards(8, nodes=1, options=LONG).run(scenario)


def test_a_client_is_listed_as_blocked_only_when_its_command_has_begun():
    async def scenario(shards):
        operator, client = await shards.to_primary(), await shards.to_primary()
        await operator.ask("CLIENT PAUSE 300 WRITE")
        client.send("BLPOP jobs 0")
        for flagged in (False, True):
            assert await client.reply(0.2) is TIMED_OUT
            assert (b"flags=b" in await operator.ask("CLIENT LIST")) == flagged

    Shards(7, nodes=1, options=LONG).run(scenario)


def test_only_idle_clients_time_out():
    async def scenario(shards):
        idle, blocked, listener, busy = [await shards.to_primary() for _ in range(4)]
        await listener.ask("SUBSCRIBE news")
        blocked.send("BLPOP jobs 0")
        for _ in range(6):
            assert await busy.ask("GET a") is None
            await asyncio.sleep(0.5)
        assert [await t.reply(0.1) for t in (idle, blocked, listener)] == [
            CLOSED,
            TIMED_OUT,
            TIMED_OUT,
        ]

    Shards(6, nodes=1, options={**LONG, "timeout": "1"}).run(scenario)
