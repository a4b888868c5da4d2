"""Tests time slicing: a busy client must not starve other clients or lease renewal."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from harness.simulation.link import Delays
from targets.memorydb_py import entries
from targets.memorydb_py.node.expiry import (
    EXPIRED_BYTES,
    EXPIRED_ELEMENTS,
    MAX_EXPIRED_KEYS_PER_ENTRY,
)
from targets.memorydb_py.node.lease import LONG_LEASE_MARGIN_MS, LONG_WORK, WORK_MS
from tests.support.exploration import amount, soak
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.node.test_leases import only_one_serves
from tests.targets.memorydb_py.shards import ROUNDS, SHORT, NodeConnection, Shards

FIXED = Delays(low_ns=100_000, high_ns=100_001, slow_per_1024=0)
# The loop makes this script potentially long-running, so the primary first requests a long lease.
ANNOUNCED = ("EVAL", "for i = 1, 10 do end return 1", 0)


async def replies_of(talk: NodeConnection, count: int) -> list[Any]:
    return [await talk.reply() for _ in range(count)]


async def worst_ms(shards: Shards, during: asyncio.Future[Any]) -> float:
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
def test_a_long_pipeline_delays_nobody(command: str) -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        talk = await shards.connect(primary)
        count = amount(3000, 8000)
        talk.send(*[command] * count)
        replies = asyncio.ensure_future(replies_of(talk, count))
        assert await worst_ms(shards, replies) < 40
        assert replies.result() == [[] if "LRANGE" in command else replies.result()[0]] * count
        assert len(shards.roles("primary from")) == 1

    Shards("pipeline", options=SHORT, delays=FIXED).run(scenario)


def test_pipeline_log_backlog_is_bounded() -> None:
    """A lease renewal queues behind the backlog and must commit before the lease expires."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        talk = await shards.connect(primary)
        sha = await talk.ask(
            ("SCRIPT", "LOAD", f"return redis.call('SET', KEYS[1], '{'x' * 1000}')")
        )
        count = 3000
        talk.send(*[("EVALSHA", sha, 1, "{t}a")] * count)
        replies = asyncio.ensure_future(replies_of(talk, count))
        assert await worst_ms(shards, replies) < 300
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
        while not lease.outlasts(5_000_000, lambda: None):
            await asyncio.sleep(0.01)
        for _ in range(20):  # keep requesting long leases of the ordinary length
            lease.outlasts(LONG_WORK, lambda: None)
            await asyncio.sleep(0.2)
        found = [e for b in await shards.log() for e in entries.decode(b.payload)]
        lengths = [e.lease_ms for e in found if isinstance(e, entries.Renew)]
        assert max(lengths) > 4 * (WORK_MS + LONG_LEASE_MARGIN_MS)
        assert lengths[-1] == WORK_MS + LONG_LEASE_MARGIN_MS

    Shards("longest", options=SHORT).run(scenario)


def test_many_clients_share_a_turn() -> None:
    """With 100 long pipelines, no single client may use a whole time slice."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        talks = [await shards.connect(primary) for _ in range(100)]
        for talk in talks:
            talk.send(*["GET {t}a"] * 100)
        replies = asyncio.gather(*(replies_of(talk, 100) for talk in talks))
        assert await worst_ms(shards, replies) < 150

    Shards("clients", options=SHORT, delays=FIXED).run(scenario)


def test_keys_that_expire_together_go_in_few_entries() -> None:
    async def scenario(shards: Shards) -> None:
        talk = await shards.to_primary()
        count = 20 * MAX_EXPIRED_KEYS_PER_ENTRY
        await talk.asks(*[f"SET {{t}}{i} 1 PX 2000" for i in range(count)])
        await asyncio.sleep(4)
        assert await talk.ask("DBSIZE") == 0
        deletions = [e for e in await shards.effects() if e[0][0] == b"DEL"]
        assert sum(map(len, deletions)) == count
        assert len(deletions) < 40

    Shards("expiry").run(scenario)


def test_an_entry_of_expired_keys_is_bounded() -> None:
    """Bytes are limited because an entry cannot be split, elements because freeing them is slow."""

    async def scenario(shards: Shards) -> None:
        talk = await shards.to_primary()
        seconds, _ = await talk.ask("TIME")
        end = int(seconds) * 1000 + 5000
        for i in range(20):
            await talk.ask(("SET", f"{{t}}{i}" + "x" * 200_000, 1, "PXAT", end))
        for i in range(4):
            await talk.ask(("SADD", f"{{t}}s{i}", *range(4000)))
            await talk.ask(("PEXPIREAT", f"{{t}}s{i}", end))
        await asyncio.sleep(8)
        assert await talk.ask("DBSIZE") == 0
        deletions = [e for e in await shards.effects() if e[0][0] == b"DEL"]
        names = [key for entry in deletions for _, *keys in entry for key in keys]
        assert len(names) == len(set(names)) == 24
        for entry in deletions:
            keys = [key for _, *keys in entry for key in keys]
            assert sum(map(len, keys)) < 2 * EXPIRED_BYTES
            assert sum(4000 for key in keys if key.startswith(b"{t}s")) < 2 * EXPIRED_ELEMENTS
        assert len(deletions) > 4

    Shards("bounded", options=SHORT).run(scenario)


def test_the_lease_outlasts_the_expiry_of_a_big_key() -> None:
    async def scenario(shards: Shards) -> None:
        talk = await shards.to_primary()
        for i in range(0, 20_000, 500):
            await talk.ask(("SADD", "{t}big", *range(i, i + 500)))
        shard = shards.nodes[await shards.primary()].shard
        await talk.ask("PEXPIRE {t}big 200")
        assert shard.lease.long_until == 0
        await asyncio.sleep(1)
        assert await talk.ask("DBSIZE") == 0
        assert shard.lease.long_until > 0

    Shards("big", options=SHORT, delays=FIXED).run(scenario)


@pytest.mark.parametrize("work_ms", [1000, WORK_MS])
def test_the_lease_outlasts_an_atomic_command(work_ms: int) -> None:
    """A paused process stands in for a node that is busy with one long command."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        process, host = shards.processes[primary], shards.nodes[primary].host
        talk, other = await shards.connect(primary), await shards.connect(primary)
        assert await talk.ask(ANNOUNCED) == 1
        began = shards.now_ms()
        talk.send(ANNOUNCED)
        while shards.nodes[primary].shard.lease.until < host.lease_ns() + WORK_MS * 10**6:
            await asyncio.sleep(0.0001)
        shards.world.pause(process)
        other.send("SET {t}a 1")
        await asyncio.sleep(work_ms / 1000)
        shards.world.resume(process)
        assert await talk.reply() == 1
        assert await other.reply() == b"OK"
        assert shards.now_ms() - began < work_ms + 200
        assert len(shards.roles("primary from")) == 1

    Shards("work", options=SHORT, delays=FIXED).run(scenario)


@pytest.mark.parametrize("one_way_ms", [20, 170, 210])
def test_a_slow_log_delays_an_atomic_command_and_no_more(one_way_ms: int) -> None:
    """The long lease that the command waits for is not shortened before it is acknowledged."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        talk, other = await shards.connect(primary), await shards.connect(primary)
        for az in AZS:
            shards.slow(az, primary, one_way_ms / 1000)
            shards.slow(primary, az, one_way_ms / 1000)
        await asyncio.sleep(3)
        began = shards.now_ms()
        talk.send(ANNOUNCED)
        assert await talk.reply(5) == 1
        assert shards.now_ms() - began < 2 * one_way_ms + 30
        assert await other.ask("SET {t}a 1", 5) == b"OK", "the primary must keep its lease"
        assert len(shards.roles("primary from")) == 1

    Shards(f"slow/{one_way_ms}", options={}, delays=FIXED).run(scenario)


def test_a_primary_that_hangs_in_its_work_is_replaced_when_the_long_lease_ends() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        talk = await shards.connect(primary)
        assert await talk.ask(ANNOUNCED) == 1
        assert await talk.ask("SET {t}a 1") == b"OK"
        shards.world.pause(shards.processes[primary])
        began = shards.now_ms()
        successor = await shards.primary(within=20)
        assert successor != primary
        assert (
            (WORK_MS + LONG_LEASE_MARGIN_MS)
            < shards.now_ms() - began
            < 1.6 * (WORK_MS + LONG_LEASE_MARGIN_MS)
        )
        assert await (await shards.connect(successor)).ask("GET {t}a") == b"1"

    Shards("hang", options=SHORT, delays=FIXED).run(scenario)


def test_soon_after_its_work_a_primary_is_replaced_as_fast_as_ever() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        assert await (await shards.connect(primary)).ask(ANNOUNCED) == 1
        await asyncio.sleep(1)
        shards.kill(primary)
        began = shards.now_ms()
        await shards.primary()
        assert shards.now_ms() - began < 1000

    Shards("after", options=SHORT, delays=FIXED).run(scenario)


def test_a_script_that_can_not_take_long_waits_for_no_lease() -> None:
    release = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end"

    async def scenario(shards: Shards) -> None:
        talk = await shards.to_primary()
        assert await talk.ask("SET {t}lock me") == b"OK"
        assert await talk.ask(("EVAL", release, 1, "{t}lock", "me")) == 1
        shard = shards.nodes[await shards.primary()].shard
        assert shard.lease.long_until == 0
        await talk.asks(*[("SADD", "{t}big", *range(i, i + 500)) for i in range(0, 20_000, 500)])
        await talk.ask("SPOP {t}big")
        assert shard.lease.long_until == 0
        await talk.ask("SPOP {t}big 15000")
        assert shard.lease.long_until > 0, "a command on many elements needs a long lease"

    Shards("brief").run(scenario)


def test_version_1_nodes_request_no_long_leases() -> None:
    """Replicas of engine version 1 ignore the lease duration in a renewal entry."""

    async def scenario(shards: Shards) -> None:
        talk = await shards.to_primary()
        assert await talk.ask(ANNOUNCED) == 1
        assert await talk.ask("SET {t}a 1") == b"OK"
        await asyncio.sleep(1)
        found = [e for b in await shards.log() for e in entries.decode(b.payload)]
        renewals = [e for e in found if isinstance(e, entries.Renew)]
        assert renewals
        assert {e.lease_ms for e in renewals} == {300}

    Shards("old", options={**SHORT, "engine-version": "1"}).run(scenario)


def test_the_first_lease_is_as_long_as_its_own_node_says() -> None:
    """The replicas have shorter leases, and the primary is partitioned before its first renewal."""

    async def scenario(shards: Shards) -> None:
        shards.kill(*shards.names)
        shards.start_node("n1", **{"lease-ms": "3000", "backoff-ms": "4600"})
        while "n1" not in shards.serving():
            await asyncio.sleep(0.001)
        shards.start_node("n2")
        shards.start_node("n3")
        watch = asyncio.create_task(only_one_serves(shards))
        await asyncio.sleep(0.3)
        shards.cut_from_log("n1")
        began = shards.now_ms()
        while "n1" in shards.serving() or not shards.serving():
            assert shards.now_ms() < began + 20_000
            await asyncio.sleep(0.01)
        assert not watch.done()

    Shards("options", options=SHORT, delays=FIXED).run(scenario)


@pytest.mark.parametrize("ppm", [soak(0), 190_000])
def test_shorter_lease_applies_before_renewal_is_sent(ppm: int) -> None:
    """A replica that observes a short renewal bases its backoff on that short lease.

    The primary must therefore shorten its lease even if it never learns that the renewal committed.
    """

    async def scenario(shards: Shards) -> None:
        watch = asyncio.create_task(only_one_serves(shards))
        for name in shards.names:
            machine = shards.world.machines[f"m{name[1:]}"]
            shards.world.drift(machine, -ppm if name == await shards.primary() else ppm)
        for i in range(ROUNDS):
            primary = await shards.primary()
            talk = await shards.connect(primary)
            assert await talk.ask(ANNOUNCED) == 1
            await asyncio.sleep(0.1)
            shards.hold(primary)  # the primary can send renewals, but receives no acknowledgements
            await asyncio.sleep((0.1, 0.3, 0.6)[i % 3])
            shards.cut_from_log(primary)
            async with asyncio.timeout(12):
                while shards.serving() in ([], [primary]):
                    await asyncio.sleep(0.01)
            shards.release()
            await shards.settled()
            talk.close()
        assert len(shards.roles("primary from")) > ROUNDS // 2
        if watch.done():
            watch.result()

    Shards(f"shorter/{ppm}", delays=FIXED, options={}).run(scenario)
