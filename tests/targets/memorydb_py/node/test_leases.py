"""Leases and elections: at most one node serves, a demoted primary discards uncommitted writes, and
the shard recovers."""

import asyncio
import itertools
import random
from typing import Any

import hiredis
import msgspec
import pytest

from harness.host import Disk
from harness.simulation.link import Delays
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.node.election import PrimaryElection
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.node.settings import Settings
from tests.support.exploration import seeds
from tests.support.memorydb.shard_operations import assert_single_primary_forever
from tests.targets.memorydb_py.shards import AZS, CLOSED, LONG, ROUNDS, SHORT, TIMED_OUT, Shards

LEASE_MS, BACKOFF_MS = 300, 500
# Time allowed for an election: the jitter, the polling interval, reading the log's tail, and one
# append.
ELECTION_MS = 250
CONSTANT_DELAYS = Delays(low_ns=1_000_000, high_ns=1_000_001, slow_per_1024=0)


def is_error(reply: Any, code: str) -> bool:
    return isinstance(reply, hiredis.ReplyError) and str(reply).startswith(code)


@pytest.mark.system
def test_uncommitted_write_is_never_visible_on_any_node() -> None:
    """The write must stay invisible both before and after the failover."""

    async def scenario(shards: Shards) -> None:
        for i in range(ROUNDS):
            primary = await shards.primary()
            client, reader = await shards.connect(primary), await shards.connect(primary)
            readers = [await shards.connect(n, "READONLY") for n in await shards.replicas()]
            shards.cut_from_log(primary)
            client.send(f"SET {{t}}a{i} lost")
            await asyncio.sleep(0.01)
            reader.send(f"GET {{t}}a{i}")
            for _ in range(30):
                await asyncio.sleep(0.05)
                for each in readers:
                    assert await each.ask(f"EXISTS {{t}}a{i}") == 0
            successor = await shards.primary()
            assert successor != primary
            assert await (await shards.connect(successor)).ask(f"EXISTS {{t}}a{i}") == 0
            shards.release()
            assert await client.reply() is CLOSED
            assert await reader.reply() is CLOSED
            await shards.settled()
            old = await shards.connect(primary, "READONLY")
            assert await old.ask(f"EXISTS {{t}}a{i}") == 0

    Shards(21, options=SHORT).run(scenario)


@pytest.mark.system
def test_primary_whose_append_is_refused_steps_down_and_rebuilds() -> None:
    """The primary steps down at once and disconnects clients that are waiting for a reply.

    It then rebuilds its state from the log, which discards the writes that it had executed but not
    committed.
    """

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        shard = shards.nodes[primary].shard
        engine = shards.nodes[primary].engine
        waiting, idle = await shards.connect(primary), await shards.connect(primary)
        popper = await shards.connect(primary)
        assert await waiting.ask("SET {t}kept 1") == b"OK"
        popper.send("BLPOP {t}nothing 0")
        intruder = await shards.user("intruder", "m2")
        tail = await intruder.tail()
        n = tail.n + 1
        shards.hold(primary)  # keeps the primary from learning of the new leader
        await asyncio.sleep(0.01)
        leader_entry = entries.encode_control(entries.Leader("intruder", 1, 1))
        await intruder.append(tail, Batch(n, n, n, leader_entry))
        waiting.send("SET {t}gone 1")
        await asyncio.sleep(0.02)
        waiting.send("INCR {t}gone")  # another batch, which is refused with the first one
        await asyncio.sleep(0.03)
        shards.release()
        began = shards.now_ms()
        assert await waiting.reply() is CLOSED
        assert shards.now_ms() - began < 1000
        assert is_error(await popper.reply(), "UNBLOCKED")
        assert shard.role == "replica"
        while not shard.follower.ready:
            await asyncio.sleep(0.001)
        assert list(engine.keys) == [b"{t}kept"]
        await idle.ask("READONLY")
        assert await idle.ask("GET {t}gone") is None

    Shards(22).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1))
def test_write_that_gets_an_error_reply_is_never_committed(seed: int) -> None:
    """Over repeated demotions every write is acknowledged and committed, refused and not executed,
    or of unknown outcome."""
    rng = random.Random(seed)
    replies: dict[str, Any] = {}

    async def writer(shards: Shards, name: str) -> None:
        for i in range(10_000):
            key = f"{{t}}{name}.{i}"
            try:
                client = await shards.connect(rng.choice(shards.names))
                replies[key] = await client.ask(f"SET {key} 1", within=3)
                client.close()
                await asyncio.sleep(rng.random() * 0.01)
            except OSError:
                await asyncio.sleep(0.01)

    async def scenario(shards: Shards) -> None:
        writers = [asyncio.create_task(writer(shards, f"w{i}")) for i in range(3)]
        for round in range(ROUNDS):
            await asyncio.sleep(rng.random() * 0.3)
            primary = await shards.primary()
            shards.cut_from_log(primary)
            # The first partition outlasts the lease, so that some outcomes are unknown.
            await asyncio.sleep(rng.random() if round else 2)
            shards.release()
        await asyncio.sleep(1)
        for each in writers:
            each.cancel()
        await asyncio.sleep(2)
        committed = {e[0][1].decode() for e in await shards.effects()}
        outcomes = {"ok": 0, "refused": 0, "unknown": 0}
        for key, reply in replies.items():
            if reply == b"OK":
                outcomes["ok"] += 1
                assert key in committed
            elif isinstance(reply, hiredis.ReplyError):
                outcomes["refused"] += 1
                assert str(reply).split()[0] in ("MOVED", "CLUSTERDOWN", "LOADING", "READONLY")
                assert key not in committed
            else:
                outcomes["unknown"] += 1
        assert all(outcomes.values()), outcomes

    Shards(f"24/{seed}", options=SHORT).run(scenario)


@pytest.mark.system
def test_requests_queued_during_primary_pause_get_no_stale_reply() -> None:
    """The lease is checked after a request was received and before it is executed, so requests
    queued during a pause get no stale reply."""

    async def scenario(shards: Shards) -> None:
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        for i in range(ROUNDS):
            primary = await shards.primary()
            process = shards.processes[primary]
            reader, writer = await shards.connect(primary), await shards.connect(primary)
            assert await writer.ask(f"SET {{t}}a old{i}") == b"OK"
            shards.world.pause(process)
            reader.send("GET {t}a")
            writer.send("SET {t}a zombie")
            await asyncio.sleep((BACKOFF_MS + ELECTION_MS) / 1000)
            successor = await shards.primary()
            client = await shards.connect(successor)
            assert await client.ask(f"SET {{t}}a new{i}") == b"OK"
            shards.world.resume(process)
            for each in (reader, writer):
                reply = await each.reply(2)
                assert (
                    reply is CLOSED or is_error(reply, "MOVED") or is_error(reply, "CLUSTERDOWN")
                ), reply
            await shards.settled()
            assert await client.ask("GET {t}a") == b"new%d" % i
            client.close()
        assert not watchdog.done()

    Shards(25, options=SHORT).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("nodes", [1, 2])
def test_failover_without_a_replica_is_refused_and_the_primary_keeps_its_lease(nodes: int) -> None:
    """Regression test: FAILOVER replied OK and left the shard without a primary.

    The outage lasted for the backoff, the time that a node waits before an election.
    """

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        shards.kill(*[name for name in shards.names if name != primary])
        await asyncio.sleep(1)
        client = await shards.connect(primary)
        assert "requires connected replicas" in str(await client.ask("FAILOVER"))
        assert await client.ask("SET a 1") == b"OK"

    Shards("alone", nodes=nodes, options=SHORT).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("renewed", [True, False])
def test_a_command_waits_for_a_late_lease_renewal(renewed: bool) -> None:
    """Regression test: on a busy machine, a late renewal caused needless CLUSTERDOWN errors.

    No other node could be the primary yet. A command in the middle of a pipeline was refused while
    later commands were executed.
    """

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        # the primary can send lease renewals, but receives no acknowledgements
        shards.hold(primary)
        await asyncio.sleep(0.31)
        client.send("SET a 1", "WAIT 0 100")
        assert await client.reply(0.03) is TIMED_OUT
        if renewed:
            shards.release()
            assert await client.reply() == b"OK"
            assert isinstance(await client.reply(), int)
            assert len(shards.roles("primary from")) == 1
        else:
            assert "CLUSTERDOWN" in str(await client.reply(1.5))
            assert await client.reply() is CLOSED, "the second command must not be executed"
            shards.release()

    Shards("late", options={"lease-ms": "300", "backoff-ms": "1500"}).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize(("renewed", "role"), [(True, b"master"), (False, b"slave")])
def test_role_command_waits_for_the_outcome_of_a_late_renewal(renewed, role):
    async def scenario(shards):
        primary = await shards.primary()
        client = await shards.connect(primary)
        shards.hold(primary)
        await asyncio.sleep(0.31)
        assert await client.ask("ROLE", within=0.03) is TIMED_OUT
        if renewed:
            shards.release()
        assert (await client.reply(1.5))[0] == role
        shards.release()

    Shards("late", options={"lease-ms": "300", "backoff-ms": "1500"}).run(scenario)


@pytest.mark.system
def test_pauses_that_end_near_lease_expiry_cause_no_stale_reads() -> None:
    """After pauses of random length, no reply is older than the last write acknowledged before its
    request."""
    rng = random.Random(250)

    async def scenario(shards: Shards) -> None:
        last = 0
        for _ in range(ROUNDS * 2):
            primary = await shards.primary()
            readers = [await shards.connect(primary) for _ in range(5)]
            shards.world.pause(shards.processes[primary])
            for each in readers[:2]:
                each.send("GET {t}a")
            await asyncio.sleep(rng.randint(LEASE_MS // 2, 2 * BACKOFF_MS) / 1000)
            written = last
            others = [n for n in shards.names if n != primary]
            for name in others:
                if shards.nodes[name].shard.serves():
                    client = await shards.connect(name)
                    if await client.ask(f"SET {{t}}a {last + 1}") == b"OK":
                        written = last + 1
            for each in readers[2:]:
                each.send("GET {t}a")
            shards.world.resume(shards.processes[primary])
            for i, each in enumerate(readers):
                reply = await each.reply(2)
                if isinstance(reply, bytes) and reply != CLOSED:
                    assert int(reply) >= (last if i < 2 else written)
            last = written
            await shards.settled()
            client = await shards.to_primary()
            last += 1
            assert await client.ask(f"SET {{t}}a {last}") == b"OK"
        assert last > ROUNDS

    Shards(26, options=SHORT).run(scenario)


@pytest.mark.system
def test_primary_partitioned_from_log_serves_committed_keys_until_its_lease_ends() -> None:
    """Reads of committed keys succeed until the lease ends, while writes wait.

    The lease is measured from the moment before its renewal was sent.
    """

    async def scenario(shards: Shards) -> None:
        for _ in range(ROUNDS):
            primary = await shards.primary()
            writer, reader = await shards.connect(primary), await shards.connect(primary)
            assert await writer.ask("SET {t}a 1") == b"OK"
            shards.cut_from_log(primary)
            partitioned_at_ms = shards.now_ms()
            writer.send("SET {t}b 1")
            last_reply_ms = partitioned_at_ms
            while True:
                reply = await reader.ask("GET {t}a")
                if reply != b"1":
                    break
                last_reply_ms = shards.now_ms()
                await asyncio.sleep(0.001)
            # The last renewal was sent at most a quarter of a lease before the partition.
            assert LEASE_MS * 0.7 <= last_reply_ms - partitioned_at_ms <= LEASE_MS + 3, (
                last_reply_ms - partitioned_at_ms
            )
            assert is_error(reply, "CLUSTERDOWN") or is_error(reply, "MOVED") or reply is CLOSED
            assert await writer.reply(0.01) is TIMED_OUT
            shards.release()
            await shards.settled()

    Shards(27, options=SHORT, delays=CONSTANT_DELAYS).run(scenario)


def test_backoff_must_exceed_the_lease_under_maximum_clock_drift() -> None:
    """Settings whose leases could overlap, given the clock drift allowed, are refused."""
    Settings.parse({})
    assert Settings().backoff_ms >= (600 / 0.8 + 20) * 1.2
    with pytest.raises(ValueError, match="backoff-ms=600: must be at least 924 "):
        Settings.parse({"backoff-ms": "600"})
    with pytest.raises(ValueError, match="must be at least"):
        Settings.parse({"lease-ms": "900"})
    Settings.parse({"backoff-ms": "620", "drift-percent": "0"})
    with pytest.raises(ValueError, match="must be at least"):
        Settings.parse({"backoff-ms": "619", "drift-percent": "0"})


@pytest.mark.system
@pytest.mark.parametrize("fresh", [False, True])
def test_replica_waits_full_backoff_before_campaigning(fresh: bool) -> None:
    """The wait before an election (backoff) counts from the last observed lease renewal.

    For a replica that has observed none, it counts from the replica's start. The clocks drift by
    nearly the maximum allowed, in opposite directions.
    """

    async def scenario(shards: Shards) -> None:
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        for round in range(ROUNDS):
            primary = await shards.primary()
            for i, name in enumerate(shards.names):
                ppm = 190_000 if (i + round) % 2 else -190_000
                shards.world.drift(shards.processes[name].machine, ppm)
            others = [n for n in shards.names if n != primary]
            if fresh:
                shards.kill(*others)
                shards.start_node(others[0])
                while not getattr(shards.nodes.get(others[0]), "shard", None):
                    await asyncio.sleep(0.001)
                await asyncio.sleep(0.2)
            shards.cut_from_log(primary)
            began = shards.now_ms()
            while not any(shards.nodes[n].shard.serves() for n in others if n in shards.nodes):
                await asyncio.sleep(0.001)
            took = shards.now_ms() - began
            assert took >= BACKOFF_MS * 0.8 - LEASE_MS / 4 / 0.8 - 5, took
            shards.release()
            if fresh:
                shards.start_node(others[1])
            await shards.settled()
        assert not watchdog.done()

    # Replicas wait long enough before an election to tolerate a clock drift of 20 %.
    Shards(28, options=SHORT | {"backoff-ms": "520"}).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(4))
def test_the_first_primary_of_a_shard_waits_for_no_lease(seed: int) -> None:
    """While the log is empty, no node can hold a lease, so the nodes campaign at once.

    Exactly one of the concurrent candidates must win.
    """

    async def scenario(shards: Shards) -> None:
        for az in AZS:
            shards.start(az, create=True)
        await asyncio.sleep(2)
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        began = shards.now_ms()
        for name in shards.names:
            shards.start_node(name)
        await shards.primary()
        assert shards.now_ms() - began < BACKOFF_MS / 2
        await shards.settled()
        assert len(shards.roles("primary")) == 1
        assert not watchdog.done()

    Shards(seed, options=SHORT).run(scenario, begin=False)


@pytest.mark.system
def test_restarted_replica_waits_a_full_backoff_without_observing_a_renewal() -> None:
    """The lease may have been renewed just before the replica started."""

    async def scenario(shards: Shards) -> None:
        for _ in range(ROUNDS):
            primary = await shards.primary()
            others = [n for n in shards.names if n != primary]
            shards.kill(*others)
            shards.start_node(others[0])
            began = shards.now_ms()
            shards.kill(primary)
            while not shards.serving():
                await asyncio.sleep(0.001)
            assert shards.now_ms() - began >= BACKOFF_MS
            for name in (primary, others[1]):
                shards.start_node(name)
            await shards.settled()

    Shards(29, options=SHORT).run(scenario)


@pytest.mark.system
def test_only_caught_up_replica_campaigns() -> None:
    """A replica that has received the last entries but not applied them does not campaign."""

    async def scenario(shards: Shards) -> None:
        for _ in range(ROUNDS):
            primary = await shards.primary()
            slow, other = await shards.replicas()
            client = await shards.connect(primary)
            shard = shards.nodes[slow].shard
            received: list[Batch] = []
            log: Any = shard.log._following
            log._deliver = received.append  # received, not applied
            assert await client.ask("INCR {t}a") > 0
            await asyncio.sleep(0.1)
            assert received
            shards.kill(primary, other)
            await asyncio.sleep((BACKOFF_MS * 3) / 1000)
            assert shards.serving() == []
            assert received[-1].last > shard.progress.n
            log._deliver = shard.follower._enqueue_batch
            for batch in received:
                shard.follower._enqueue_batch(batch)
            assert await shards.primary() == slow
            for name in (primary, other):
                shards.start_node(name)
            await shards.settled()

    Shards(30, options=SHORT).run(scenario)


@pytest.mark.system
def test_exactly_one_of_five_concurrent_candidates_becomes_primary(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each round must add exactly one leadership entry, and two nodes must never serve at once."""
    monkeypatch.setattr(PrimaryElection, "_random_jitter", lambda self: 0)

    async def scenario(shards: Shards) -> None:
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        for _ in range(ROUNDS):
            primary = await shards.primary()
            await shards.settled()
            assert await (await shards.connect(primary)).ask("FAILOVER") == b"OK"
            while shards.serving() == [primary]:
                await asyncio.sleep(0.001)
            for shard in (node.shard for node in shards.nodes.values()):
                # makes all nodes stop waiting for the lease and campaign at the same time
                shard.election._observed = 0
            await shards.primary()
        assert not watchdog.done()
        leaders = [
            entry.node
            for batch in await shards.log()
            for entry in entries.decode(batch.payload)
            if isinstance(entry, entries.Leader)
        ]
        assert len(leaders) == ROUNDS + 1
        assert len(set(leaders)) > 1

    Shards(31, nodes=5, options=SHORT).run(scenario)


@pytest.mark.system
def test_wall_clock_jumps_do_not_affect_leases() -> None:
    """Wall clock jumps of an hour, on the primary or a replica, change nothing."""

    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        rng = random.Random(30)
        for i in range(ROUNDS * 4):
            name = rng.choice(shards.names)
            ns = rng.choice([-3600, 3600]) * 10**9
            shards.world.jump(shards.processes[name].machine, ns)
            await asyncio.sleep(0.25)
            assert shards.serving() == [primary]
            assert await client.ask(f"SET {{t}}a {i}") == b"OK"
            assert await client.ask("GET {t}a") == b"%d" % i

    Shards(32, options=SHORT).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("nodes", [1, 2, 3])
def test_one_fresh_node_recovers_all_data_from_the_log(nodes: int) -> None:
    """After all nodes were killed, one fresh node recovers every acknowledged write."""

    async def scenario(shards: Shards) -> None:
        count = 0
        for round in range(ROUNDS):
            client = await shards.to_primary()
            for _ in range(20):
                count += 1
                assert await client.ask("RPUSH {t}l x") == count
            shards.kill(*shards.names)
            await asyncio.sleep(0.1)
            survivor = shards.names[round % nodes]
            shards.start_node(survivor)
            assert await (await shards.to_primary()).ask("LLEN {t}l") == count
            for name in shards.names:
                if name != survivor:
                    shards.start_node(name)
            await shards.settled()

    Shards(33, nodes=nodes, options=SHORT).run(scenario)


@pytest.mark.system
def test_planned_failover_loses_no_writes_and_skips_backoff() -> None:
    """The old primary stops serving before it appends the entry that releases its lease.

    The named successor can therefore campaign without waiting for the lease to expire.
    """

    async def scenario(shards: Shards) -> None:
        watchdog = asyncio.create_task(assert_single_primary_forever(shards))
        acknowledged = 0
        for _ in range(ROUNDS):
            primary, (successor, _) = await shards.primary(), await shards.replicas()
            client, writer = await shards.connect(primary), await shards.connect(primary)
            other = await shards.connect(primary)
            writer.send(*["INCR {t}n"] * 5)
            await asyncio.sleep(0.0005)
            client.send(f"FAILOVER TO {successor} 6379", "GET {t}n", "INCR {t}n")
            assert await client.reply() == b"OK"
            began = shards.now_ms()
            probe = await other.ask("GET {t}none", within=0.001)
            assert probe is TIMED_OUT or is_error(probe, "CLUSTERDOWN") or is_error(probe, "MOVED")
            for _ in range(2):
                reply = await client.reply()
                refused = is_error(reply, "CLUSTERDOWN") or is_error(reply, "MOVED")
                assert refused or reply is CLOSED, reply
            for _ in range(5):
                reply = await writer.reply()
                acknowledged = max(acknowledged, reply) if isinstance(reply, int) else acknowledged
            while shards.serving() != [successor]:
                assert shards.now_ms() - began < ELECTION_MS
                await asyncio.sleep(0.001)
            after = int(await (await shards.connect(successor)).ask("GET {t}n") or 0)
            assert after >= acknowledged
            acknowledged = after
            await shards.settled()
        assert not watchdog.done()
        assert acknowledged >= ROUNDS
        flat = [e for batch in await shards.log() for e in entries.decode(batch.payload)]
        following = [
            after for entry, after in itertools.pairwise(flat) if isinstance(entry, entries.Release)
        ]
        assert following
        assert all(isinstance(each, entries.Leader) for each in following), "append after release"

    Shards(34, options=SHORT).run(scenario)


@pytest.mark.system
def test_clean_shutdown_sends_pending_replies_and_transfers_leadership() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client, other = await shards.connect(primary), await shards.connect(primary)
        client.send(*["INCR {t}n"] * 10)
        await asyncio.sleep(0.0005)
        other.send("SHUTDOWN")
        began = shards.now_ms()
        assert [await client.reply() for _ in range(10)] == list(range(1, 11))
        assert await other.reply() is CLOSED
        assert shards.exits == [(primary, 0)]
        del shards.nodes[primary]
        assert await (await shards.to_primary()).ask("GET {t}n") == b"10"
        assert shards.now_ms() - began < ELECTION_MS

    Shards(35, options=SHORT).run(scenario)


@pytest.mark.system
def test_shutdown_waits_a_bounded_time_for_the_log() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client, other = await shards.connect(primary), await shards.connect(primary)
        shards.cut_from_log(primary)
        client.send("INCR {t}n")
        await asyncio.sleep(0.01)
        other.send("SHUTDOWN")
        assert await other.reply(within=10) is CLOSED
        assert await client.reply() is CLOSED
        assert shards.exits == [(primary, 0)]

    Shards(36, options=LONG | {"lease-ms": "9000", "backoff-ms": "9100"}).run(scenario)


@pytest.mark.system
def test_candidate_that_missed_a_renewal_is_refused() -> None:
    """Lease renewals are log entries, so a candidate that missed one appends at a stale position.

    The log refuses that conditional append.
    """

    async def scenario(shards: Shards) -> None:
        for round in range(ROUNDS):
            primary = await shards.primary()
            name = (await shards.replicas())[0]
            shard = shards.nodes[name].shard
            epoch = shards.nodes[primary].shard.progress.epoch
            shards.hold(name)
            await asyncio.sleep(0.2)
            stale = shard.progress.id
            leader_entry = entries.encode_control(entries.Leader(name, round, 1))
            n = stale.n + 1
            refused = shard.log.append(stale, Batch(n, n, n, leader_entry))
            shards.release()
            await asyncio.wait([refused])
            assert refused.exception() is not None
            assert shards.serving() == [primary]
            assert shards.nodes[primary].shard.progress.epoch == epoch

    Shards(36, options=SHORT).run(scenario)


@pytest.mark.system
def test_shard_recovers_without_loss_after_log_outage() -> None:
    """While no node reaches the log the shard is unavailable; it recovers by itself and has lost
    nothing."""

    async def scenario(shards: Shards) -> None:
        for i in range(ROUNDS):
            client = await shards.to_primary()
            assert await client.ask(f"RPUSH {{t}}l {i}") == i + 1
            shards.cut_from_log(*shards.names)
            await asyncio.sleep(2)
            assert shards.serving() == []
            for name in shards.names:
                reply = await (await shards.connect(name)).ask("GET {t}a")
                assert is_error(reply, "CLUSTERDOWN"), reply
            shards.release()
            healed = shards.now_ms()
            assert await (await shards.to_primary()).ask("LLEN {t}l") == i + 1
            assert shards.now_ms() - healed < BACKOFF_MS + 2 * ELECTION_MS
            await shards.settled()
        assert not shards.exits

    Shards(37, options=SHORT).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("how", ["kill", "cut", "pause", "power"])
def test_writes_resume_within_backoff_and_election(how: str) -> None:
    """Writes resume soon after the loss of the primary, alone or with its nearest log replica.

    The bound is the replicas' wait before an election (backoff), plus the election.
    """

    async def scenario(shards: Shards) -> None:
        for _ in range(ROUNDS):
            primary = await shards.primary()
            await shards.settled()
            process = shards.processes[primary]
            if how == "kill":
                shards.kill(primary)
            elif how == "cut":
                shards.cut_from_log(primary)
            elif how == "pause":
                shards.world.pause(process)
            else:
                shards.world.power_off(process.machine)
            began = shards.now_ms()
            while shards.serving() in ([], [primary]):
                await asyncio.sleep(0.001)
            assert await (await shards.to_primary()).ask("INCR {t}n") > 0
            assert shards.now_ms() - began < BACKOFF_MS + ELECTION_MS
            if how in ("kill", "power"):
                if how == "power":
                    shards.start(f"az{primary[1:]}")
                shards.start_node(primary)
            elif how == "cut":
                shards.release()
            else:
                shards.world.resume(process)
            await shards.settled()
            await asyncio.sleep(0.5)

    Shards(38, options=SHORT).run(scenario)


@pytest.mark.system
def test_corrupted_log_entry_is_detected_by_the_next_checksum() -> None:
    """The test changes a byte of a record in every log replica, and recomputes its CRC.

    A restarted replica then computes a running checksum that differs from the primary's next
    checksum entry, and must exit.
    """
    from targets.memorydb_py.log.messages import ENTRIES
    from targets.memorydb_py.log.store import decode, encode

    def corrupt_record(disk: Disk) -> None:
        (name,) = [n for n in disk.names() if "-segment-" in n]
        data, records, offset = disk.read(name), [], 0
        while (record := decode(data, offset)) is not None:
            offset += len(encode(record))
            if record.kind == ENTRIES and b"value7" in record.payload:
                changed = record.payload.replace(b"value7", b"value8")
                record = msgspec.structs.replace(record, payload=changed)
            records.append(record)
        disk.remove(name)
        disk.append(name, b"".join(map(encode, records)))

    async def scenario(shards: Shards) -> None:
        client = await shards.to_primary()
        for i in range(20):
            assert await client.ask(f"SET {{t}}a{i} value{i}") == b"OK"
        await asyncio.sleep(1)
        victim = (await shards.replicas())[0]
        shards.kill(victim)
        for az in AZS:
            shards.world.kill(shards.azs[az])
            corrupt_record(shards.world.disk(az))
            shards.start(az)
        await asyncio.sleep(1)
        shards.start_node(victim)
        await asyncio.sleep(2)
        assert (victim, 4) in shards.exits
        assert any(
            "what this node applied is not what was written" in line for line in shards.lines
        )

    Shards(39, options=SHORT).run(scenario)


@pytest.mark.system
def test_simulated_shard_uses_the_production_node_class() -> None:
    async def scenario(shards: Shards) -> None:
        assert isinstance(shards.nodes[await shards.primary()], Node)
        assert set(shards.azs) == set(AZS)

    Shards(40, options=LONG).run(scenario)
