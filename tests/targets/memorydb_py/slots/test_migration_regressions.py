"""Regression tests for slot migration.

Each test replays the sequence of events that exposed a bug, and its docstring describes that bug.
"""

import asyncio
from typing import Any

import pytest

from harness.topology import SLOTS as SLOTS_IN_ALL
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.node.lease import Lease
from targets.memorydb_py.node.moving.imports import Imports
from tests.support.exploration import seeds
from tests.targets.memorydb_py.clusters import Client, Cluster, keys_in_slots
from tests.targets.memorydb_py.logs import AZS
from tests.targets.memorydb_py.shards import SHORT, TIMED_OUT

pytestmark = pytest.mark.system

SLOTS = (0, 1000)


async def set_keys(cluster: Cluster, keys: list[str], value: str = "old") -> Client:
    client = Client(cluster)
    for key in keys:
        assert await client.ask(f"SET {key} {value}") == b"OK"
    return client


def test_two_migrations_to_one_shard_start_sequentially() -> None:
    """Bug: a second migration committed because the target was following the log for the first."""

    async def scenario(cluster: Cluster) -> None:
        target = cluster.nodes[await cluster.primary_of("s2")]
        client = await set_keys(cluster, keys_in_slots(3000, 4000, 3))
        await cluster.move(*SLOTS, "s2")
        while not target.shard.moves.incoming:
            await asyncio.sleep(0.0002)
        await cluster.move(3000, 4000, "s2")
        await cluster.moved(3000, 4000, "s2")
        assert await client.ask(f"GET {keys_in_slots(3000, 4000, 1)[0]}") == b"old"

    Cluster(1).run(scenario)


def test_slots_move_to_one_shard_only() -> None:
    """Bug: if one command named two target shards for the same slots, both became owners."""

    async def scenario(cluster: Cluster) -> None:
        clients = [await cluster.connect(await cluster.primary_of(s)) for s in ("s1", "s2", "s3")]
        ids = [(await client.ask("CLUSTER MYID")).decode() for client in clients]
        once, again = (f"SLOTSRANGE 0 1000 NODE {id}" for id in ids[1:])
        refused = await clients[0].ask(f"CLUSTER MIGRATESLOTS {once} {again}")
        assert "overlap" in str(refused)
        both = (f"CLUSTER MIGRATESLOTS {wanted}" for wanted in (once, again))
        assert "already migrating" in str((await clients[0].asks(*both))[1])
        await cluster.moved(*SLOTS, "s2")

    Cluster(1, shards=3, nodes=3).run(scenario)


@pytest.mark.parametrize("seed", seeds(4))
def test_target_completes_a_migration_only_once(seed: int) -> None:
    """Bug: the target restarted the import while its takeover of the slots was uncommitted.

    It then restored old values. The source logs `Commit` to give up the slots, and the target logs
    `Own` to take them over. To reproduce this, the source's primary loses contact with the log
    after sending `Commit`, and the log's replies to the target are delayed for 40 ms.
    """

    async def scenario(cluster: Cluster) -> None:
        source, target = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        (key,) = keys_in_slots(*SLOTS, 1)
        await set_keys(cluster, [key])
        other = await cluster.connect(target)
        cluster.kill(*[n for n in cluster.nodes_of("s1") if n != source])
        await cluster.move(*SLOTS, "s2")
        while not cluster.nodes[source].routing.frozen:
            await asyncio.sleep(0.0001)
        await asyncio.sleep(0.0015)
        cluster.hold(source)
        while cluster.nodes[target].shard.moves.incoming:
            await asyncio.sleep(0.0001)
        cluster.hold(source, target)
        await asyncio.sleep(0.04)
        cluster.hold(source)
        while not cluster.nodes[target].shard.slots.owns(0):
            await asyncio.sleep(0.0005)
        assert await other.ask(f"SET {key} new") == b"OK"
        await asyncio.sleep(3)
        assert await other.ask(f"GET {key}") == b"new"

    Cluster(seed).run(scenario)


def test_stale_announcement_starts_no_migration() -> None:
    """Bug: a new primary imported slots on the basis of an outdated announcement.

    As a replica, the node received the announcement of a migration and was then partitioned while
    the slots moved to its shard and back. After its promotion, it took the slots over from the old
    log entries.
    """

    async def scenario(cluster: Cluster) -> None:
        source, target = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        partitioned = next(n for n in cluster.nodes_of("s2") if n != target)
        (key,) = keys_in_slots(*SLOTS, 1)
        client = await set_keys(cluster, [key])
        await cluster.move(*SLOTS, "s2")
        while not cluster.nodes[partitioned].cluster.shards["s1"].exports:
            await asyncio.sleep(0.0001)
        cluster.cut_from_log(partitioned)
        for node, back in ((target, "s1"), (source, None)):
            while not cluster.nodes[node].shard.slots.owns(0):
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.5)
            if back is not None:
                await cluster.move(*SLOTS, back)
        assert await client.ask(f"SET {key} new") == b"OK"
        cluster.kill(*[n for n in cluster.names if n != partitioned])
        await asyncio.sleep(0.1)
        cluster.release()
        await asyncio.sleep(4)
        for name in cluster.nodes_of("s1"):
            cluster.start_node(name)
        await asyncio.sleep(1.5)
        assert not cluster.nodes[partitioned].shard.slots.owns(0)
        assert await Client(cluster).read(f"GET {key}") == b"new"

    Cluster(1).run(scenario)


@pytest.mark.parametrize("seed", seeds(2))
def test_new_primary_finds_migration_commit(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """Bug: the target's new primary resumed an import that had ended, and waited forever.

    The old primary is killed after it has recorded the source's last batch, which ends with the
    migration's `Commit` entry, but before it appends the `Own` entry that takes over the slots.
    """
    original_receive = Imports._receive
    seen: list[int] = []

    def receive(self: Imports, move: str, incoming: Any, log: Any, batch: Batch) -> bool | None:
        ended = original_receive(self, move, incoming, log, batch)
        if ended is None or seen:
            return ended
        seen.append(batch.last)
        return None

    async def scenario(cluster: Cluster) -> None:
        monkeypatch.setattr(Imports, "_receive", receive)
        target = await cluster.primary_of("s2")
        finished = False

        async def count(key: str) -> None:
            client = Client(cluster)
            while not finished:
                await client.ask(f"INCR {key}")

        clients = [asyncio.create_task(count(key)) for key in keys_in_slots(*SLOTS, 8)]
        await asyncio.sleep(0.1)
        await cluster.move(*SLOTS, "s2")
        while not seen:
            await asyncio.sleep(0.001)
        finished = True
        await asyncio.sleep(0.03)
        cluster.kill(target)
        await cluster.moved(*SLOTS, "s2")
        for client in clients:
            client.cancel()

    Cluster(seed).run(scenario)


def test_client_waiting_on_migrated_slot_is_redirected() -> None:
    """Bug: clients blocked on a replica, or subscribed to a shard channel, waited forever."""

    async def scenario(cluster: Cluster) -> None:
        source = await cluster.primary_of("s1")
        replica = next(n for n in cluster.nodes_of("s1") if n != source)
        (key,) = keys_in_slots(*SLOTS, 1)
        reader = await cluster.connect(replica, "READONLY")
        listener = await cluster.connect(source)
        assert await listener.ask(f"SSUBSCRIBE {key}") == [b"ssubscribe", key.encode(), 1]
        reader.send(f"XREAD BLOCK 0 STREAMS {key} 0")
        await asyncio.sleep(0.1)
        await cluster.move(*SLOTS, "s2")
        await cluster.moved(*SLOTS, "s2")
        assert str(await reader.reply(5)).startswith("MOVED")
        assert await listener.reply(5) == [b"sunsubscribe", key.encode(), 0]
        assert str(await listener.ask(f"SSUBSCRIBE {key}")).startswith("MOVED")

    Cluster(1).run(scenario)


def test_keys_that_have_moved_are_not_seen_at_the_source() -> None:
    """Bug: KEYS, DBSIZE and RANDOMKEY showed migrated keys, and keyless scripts changed them."""

    async def scenario(cluster: Cluster) -> None:
        source = await cluster.connect(await cluster.primary_of("s1"))
        keys = keys_in_slots(*SLOTS, 5)
        await set_keys(cluster, keys)
        await cluster.move(*SLOTS, "s2")
        await cluster.moved(*SLOTS, "s2")
        assert await source.asks("KEYS *", "DBSIZE", "RANDOMKEY") == [[], 0, None]
        script = f"return redis.call('SET', '{keys[0]}', 'lost')"
        assert "non local key" in str(await source.ask(("EVAL", script, "0")))

    Cluster(1).run(scenario)


def test_uncommitted_report_from_primary_is_eventually_discarded() -> None:
    """Bug: other shards ignored the topology updates of a new primary.

    The old primary had reported an uncommitted log position that was ahead of its successor's
    position.
    """

    async def scenario(cluster: Cluster) -> None:
        source, target = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        (key,) = keys_in_slots(*SLOTS, 1)
        client = await cluster.connect(source)
        cluster.hold(source)
        for i in range(30):
            client.send(*[f"SET {key} {i}"] * 20)
            await asyncio.sleep(0.002)
        cluster.nodes[source].on_topology_change()
        await asyncio.sleep(0.02)
        cluster.kill(source)
        cluster.release()
        await asyncio.sleep(3)
        successor = await cluster.primary_of("s1")
        assert successor != source
        assert cluster.nodes[target].cluster.shards["s1"].leader == successor

    Cluster(1).run(scenario)


@pytest.mark.parametrize("command", ["FAILOVER", "SHUTDOWN"])
def test_primary_that_releases_its_lease_rejects_writes_waiting_for_a_migration(
    command: str,
) -> None:
    """Bug: a write that waited for a migration was acknowledged after the slots had moved.

    The write was lost.
    """

    async def scenario(cluster: Cluster) -> None:
        (key,) = keys_in_slots(*SLOTS, 1)
        await set_keys(cluster, [key])
        source = await cluster.primary_of("s1")
        writer, operator = await cluster.connect(source), await cluster.connect(source)
        await cluster.move(*SLOTS, "s2")
        while not cluster.nodes[source].routing.frozen:
            await asyncio.sleep(0.0001)
        writer.send(f"SET {key} new")
        await asyncio.sleep(0.0004)
        operator.send(command)
        assert await writer.reply(5) != b"OK"
        assert await cluster.wait_for_agreed_owner(*SLOTS) == "s2"
        assert await Client(cluster).read(f"GET {key}") == b"old"

    Cluster(1).run(scenario)


def test_migration_is_announced_only_once_it_is_in_the_log() -> None:
    """Bug: the target waited forever for a migration that was never in the source's log.

    The source's primary can reach only a follower among the log's replicas. It announced the
    migration through that follower and was then replaced.
    """

    async def scenario(cluster: Cluster) -> None:
        await asyncio.sleep(1)
        source, target = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        azs = cluster.nodes[source].shard.log._azs
        follower = next(az.name for az in azs if not az.leads)
        cluster.world.cut(
            [link for az in AZS if az != follower for link in ((az, source), (source, az))]
        )
        await cluster.move(*SLOTS, "s2")
        for _ in range(150):
            await asyncio.sleep(0.01)
            assert not cluster.nodes[target].shard.moves.incoming
        while source in cluster.serving():
            await asyncio.sleep(0.01)
        # Until it is replaced, the old primary could still reconnect and commit the migration.
        assert await cluster.primary_of("s1") != source
        cluster.release()
        assert await cluster.wait_for_agreed_owner(*SLOTS) == "s1"

    options = {"lease-ms": "2000", "backoff-ms": "2100", "drift-percent": "0"}
    Cluster(1, options=options).run(scenario)


@pytest.mark.parametrize("command", ["KEYS *", "DBSIZE", "FLUSHALL", ("EVAL", "return 1", 0)])
def test_keyless_commands_wait_during_slot_ownership_transfer(command: Any) -> None:
    """Bug: the old owner replied from data that the new owner might already have changed."""

    async def scenario(cluster: Cluster) -> None:
        keys = keys_in_slots(*SLOTS, 3)
        await set_keys(cluster, keys)
        source = await cluster.primary_of("s1")
        plain, in_transaction = await cluster.connect(source), await cluster.connect(source)
        assert await in_transaction.asks("MULTI", command) == [b"OK", b"QUEUED"]
        await cluster.move(*SLOTS, "s2")
        routing = cluster.nodes[source].routing
        while not routing.frozen:
            await asyncio.sleep(0.0001)
        plain.send(command)
        in_transaction.send("EXEC")
        while routing.frozen:
            assert await plain.reply(0.00005) is TIMED_OUT
            assert await in_transaction.reply(0.00005) is TIMED_OUT
        reply = {"KEYS *": [], "DBSIZE": 0, "FLUSHALL": b"OK"}.get(str(command), 1)
        assert await plain.reply() == reply
        assert await in_transaction.reply() == [reply]

    Cluster(1).run(scenario)


def test_both_primaries_request_a_long_lease_to_migrate_a_large_key(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Bug: copying a hash of a million fields outlasted the lease, so its slot never migrated."""
    requesters: dict[str, None] = {}
    outlasts = Lease.covers_work_or_extend

    def recording_outlasts(lease: Lease, work: int, then: Any) -> bool:
        requesters[lease._host.name] = None
        return outlasts(lease, work, then)

    monkeypatch.setattr(Lease, "covers_work_or_extend", recording_outlasts)

    async def scenario(cluster: Cluster) -> None:
        (key,) = keys_in_slots(*SLOTS, 1)
        client, fields = Client(cluster), 20_000
        arguments = [word for i in range(fields) for word in (f"field{i:040}", i)]
        assert await client.ask(("HSET", key, *arguments)) == fields
        nodes = {await cluster.primary_of("s1"), await cluster.primary_of("s2")}
        requesters.clear()
        await cluster.move(*SLOTS, "s2")
        written = 0
        while await cluster.wait_for_agreed_owner(*SLOTS) != "s2":
            written += 1
            assert await client.ask(f"HSET {key} new{written} 1") == 1
        assert await client.ask(f"HLEN {key}") == fields + written
        assert requesters.keys() == nodes

    Cluster(1).run(scenario)


def test_cancelslotmigrations_cancels_all_migrations() -> None:
    """Bug: only the last twenty migrations were cancelled."""

    async def scenario(cluster: Cluster) -> None:
        source = await cluster.primary_of("s1")
        other = await cluster.connect(await cluster.primary_of("s2"))
        node = (await other.ask("CLUSTER MYID")).decode()
        moves = " ".join(f"SLOTSRANGE {i} {i} NODE {node}" for i in range(30))
        client = await cluster.connect(source)
        begun = await client.asks(f"CLUSTER MIGRATESLOTS {moves}", "CLUSTER CANCELSLOTMIGRATIONS")
        assert begun == [b"OK", b"OK"]
        await asyncio.sleep(2)
        assert all(map(cluster.nodes[source].shard.slots.owns, range(30)))
        assert await cluster.wait_for_agreed_owner(0, 29) == "s1"

    Cluster(1, nodes=2).run(scenario)


def test_the_last_node_of_a_shard_with_slots_is_not_forgotten() -> None:
    """Bug: CLUSTER SLOTS listed a range without nodes, which clients cannot parse."""

    async def scenario(cluster: Cluster) -> None:
        last = await cluster.primary_of("s2")
        node = (await (await cluster.connect(last)).ask("CLUSTER MYID")).decode()
        cluster.world.kill(cluster.processes[last])
        await asyncio.sleep(1)
        client = await cluster.connect(await cluster.primary_of("s1"))
        assert "last node" in str(await client.ask(f"CLUSTER FORGET {node}"))
        assert all(len(entry) > 2 for entry in await client.ask("CLUSTER SLOTS"))

    Cluster(1, nodes=2).run(scenario)


def test_slots_do_not_move_to_a_shard_of_an_older_engine_version() -> None:
    """Bug: the older shard skipped unknown write commands, and lost acknowledged writes."""

    async def scenario(cluster: Cluster) -> None:
        cluster.kill(*cluster.nodes_of("s1"))
        for node in cluster.nodes_of("s1"):
            cluster.start_node(node, **{"engine-version": "5"})
        client = await cluster.connect(await cluster.primary_of("s1"))
        other = await cluster.connect(await cluster.primary_of("s2"))
        node = (await other.ask("CLUSTER MYID")).decode()
        refused = await client.ask(f"CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE {node}")
        assert "s2 has engine version 4, this shard 5" in str(refused)
        await cluster.move(9000, 9009, "s1")
        assert await cluster.wait_for_agreed_owner(9000, 9009) == "s1"

    Cluster(1).run(scenario)


def test_stuck_slot_transfer_does_not_block_another() -> None:
    """Bug: while one migration waited for its target, all other migrations caused CLUSTERDOWN."""

    async def scenario(cluster: Cluster) -> None:
        source, lost = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        keys = keys_in_slots(2000, 3000, 3)
        await set_keys(cluster, keys)
        await cluster.move(*SLOTS, "s2")
        while not cluster.nodes[source].routing.frozen:
            await asyncio.sleep(0.0001)
        cluster.world.kill(cluster.processes[lost])
        await asyncio.sleep(3)
        assert not cluster.nodes[source].shard.slots.owns(0)
        client = await cluster.connect(source)
        assert str(await client.ask(f"GET {keys_in_slots(*SLOTS, 1)[0]}")).startswith("CLUSTERDOWN")
        await cluster.move(2000, 3000, "s3")
        reply = b"old"
        while reply == b"old":
            reply = await client.ask(f"GET {keys[0]}")
            slots = await client.ask("CLUSTER SLOTS")
            assert any(first <= 2000 <= last for first, last, *_ in slots)
        assert str(reply).startswith("MOVED")
        assert await Client(cluster).ask(f"GET {keys[0]}") == b"old"

    Cluster(1, shards=3, nodes=3).run(scenario)


def test_the_slots_of_a_shard_without_a_primary_keep_their_nodes() -> None:
    """Bug: after FAILOVER, other shards omitted the shard from CLUSTER SLOTS until its election."""

    async def scenario(cluster: Cluster) -> None:
        client = await cluster.connect(await cluster.primary_of("s1"))
        old = await cluster.primary_of("s2")
        assert await (await cluster.connect(old)).ask("FAILOVER") == b"OK"
        assert len(cluster.serving()) == 1
        while len(cluster.serving()) == 1:
            owned = sum(last - first + 1 for first, last, *_ in await client.ask("CLUSTER SLOTS"))
            assert owned == SLOTS_IN_ALL
            await asyncio.sleep(0.01)

    Cluster(1).run(scenario)


def test_flushall_deletes_keys_being_imported() -> None:
    """Bug: keys in transit survived a FLUSHALL that was sent to every primary.

    The target did not own the keys yet, and the source no longer owned them.
    """

    async def scenario(cluster: Cluster) -> None:
        source, target = await cluster.primary_of("s1"), await cluster.primary_of("s2")
        keys = keys_in_slots(*SLOTS, 5)
        await set_keys(cluster, keys)
        clients = [await cluster.connect(node) for node in (target, source)]
        await cluster.move(*SLOTS, "s2")
        while not cluster.nodes[source].routing.frozen:
            await asyncio.sleep(0.0001)
        for client in clients:
            client.send("FLUSHALL")
        assert [await client.reply(5) for client in clients] == [b"OK", b"OK"]
        assert await cluster.wait_for_agreed_owner(*SLOTS) == "s2"
        assert [await client.ask("DBSIZE") for client in clients] == [0, 0]
        await cluster.move(*SLOTS, "s1")
        while not cluster.nodes[source].shard.moves.incoming:
            await asyncio.sleep(0.0001)
        clients[1].send("FLUSHALL")  # must also get a reply if the migration is cancelled
        cluster.nodes[target].mover.exports.cancel()
        assert await clients[1].reply(5) == b"OK"

    Cluster(1).run(scenario)


@pytest.mark.parametrize("written", [False, True])
def test_key_too_large_for_a_log_entry_is_not_migrated(written: bool) -> None:
    """Bug: a key that had grown beyond `max-record-bytes` was copied as a single log entry.

    Args:
        written: Whether a write follows the start of the migration. Such a write triggers the copy
            of its key.
    """

    async def scenario(cluster: Cluster) -> None:
        client = await cluster.connect(await cluster.primary_of("s1"))
        other = await cluster.connect(await cluster.primary_of("s2"))
        node = (await other.ask("CLUSTER MYID")).decode()
        (key,) = keys_in_slots(*SLOTS, 1)
        push = ("RPUSH", key, "x" * 4000)
        assert await client.asks(push, push) == [1, 2]
        move = "CLUSTER MIGRATESLOTS SLOTSRANGE {} {} NODE {}".format(*SLOTS, node)
        begun = await client.asks(move, *[push] * written)
        assert begun == [b"OK", 3][: 1 + written]
        assert await cluster.wait_for_agreed_owner(*SLOTS) == "s1"
        (job,) = await client.ask("CLUSTER GETSLOTMIGRATIONS")
        assert f"{key} has " in str(job)
        assert await client.ask("CONFIG SET max-record-bytes 20000") == b"OK"
        await cluster.move(*SLOTS, "s2")
        assert await cluster.wait_for_agreed_owner(*SLOTS) == "s2"
        assert await Client(cluster).ask(f"LLEN {key}") == 2 + written

    Cluster(1, options=SHORT | {"max-record-bytes": "5000"}).run(scenario)
