"""Snapshots, recovery and upgrades. Trimming is tested in test_trimming."""

import asyncio
from typing import Any

import pytest

from harness.redis.checksum import crc64
from harness.simulation.link import Delays
from targets.engine.python import PythonEngine
from targets.engine.serialization.rdb import Malformed
from targets.engine.serialization.rdb_file import Loader
from targets.memorydb_py import entries
from targets.memorydb_py.entries import check_applied, running_checksum
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.node.settings import ENGINE_VERSION
from targets.memorydb_py.processes import Parts
from targets.memorydb_py.snapshots import snapshot
from targets.memorydb_py.snapshots.snapshot import Snapshot, position_from_name, snapshot_name
from tests.support.exploration import amount, soak
from tests.support.memorydb.shard_operations import (
    node_digests,
    send_random_commands,
    wait_for_snapshots,
    with_bit_flipped_at,
)
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

pytestmark = pytest.mark.system

NEWER_VERSION = ENGINE_VERSION + 1
CONSTANT_DELAYS = Delays(low_ns=1_000_000, high_ns=1_000_001, slow_per_1024=0)


def test_snapshot_at_any_position_plus_log_suffix_restores_all_data() -> None:
    """A snapshot restored at any position, plus a replay of the entries after it, equals a replay
    of the whole log."""

    async def scenario(shards: Shards) -> None:
        for round in range(4):
            client = await shards.to_primary()
            for i in range(20):
                await client.asks("INCR {t}n", f"APPEND {{t}}s {i}", f"RPUSH {{t}}l {i}")
            await send_random_commands(shards, 100, seed=round, pipeline=1)
        log = await shards.log()
        final = await replay_log(log, None, len(log))
        assert len(log) > 300
        engine = PythonEngine(sharded=True)
        at, running = Id(0, 0), 0
        for i, batch in enumerate(log):
            for entry in entries.decode(batch.payload):
                if not isinstance(entry, entries.ControlEntry):
                    check_applied(engine.apply(entry))
            running, at = running_checksum(batch, running), batch.id
            if i % amount(100, 7) == 0 or i > len(log) - amount(3, 10):
                assembled = snapshot.build_snapshot(engine.rdb(), at, running, "n1", 1, b"")
                found = snapshot.parse_snapshot(assembled.file)
                assert found == assembled
                loaded = PythonEngine(sharded=True)
                await snapshot.load_into_engine(loaded, found)
                assert loaded.digest() == engine.digest()
                assert await replay_log(log, found, len(log)) == final, at

    Shards(60, nodes=1, delays=CONSTANT_DELAYS).run(scenario)


async def replay_log(log: Any, start: Snapshot | None, count: int) -> tuple[bytes, int]:
    """Replay the first `count` batches of `log`; return (data digest, running checksum).

    If `start` is a snapshot, restore it first and skip the batches that it covers.
    """
    engine = PythonEngine(sharded=True)
    if start is not None:
        await snapshot.load_into_engine(engine, start)
    running = 0 if start is None else start.checksum
    for batch in log[:count]:
        if start is not None and batch.last <= start.id.n:
            continue
        for entry in entries.decode(batch.payload):
            if not isinstance(entry, entries.ControlEntry):
                check_applied(engine.apply(entry))
        running = running_checksum(batch, running)
    return engine.digest(), running


def test_restarted_nodes_restore_the_newest_snapshot() -> None:
    """After all nodes are killed, each restores the newest snapshot and replays later entries."""

    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(every=200)
        for round in range(5):
            await send_random_commands(shards, 300, seed=round)
            await wait_for_snapshots(shards, 1)
            before = await node_digests(shards)
            assert len(set(before.values())) == 1
            shards.restart_nodes()
            after = await node_digests(shards)
            assert set(after.values()) == set(before.values())
        restored = [line for line in shards.lines if "begins with snapshot-" in line]
        assert len(restored) >= 10
        names = await wait_for_snapshots(shards, 1)
        assert 1 <= len(names) <= 3
        assert position_from_name(names[-1]) > 500

    Shards(61, options=SHORT, objects=MemoryStore()).run(scenario)


CORRUPTIONS = {
    "position": lambda d: with_bit_flipped_at(d, d.index(b"memorydb-position") + 18),
    "log checksum": lambda d: with_bit_flipped_at(d, d.index(b"memorydb-log-checksum") + 25),
    "data checksum": lambda d: with_bit_flipped_at(d, d.index(b"memorydb-data-checksum") + 30),
    "a byte of the data": lambda d: with_bit_flipped_at(d, len(d) - 200),
    "its end": lambda d: d[:-20],
    "all of it": lambda d: b"",
}


@pytest.mark.parametrize(
    "what",
    [w if w in ("position", "a byte of the data", "its end") else soak(w) for w in CORRUPTIONS],
)
def test_a_snapshot_that_was_corrupted_is_not_used(what: str) -> None:
    """Nodes fall back to an older snapshot, or replay the log from its beginning."""

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        shards.start_snapshotter(every=150)
        for round in range(3):
            await send_random_commands(shards, 250, seed=round)
            await wait_for_snapshots(shards, min(round + 1, 2))
        shards.kill("snapshotter")
        names = sorted(objects.objects)
        before = set((await node_digests(shards)).values())
        good = objects.objects[names[-1]]
        objects.objects[names[-1]] = CORRUPTIONS[what](good)
        assert objects.objects[names[-1]] != good
        shards.restart_nodes()
        assert set((await node_digests(shards)).values()) == before
        assert any(f"{names[-1]} can't be used" in line for line in shards.lines)
        assert any(f"begins with {names[-2]}" in line for line in shards.lines)
        for name in names:
            objects.objects[name] = CORRUPTIONS[what](objects.objects[name])
        shards.kill(*shards.names)
        shards.start_node("n1")
        assert await (await shards.to_primary()).ask("GET {t}count") == b"3"

    Shards(62, options=SHORT, objects=MemoryStore()).run(scenario)


@pytest.mark.parametrize("what", ["state", "checksum", "position", "at the end", "beyond the log"])
def test_inconsistent_snapshot_is_detected_by_the_log_checksum(what: str) -> None:
    """A well-formed snapshot whose position or log checksum is wrong is rejected, as no checksum in
    the log confirms it.

    Wrong data at a correct position is covered by the checksum of the data.
    """

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        shards.start_snapshotter(every=100)
        await send_random_commands(shards, 300)
        (*_, name) = await wait_for_snapshots(shards, 1)
        shards.kill("snapshotter")
        before = set((await node_digests(shards)).values())
        found = snapshot.parse_snapshot(objects.objects[name])
        at, running_checksum = found.id, found.checksum
        if what == "checksum":
            running_checksum ^= 1
        elif what == "beyond the log":
            at = Id(at.epoch, at.n + 10**6)
        elif what == "position":
            at = Id(at.epoch, at.n + 10)
        elif what == "state":
            data = bytearray(objects.objects[name])
            data[-20] ^= 1
            data[-8:] = crc64(bytes(data[:-8])).to_bytes(8, "little")
            with pytest.raises(Malformed):
                snapshot.parse_snapshot(bytes(data))
            return
        await send_random_commands(shards, 60, seed=9)
        before = set((await node_digests(shards)).values())
        shards.kill(*shards.names)
        if what == "at the end":  # the log's tail, where no later checksum can confirm the snapshot
            at = (await shards.log())[-1].id
        body = Loader(found.file).body
        moved = snapshot.build_snapshot(body, at, running_checksum, found.leader, 1, found.moves)
        objects.objects[snapshot_name(at)] = moved.file
        if snapshot_name(at) != name:
            del objects.objects[name]
        for node in shards.names:
            shards.start_node(node)
        assert set((await node_digests(shards)).values()) == before
        assert any(f"{snapshot_name(at)} is wrong" in line for line in shards.lines)
        assert not shards.exits

    Shards(63, options=SHORT, objects=MemoryStore()).run(scenario)


def test_snapshot_is_test_restored_before_publication(monkeypatch: pytest.MonkeyPatch) -> None:
    """A snapshot that fails its verification against the log is not stored."""
    from targets.memorydb_py.snapshots import snapshotter

    original_assemble = snapshotter.build_snapshot

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        await send_random_commands(shards, 200)
        monkeypatch.setattr(
            snapshotter,
            "build_snapshot",
            lambda body, id, checksum, *rest: original_assemble(body, id, checksum ^ 2, *rest),
        )
        shards.start_snapshotter(every=100)
        await asyncio.sleep(3)
        assert not objects.objects
        assert any("is not stored: the log's checksum is" in line for line in shards.lines)
        monkeypatch.setattr(snapshotter, "build_snapshot", original_assemble)
        await wait_for_snapshots(shards, 1)

    Shards(64, options=SHORT, objects=MemoryStore()).run(scenario)


def test_older_node_stops_at_the_first_entry_of_a_newer_engine_version() -> None:
    """In a rolling upgrade, old nodes and snapshotters stop at the first entry of the new version.

    An old node that has stopped does not campaign.
    """

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        shards.start_snapshotter(every=50, version=ENGINE_VERSION)
        await send_random_commands(shards, 100)
        await wait_for_snapshots(shards, 1)
        primary = await shards.primary()
        first, second = await shards.replicas()
        shards.kill(first)
        shards.start_node(first, **{"engine-version": str(NEWER_VERSION)})
        await shards.settled()
        await send_random_commands(shards, 50, seed=1)  # an old primary, a new replica
        client = await shards.connect(primary)
        await client.ask(f"FAILOVER TO {first} 6379")
        while shards.serving() != [first]:
            await asyncio.sleep(0.01)
        new = await shards.connect(first)
        assert await new.ask("SET {t}by new") == b"OK"
        await asyncio.sleep(2)
        old = await shards.connect(second, "READONLY")
        assert str(await old.ask("GET {t}by")).startswith("LOADING")
        stopped = [line for line in shards.lines if "it stops here" in line]
        assert {line.split()[0] for line in stopped} == {primary, second}
        await send_random_commands(shards, 100, seed=2)
        # The old nodes must not campaign, even if the upgraded node fails.
        shards.kill(first)
        await asyncio.sleep(3)
        assert shards.serving() == []
        newer = min(int(line.split("from ")[1].split(" ")[0].split(".")[1]) for line in stopped)
        assert max(map(position_from_name, objects.objects)) < newer, (
            "the old snapshotter must stop"
        )
        shards.kill("snapshotter")
        for name in (first, second, primary):
            if shards.processes[name].state == "running":
                shards.kill(name)
            shards.start_node(name, **{"engine-version": str(NEWER_VERSION)})
        assert await (await shards.to_primary()).ask("GET {t}by") == b"new"
        shards.start_snapshotter(every=1, version=NEWER_VERSION)
        while not any(
            position_from_name(n)
            and b"memorydb-version\xc0%c" % NEWER_VERSION in objects.objects[n]
            for n in objects.objects
        ):
            await asyncio.sleep(0.1)
        # A downgraded node neither reads the new snapshots nor leads.
        shards.kill(second)
        shards.start_node(second)
        await asyncio.sleep(2)
        downgraded = await shards.connect(second, "READONLY")
        assert str(await downgraded.ask("GET {t}by")).startswith("LOADING")

    Shards(65, options=SHORT, objects=MemoryStore()).run(scenario)


def test_demoted_node_accepts_valid_snapshots_under_load() -> None:
    """Until a demoted node knows the log's end, it must not reject a snapshot as unconfirmed.

    A snapshot is confirmed by a checksum in the log.
    """

    async def scenario(shards: Shards) -> None:
        shards.start_snapshotter(every=30)
        keep_writing = True

        async def write() -> None:
            while keep_writing:
                client = await shards.to_primary()
                await client.ask("INCR {t}n")

        writing = asyncio.create_task(write())
        for _ in range(4):
            await asyncio.sleep(amount(0.5, 2))
            primary = await shards.primary()
            shards.nodes[primary].shard.demote()
            await asyncio.sleep(1)
        keep_writing = False
        await writing
        assert len(set((await node_digests(shards)).values())) == 1
        assert not [line for line in shards.lines if " is wrong: " in line]
        assert len([line for line in shards.lines if "begins with snapshot-" in line]) >= 3

    Shards(66, nodes=2, options=SHORT, objects=MemoryStore()).run(scenario)


def test_a_wrong_snapshot_does_not_stop_the_snapshotter() -> None:
    """The snapshotter falls back to an older snapshot or to the whole log.

    The test also checks that WAIT and ROLE do not count the snapshotter as a replica.
    """

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        shards.start_snapshotter(every=60)
        await send_random_commands(shards, 150)
        (*_, name) = await wait_for_snapshots(shards, 1)
        client = await shards.to_primary()
        assert len((await client.ask("ROLE"))[2]) == 1
        assert await client.ask("WAIT 9 50") == 1
        shards.kill("snapshotter")
        found = snapshot.parse_snapshot(objects.objects[name])
        at = Id(found.id.epoch, found.id.n + 7)
        await send_random_commands(shards, 40, seed=1)
        objects.objects.clear()
        body = Loader(found.file).body
        objects.objects[snapshot_name(at)] = snapshot.build_snapshot(
            body, at, 1, None, 1, found.moves
        ).file
        shards.start_snapshotter(every=60)
        await send_random_commands(shards, 150, seed=2)
        await wait_for_snapshots(shards, 2)

    Shards(67, nodes=2, options=SHORT, objects=MemoryStore()).run(scenario)


def test_a_foreign_object_does_not_stop_the_snapshotter() -> None:
    """The store contains an object named like a snapshot far beyond the log's tail."""

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        objects.objects[snapshot_name(Id(1, 10**9))] = b"nothing"
        shards.start_snapshotter(every=60)
        await send_random_commands(shards, 150)
        await wait_for_snapshots(shards, 2)

    Shards(68, nodes=1, options=SHORT, objects=MemoryStore()).run(scenario)


def test_snapshotter_exits_if_the_engine_does_not_support_snapshots(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class EngineWithoutSnapshots:
        """A command engine that can neither save nor load snapshots (`rdb` and `load`)."""

        def __init__(self) -> None:
            inner = PythonEngine(sharded=True)
            self.commands, self.keys = inner.commands, inner.keys
            self.execute, self.apply, self.clear = inner.execute, inner.apply, inner.clear

    async def scenario(shards: Shards) -> None:
        assert await (await shards.to_primary()).ask("SET {t}a 1") == b"OK"
        shards.start_snapshotter(every=1)
        await asyncio.sleep(1)
        assert shards.exits == [("snapshotter", 1)]
        assert any(
            "snapshots: this storage engine does not support" in line for line in shards.lines
        )

    monkeypatch.setattr(Parts, "engine", lambda self, host: EngineWithoutSnapshots())
    Shards(69, nodes=1, objects=MemoryStore()).run(scenario)
