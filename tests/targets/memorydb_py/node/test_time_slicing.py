"""Tests time slicing: a busy client must not starve other clients or lease renewal."""

import asyncio
from typing import Any

import pytest

from harness.simulation.link import Delays
from targets.memorydb_py import entries
from targets.memorydb_py.thresholds import DEFAULTS
from tests.support.exploration import amount, soak
from tests.support.memorydb.shard_operations import assert_single_primary_forever
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.shards import ROUNDS, SHORT, NodeConnection, Shards

pytestmark = pytest.mark.system

CONSTANT_DELAYS = Delays(low_ns=100_000, high_ns=100_001, slow_per_1024=0)
SLOW_FREEING = {"long-work-elements": "150"}  # the work of freeing a set of 10,000 members
# The script builds a large string in one call, so the primary first extends its lease.
LONG_LEASE_SCRIPT = ("EVAL", "string.rep(string.rep('x', 1024), 5000) return 1", 0)


async def read_replies(client: NodeConnection, count: int) -> list[Any]:
    return [await client.reply() for _ in range(count)]


async def max_read_latency_ms(shards: Shards, during: asyncio.Future[Any]) -> float:
    """Send GETs on a new connection until `during` completes; return the highest latency."""
    other = await shards.to_primary()
    worst = 0.0
    while not during.done():
        began = shards.now_ms()
        assert await other.ask("GET {t}other") is None
        worst = max(worst, shards.now_ms() - began)
        await asyncio.sleep(0.001)
    return worst


@pytest.mark.parametrize("command", ["SET {t}a 1", "GET {t}a", "LRANGE {t}a 0 -1"])
def test_a_long_pipeline_does_not_starve_other_clients(command: str) -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        count = amount(3000, 8000)
        client.send(*[command] * count)
        replies = asyncio.ensure_future(read_replies(client, count))
        assert await max_read_latency_ms(shards, replies) < 40
        assert replies.result() == [[] if "LRANGE" in command else replies.result()[0]] * count
        assert len(shards.roles("primary from")) == 1

    Shards("pipeline", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


def test_pipeline_log_backlog_is_bounded() -> None:
    """A lease renewal queues behind pending writes, and must commit before the lease ends."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        sha = await client.ask(
            ("SCRIPT", "LOAD", f"return redis.call('SET', KEYS[1], '{'x' * 1000}')")
        )
        count = 3000
        client.send(*[("EVALSHA", sha, 1, "{t}a")] * count)
        replies = asyncio.ensure_future(read_replies(client, count))
        assert await max_read_latency_ms(shards, replies) < 300
        assert replies.result() == [b"OK"] * count
        assert len(shards.roles("primary from")) == 1

    slow = Delays(low_ns=100_000, high_ns=100_001, slow_per_1024=0, bytes_per_s=2_000_000)
    Shards("slow log", options=SHORT, delays=slow).run(scenario)


def test_continuous_writer_does_not_starve_other_writers() -> None:
    """When two clients wait for the log, the pipelining client must not always resume first."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        for az in AZS:
            shards.world.network.link(primary, az).shape(0, 0, 10_000_000)
        hog, other = await shards.connect(primary), await shards.connect(primary)
        hog.send(*[("SET", "{t}a", "x" * 10_000)] * 600)
        for _ in range(60):
            assert await hog.reply() == b"OK"
        began = shards.now_ms()
        assert await other.ask("SET {t}b 1") == b"OK"
        assert shards.now_ms() - began < 250
        assert {await hog.reply() for _ in range(540)} == {b"OK"}

    fast = Delays(low_ns=100_000, high_ns=100_001, slow_per_1024=0, bytes_per_s=1_000_000_000)
    Shards("hog", options=SHORT, delays=fast).run(scenario)


def test_a_very_long_command_lengthens_only_its_own_lease() -> None:
    async def scenario(shards: Shards) -> None:
        lease = shards.nodes[await shards.primary()].shard.lease
        while not lease.covers_work_or_extend(5_000_000, lambda: None):
            await asyncio.sleep(0.01)
        # keep requesting extended leases, but only of the minimum extended length
        for _ in range(20):
            lease.covers_work_or_extend(DEFAULTS.long_work_elements, lambda: None)
            await asyncio.sleep(0.2)
        found = [e for b in await shards.log() for e in entries.decode(b.payload)]
        lengths = [e.lease_ms for e in found if isinstance(e, entries.Renew)]
        assert max(lengths) > 4 * (DEFAULTS.long_work_min_ms + DEFAULTS.long_lease_margin_ms)
        assert lengths[-1] == DEFAULTS.long_work_min_ms + DEFAULTS.long_lease_margin_ms

    Shards("longest", options=SHORT).run(scenario)


def test_many_pipelining_clients_share_a_time_slice() -> None:
    """With 100 long pipelines, no one client may use all the time of an event loop iteration."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        clients = [await shards.connect(primary) for _ in range(100)]
        for client in clients:
            client.send(*["GET {t}a"] * 100)
        replies = asyncio.gather(*(read_replies(client, 100) for client in clients))
        assert await max_read_latency_ms(shards, replies) < 150

    Shards("clients", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


def test_keys_that_expire_together_are_deleted_in_few_log_entries() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        count = 20 * DEFAULTS.expiry_entry_keys
        await client.asks(*[f"SET {{t}}{i} 1 PX 2000" for i in range(count)])
        await asyncio.sleep(4)
        assert await client.ask("DBSIZE") == 0
        deletions = [e for e in await shards.effects() if e[0][0] == b"DEL"]
        assert sum(map(len, deletions)) == count
        assert len(deletions) < 40

    Shards("expiry").run(scenario)


def test_rare_expiry_cycles_finish_work_that_needs_a_long_lease() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        await client.asks("RPUSH big 1 2 3 4 5", "PEXPIRE big 600")
        await asyncio.sleep(3)
        assert [e for e in await shards.effects() if e[0][0] == b"DEL"]

    options = {
        "expiry-cycle-percent": "4",
        "long-work-elements": "3",
        "long-renewal-period-ms": "30",
        "long-work-min-ms": "220",
        "lease-ms": "200",
        "backoff-ms": "350",
    }
    Shards("expiry", options=options).run(scenario)


def test_an_entry_of_expired_keys_is_bounded() -> None:
    """A log entry that deletes expired keys is limited in bytes and in collection elements.

    Bytes are limited because an entry cannot be split, elements because freeing them is slow.
    """

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        seconds, _ = await client.ask("TIME")
        end = int(seconds) * 1000 + 5000
        for i in range(20):
            await client.ask(("SET", f"{{t}}{i}" + "x" * 200_000, 1, "PXAT", end))
        for i in range(4):
            await client.ask(("SADD", f"{{t}}s{i}", *range(4000)))
            await client.ask(("PEXPIREAT", f"{{t}}s{i}", end))
        await asyncio.sleep(8)
        assert await client.ask("DBSIZE") == 0
        deletions = [e for e in await shards.effects() if e[0][0] == b"DEL"]
        names = [key for entry in deletions for _, *keys in entry for key in keys]
        assert len(names) == len(set(names)) == 24
        for entry in deletions:
            keys = [key for _, *keys in entry for key in keys]
            assert sum(map(len, keys)) < 2 * DEFAULTS.expiry_entry_bytes
            assert sum(key.startswith(b"{t}s") for key in keys) <= 2
        assert len(deletions) > 4

    Shards("bounded", options=SHORT | SLOW_FREEING).run(scenario)


def test_the_lease_outlasts_the_expiry_of_a_big_key() -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for i in range(0, 20_000, 500):
            await client.ask(("SADD", "{t}big", *range(i, i + 500)))
        shard = shards.nodes[await shards.primary()].shard
        await client.ask("PEXPIRE {t}big 200")
        assert shard.lease.long_until == 0
        await asyncio.sleep(1)
        assert await client.ask("DBSIZE") == 0
        assert shard.lease.long_until > 0

    Shards("big", options=SHORT | SLOW_FREEING, delays=CONSTANT_DELAYS).run(scenario)


@pytest.mark.parametrize("work_ms", [1000, DEFAULTS.long_work_min_ms])
def test_the_lease_outlasts_an_atomic_command(work_ms: int) -> None:
    """A paused process stands in for a node that is busy with one long command."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        process, host = shards.processes[primary], shards.nodes[primary].host
        client, other = await shards.connect(primary), await shards.connect(primary)
        assert await client.ask(LONG_LEASE_SCRIPT) == 1
        began = shards.now_ms()
        client.send(LONG_LEASE_SCRIPT)
        while (
            shards.nodes[primary].shard.lease.until
            < host.lease_ns() + DEFAULTS.long_work_min_ms * 10**6
        ):
            await asyncio.sleep(0.0001)
        shards.world.pause(process)
        other.send("SET {t}a 1")
        await asyncio.sleep(work_ms / 1000)
        shards.world.resume(process)
        assert await client.reply() == 1
        assert await other.reply() == b"OK"
        assert shards.now_ms() - began < work_ms + 200
        assert len(shards.roles("primary from")) == 1

    Shards("work", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


@pytest.mark.parametrize("one_way_ms", [20, 170, 210])
def test_slow_log_delays_an_atomic_command_by_only_one_round_trip(one_way_ms: int) -> None:
    """The command waits for a lease extension, which is not shortened before it commits."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client, other = await shards.connect(primary), await shards.connect(primary)
        for az in AZS:
            shards.slow(az, primary, one_way_ms / 1000)
            shards.slow(primary, az, one_way_ms / 1000)
        await asyncio.sleep(3)
        began = shards.now_ms()
        client.send(LONG_LEASE_SCRIPT)
        assert await client.reply(5) == 1
        assert shards.now_ms() - began < 2 * one_way_ms + 30
        assert await other.ask("SET {t}a 1", 5) == b"OK", "the primary must keep its lease"
        assert len(shards.roles("primary from")) == 1

    Shards(f"slow/{one_way_ms}", options={}, delays=CONSTANT_DELAYS).run(scenario)


def test_primary_that_hangs_under_a_long_lease_is_replaced_when_the_lease_ends() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        assert await client.ask(LONG_LEASE_SCRIPT) == 1
        assert await client.ask("SET {t}a 1") == b"OK"
        shards.world.pause(shards.processes[primary])
        began = shards.now_ms()
        successor = await shards.primary(within=20)
        assert successor != primary
        assert (
            (DEFAULTS.long_work_min_ms + DEFAULTS.long_lease_margin_ms)
            < shards.now_ms() - began
            < 1.6 * (DEFAULTS.long_work_min_ms + DEFAULTS.long_lease_margin_ms)
        )
        assert await (await shards.connect(successor)).ask("GET {t}a") == b"1"

    Shards("hang", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


def test_failover_time_returns_to_normal_soon_after_a_long_command() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        assert await (await shards.connect(primary)).ask(LONG_LEASE_SCRIPT) == 1
        await asyncio.sleep(1)
        shards.kill(primary)
        began = shards.now_ms()
        await shards.primary()
        assert shards.now_ms() - began < 1000

    Shards("after", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


def test_short_scripts_and_commands_request_no_long_lease() -> None:
    release = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end"

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        assert await client.ask("SET {t}lock me") == b"OK"
        assert await client.ask(("EVAL", release, 1, "{t}lock", "me")) == 1
        shard = shards.nodes[await shards.primary()].shard
        assert shard.lease.long_until == 0
        await client.asks(*[("SADD", "{t}big", *range(i, i + 500)) for i in range(0, 20_000, 500)])
        await client.ask("SPOP {t}big")
        assert shard.lease.long_until == 0
        await client.ask("SPOP {t}big 15000")
        assert shard.lease.long_until > 0, "a command on many elements needs a long lease"

    Shards("brief").run(scenario)


@pytest.mark.parametrize(
    "commands",
    [
        ["CLUSTER COUNTKEYSINSLOT 0"],
        ["CLUSTER GETKEYSINSLOT 0 1"],
        ["DEBUG DIGEST"],
        ["MULTI", "CLUSTER COUNTKEYSINSLOT 0", "EXEC"],
        [("EVAL", "return redis.call('CLUSTER', 'COUNTKEYSINSLOT', 0)", 0)],
    ],
)
def test_node_command_that_visits_all_keys_waits_for_a_long_lease(commands: list[Any]) -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        lease = shards.nodes[await shards.primary()].shard.lease
        await client.ask(("MSET", *(f"{{t}}{i}" for i in range(400))))
        assert lease.long_until == 0
        assert isinstance((await client.asks(*commands))[-1], int | list | bytes)
        assert lease.long_until > 0

    options = {"long-work-elements": "20", "long-work-min-ms": "900", "long-work-max-ms": "900"}
    Shards("own", nodes=1, options=SHORT | options).run(scenario)


@pytest.mark.parametrize(
    "command", ["SET big 1", ("ZADD", "other", *[1] * 10_000)], ids=["SET", "ZADD"]
)
def test_fast_command_on_many_members_waits_for_a_long_lease(command: Any) -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        lease = shards.nodes[await shards.primary()].shard.lease
        await client.asks(("ZADD", "big", *range(6000)), "ZREVRANGE big 0 9")
        assert lease.long_until == 0
        assert await client.ask(command) in (b"OK", 1)
        assert lease.long_until > 0

    Shards("fast", nodes=1, options=SHORT | SLOW_FREEING).run(scenario)


@pytest.mark.parametrize(
    ("has_expired", "commands", "is_slow"),
    [
        (False, ["EXPIRE big 0"], True),
        (False, ["EXPIREAT big 1"], True),
        (False, ["MULTI", "PEXPIRE big -1", "EXEC"], True),
        (False, [("EVAL", "redis.call('PEXPIREAT', 'big', 1)", 0)], True),
        (False, ["EXPIRE big 9", "EXPIRE big soon", "ZCARD big", "ZRANGE big 0 9"], False),
        (False, ["XREAD COUNT 1 big", ("EVAL", "redis.call('XREAD', 1, 2, 3)", 0)], False),
        (True, ["GET big"], True),
        (True, ["EXISTS {big}other big"], True),
        (True, ["ZRANGE big 0 9"], True),
    ],
)
def test_command_that_expires_a_big_key_waits_for_a_long_lease(
    has_expired: bool, commands: list[Any], is_slow: bool
) -> None:
    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        node = shards.nodes[await shards.primary()]
        await client.ask(("ZADD", "big", *range(6000)))
        if has_expired:
            node.engine.keys.expires[b"big"] = 1  # not in the heap, so active expiry misses it
        await client.asks(*commands)
        assert (node.shard.lease.long_until > 0) == is_slow
        assert (b"big" not in node.engine.keys) == is_slow

    Shards("expire", nodes=1, options=SHORT | SLOW_FREEING).run(scenario)


def test_version_1_nodes_request_no_long_leases() -> None:
    """Replicas that run version 1 of the command engine ignore a lease renewal's duration."""

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        assert await client.ask(LONG_LEASE_SCRIPT) == 1
        assert await client.ask("SET {t}a 1") == b"OK"
        await asyncio.sleep(1)
        found = [e for b in await shards.log() for e in entries.decode(b.payload)]
        renewals = [e for e in found if isinstance(e, entries.Renew)]
        assert renewals
        assert {e.lease_ms for e in renewals} == {300}

    Shards("old", options={**SHORT, "engine-version": "1"}).run(scenario)


def test_replicas_respect_the_first_lease_duration_announced_by_the_primary() -> None:
    """The replicas have shorter leases, and the primary is partitioned before its first renewal."""

    async def scenario(shards: Shards) -> None:
        shards.kill(*shards.names)
        shards.start_node("n1", **{"lease-ms": "3000", "backoff-ms": "4600"})
        while "n1" not in shards.serving():
            await asyncio.sleep(0.001)
        shards.start_node("n2")
        shards.start_node("n3")
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        await asyncio.sleep(0.3)
        shards.cut_from_log("n1")
        began = shards.now_ms()
        while "n1" in shards.serving() or not shards.serving():
            assert shards.now_ms() < began + 20_000
            await asyncio.sleep(0.01)
        assert not watchdog.done()

    Shards("options", options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


@pytest.mark.parametrize("ppm", [soak(0), 190_000])
def test_shorter_lease_applies_before_renewal_is_sent(ppm: int) -> None:
    """A replica that observes a short lease renewal waits only for that lease to expire.

    The primary must therefore shorten its lease even if it never learns that the renewal committed.
    """

    async def scenario(shards: Shards) -> None:
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        for name in shards.names:
            machine = shards.world.machines[f"m{name[1:]}"]
            shards.world.drift(machine, -ppm if name == await shards.primary() else ppm)
        for i in range(ROUNDS):
            primary = await shards.primary()
            client = await shards.connect(primary)
            assert await client.ask(LONG_LEASE_SCRIPT) == 1
            await asyncio.sleep(0.1)
            # the primary can send lease renewals, but receives no acknowledgements
            shards.hold(primary)
            await asyncio.sleep((0.1, 0.3, 0.6)[i % 3])
            shards.cut_from_log(primary)
            async with asyncio.timeout(12):
                while shards.serving() in ([], [primary]):
                    await asyncio.sleep(0.01)
            shards.release()
            await shards.settled()
            client.close()
        assert len(shards.roles("primary from")) > ROUNDS // 2
        if watchdog.done():
            watchdog.result()

    Shards(f"shorter/{ppm}", delays=CONSTANT_DELAYS, options={}).run(scenario)
