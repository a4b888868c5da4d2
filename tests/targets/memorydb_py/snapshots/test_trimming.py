"""Trimming of the log, and recovery of log replicas and nodes that lack trimmed entries."""

import asyncio
import random
from typing import Any

import pytest

from harness.simulation.link import Delays
from targets.engine.serialization.rdb_file import Loader, assemble_file
from targets.memorydb_py.log.interface import Batch, Refused
from targets.memorydb_py.snapshots.snapshot import FORMAT, position_from_name
from targets.memorydb_py.thresholds import Thresholds
from tests.support.exploration import seeds
from tests.support.memorydb.log_operations import (
    append_and_trim,
    append_one_entry,
    become_log_writer,
    read_az_log,
    trim_point_of,
)
from tests.support.memorydb.shard_operations import (
    node_digests,
    send_random_commands,
    wait_for_snapshots,
    with_bit_flipped_at,
)
from tests.targets.memorydb_py.logs import AZS, MS, Logs, entries
from tests.targets.memorydb_py.memory_store import MemoryStore
from tests.targets.memorydb_py.shards import SHORT, Shards

pytestmark = pytest.mark.system


async def follow_until(
    logs: Logs, user: str, after: int, upto: int
) -> tuple[list[Batch], list[int]]:
    """Follow the log until entry `upto` arrives or the log reports a trim; return (the batches, the
    reported positions)."""
    received: list[Batch] = []
    trims: list[int] = []
    logs.clients[user].follow(after, received.append, trims.append)
    async with asyncio.timeout(10):
        while not trims and (received[-1].last if received else after) < upto:
            await asyncio.sleep(0.01)
    return received, trims


def test_whole_segments_are_removed_and_never_more_than_requested() -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        previous = 0
        for _ in range(6):
            last = await append_and_trim(logs, last, 10, trim=last.n)
            for az in AZS:
                assert previous <= await trim_point_of(az) <= last.n - 10
            previous = max([await trim_point_of(az) for az in AZS])
            for az in AZS:
                size = sum(logs.world.disk(az).size(n) for n in logs.world.disk(az).names())
                assert size < 4000
        assert previous > 30
        received, trims = await follow_until(logs, "u2", 0, last.n)
        assert (received, trims) == ([], [max(trims)])
        assert max(trims) >= 30
        received, trims = await follow_until(logs, "u2", previous, last.n)
        assert [b.last for b in received] == list(range(previous + 1, last.n + 1))
        assert [b.payload for b in received][-1] == b"entry %d" % last.n
        for az in AZS:  # the trim point must survive a restart
            before = await trim_point_of(az)
            logs.world.kill(logs.azs[az])
            logs.start(az)
            await asyncio.sleep(1)
            assert await trim_point_of(az) == before
            last = await append_one_entry(logs, last)

    Logs(70).run(scenario)


def test_overlapping_trims_succeed() -> None:
    """A trim is requested before an earlier trim is durable.

    Regression test for a failure of workload `lock` with nemesis `all`, seed 60008; see also
    test_scenarios.
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        for _ in range(30):
            last = await append_and_trim(logs, last, 1)
            await asyncio.sleep(0.005)
        for n in (5, 15, 28):
            logs.clients["u1"].trim(n)
        await asyncio.sleep(0.1)
        for az in AZS:
            assert 20 < await trim_point_of(az) <= 28
        assert not any("Traceback" in line for line in logs.lines)
        assert not logs.exits

    Logs(78, thresholds=Thresholds(segment_bytes=50)).run(scenario)


def test_uncommitted_entries_are_not_trimmed() -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        last = await append_and_trim(logs, last, 5, trim=last.n)
        leader = logs.leader()
        logs.world.cut([(leader, az) for az in AZS if az != leader])
        committed, futures = last, []
        for _ in range(3):
            batch = entries(last, 1)
            futures.append(logs.clients["u1"].append(last, batch))
            last = batch.id
            await asyncio.sleep(0.01)
            logs.clients["u1"].trim(last.n)
            await asyncio.sleep(0.01)
        assert await trim_point_of(leader) <= committed.n
        logs.world.cut(())
        await asyncio.gather(*futures)
        for _ in range(2):
            last = await append_and_trim(logs, last, 5, trim=last.n)
        assert min([await trim_point_of(az) for az in AZS]) >= committed.n

    Logs(71).run(scenario)


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("power_losses", [0, 8])
@pytest.mark.parametrize("how", ["dead", "wiped", "alone"])
def test_lagging_az_resumes_after_trim_point(how: str, power_losses: int, seed: int) -> None:
    """A lagging log replica resumes from the position to which the leader has trimmed.

    The replica was down, wiped or an isolated leader. Entries that no other replica has are
    discarded.
    """

    async def scenario(logs: Logs) -> None:
        rng = random.Random(seed)
        last = await become_log_writer(logs.clients["u1"])
        last = await append_and_trim(logs, last, 5)
        lagging = logs.leader() if how == "alone" else rng.choice(AZS)
        futures = []
        if how == "alone":
            logs.world.cut(
                [pair for az in AZS if az != lagging for pair in ((az, lagging), (lagging, az))]
            )
            at = last
            for _ in range(10):
                batch = entries(at, 1, b"entry %d" % (at.n + 1))
                futures.append(logs.clients["u1"].append(at, batch))
                at = batch.id
            await asyncio.gather(*futures)
            last = at
        logs.world.kill(logs.azs[lagging])
        if how == "wiped":
            logs.wipe(lagging)
        for _ in range(3):
            last = await append_and_trim(logs, last, 20, trim=last.n)
        assert max([await trim_point_of(az) for az in AZS if az != lagging]) > 20
        logs.world.cut(())
        logs.start(lagging)
        # the log replica may lose power while it adopts the leader's trim point
        for _ in range(power_losses):
            await asyncio.sleep(rng.random() * 0.06)
            logs.world.power_off(logs.azs[lagging].machine)
            logs.start(lagging)
        await asyncio.sleep(2)
        assert not any("set aside" in line for line in logs.lines)
        assert await trim_point_of(lagging) > 20
        other = next(az for az in AZS if az != lagging)
        logs.world.kill(logs.azs[other])  # so a quorum needs the recovered AZ
        last = await append_and_trim(logs, last, 5)
        trim_point = await trim_point_of(lagging)
        for again in (False, True):
            received, _ = await follow_until(logs, "u2", trim_point, last.n)
            assert [b.payload for b in received] == [b"entry %d" % b.last for b in received]
            assert [b.last for b in received] == list(range(trim_point + 1, last.n + 1))
            if not again:
                logs.start(other)
                await asyncio.sleep(1)
                logs.world.power_off(logs.azs[lagging].machine)
                logs.start(lagging)
                await asyncio.sleep(1)
        assert not logs.exits

    Logs(seed).run(scenario)


@pytest.mark.parametrize("seed", seeds(8, 40))
def test_installed_log_base_replaces_conflicting_records(seed: int) -> None:
    """A log replica discards conflicting records when it adopts the leader's trim point.

    This includes records after the trim point (the log's base), and must hold whenever the replica
    loses power.
    """

    async def scenario(logs: Logs) -> None:
        rng = random.Random(seed)
        last = await become_log_writer(logs.clients["u1"])
        last = at = await append_and_trim(logs, last, 5)
        isolated = logs.leader()
        others = [az for az in AZS if az != isolated]
        logs.world.cut(
            [p for az in others for one in (isolated, "u1") for p in ((az, one), (one, az))]
        )
        for _ in range(30):  # no other AZ receives these entries, and their writer is deposed
            batch = entries(at, 1, b"nobody's")
            logs.clients["u1"].append(at, batch)
            at = batch.id
            await asyncio.sleep(0.003)
        await asyncio.sleep(0.5)
        logs.world.kill(logs.azs[isolated])
        segments = [n for n in logs.world.disk(isolated).names() if "segment-" in n]
        assert len(segments) > 20
        writer = logs.clients["u2"]
        last = await become_log_writer(writer, b"entry %d" % (last.n + 1))
        for _ in range(10):
            batch = entries(last, 1, b"entry %d" % (last.n + 1))
            await writer.append(last, batch)
            last = batch.id
            await asyncio.sleep(0.01)
        writer.trim(last.n - 3)
        await asyncio.sleep(0.1)
        trim_points = [await trim_point_of(az) for az in others]
        assert min(trim_points) > 8
        logs.world.cut(())
        logs.world.disk(isolated).fsync_ns = (5_000_000, 40_000_000)
        logs.start(isolated)
        for _ in range(6):
            await asyncio.sleep(rng.random() * 0.15)
            logs.world.power_off(logs.azs[isolated].machine)
            logs.start(isolated)
        await asyncio.sleep(1)
        assert not any("set aside" in line for line in logs.lines)
        after, copy = await read_az_log(isolated)
        assert after in trim_points
        assert [b.payload for b in copy] == [b"entry %d" % n for n in range(after + 1, last.n + 1)]

    Logs(seed, thresholds=Thresholds(segment_bytes=50)).run(scenario)


@pytest.mark.parametrize("seed", seeds(4, 24))
def test_log_survives_power_loss_during_trim(seed: int) -> None:
    """No entry after the trimmed position is lost, whenever power fails."""

    async def scenario(logs: Logs) -> None:
        rng = random.Random(seed)
        last = await become_log_writer(logs.clients["u1"])
        acknowledged: dict[int, bytes] = {}
        for _ in range(15):
            for _ in range(rng.randint(1, 12)):
                last = await append_and_trim(logs, last, 1)
                acknowledged[last.n] = b"entry %d" % last.n
            logs.clients["u1"].trim(rng.randint(max(1, last.n - 20), last.n))
            await asyncio.sleep(rng.random() * 0.008)
            for az in AZS if rng.random() < 0.5 else [rng.choice(AZS)]:
                logs.world.power_off(logs.azs[az].machine)
                logs.start(az)
            last = await append_and_trim(logs, last, 1)
            acknowledged[last.n] = b"entry %d" % last.n
        await asyncio.sleep(1)
        for az in AZS:
            after, copy = await read_az_log(az)
            payloads = {b.last: b.payload for b in copy}
            assert payloads == {n: p for n, p in acknowledged.items() if n > after}
            assert after < last.n
        assert not any("set aside" in line for line in logs.lines)
        assert not logs.exits

    Logs(seed).run(scenario)


def test_retried_append_is_refused_if_its_position_was_trimmed() -> None:
    """After the trim, the log cannot determine whether the entry at that position was this append.

    A refusal is safe, because the append's writer has been deposed anyway.
    """

    async def scenario(logs: Logs) -> None:
        first, second = logs.clients["u1"], logs.clients["u2"]
        last = await become_log_writer(first)
        logs.world.cut([(az, "u1") for az in AZS])
        batch = entries(last, 1, b"e")
        future = first.append(last, batch)
        await asyncio.sleep(0.1)
        last = await become_log_writer(second)
        assert last.n == batch.last + 1
        for _ in range(3):
            for _ in range(5):
                next_batch = entries(last, 1)
                await second.append(last, next_batch)
                last = next_batch.id
            second.trim(last.n)
            await asyncio.sleep(0.1)
        assert min([await trim_point_of(az) for az in AZS]) >= batch.last
        await asyncio.sleep(1)  # long enough for the first writer's connections to time out
        logs.world.cut(())
        with pytest.raises(Refused):
            await future

    Logs(72).run(scenario)


@pytest.mark.parametrize("seed", seeds(1, 16))
def test_log_survives_random_faults_during_trim(seed: int) -> None:
    """Log replicas (AZs) are killed, wiped, partitioned or powered off, one at a time.

    Each AZ must still have every acknowledged entry after its trim point.
    """
    rng = random.Random(f"{seed}/trims")

    async def scenario(logs: Logs) -> None:
        acknowledged: dict[int, bytes] = {}
        done = False

        async def write() -> None:
            last = await become_log_writer(logs.clients["u1"])
            while not done:
                last = await append_and_trim(logs, last, 1)
                acknowledged[last.n] = b"entry %d" % last.n
                if rng.random() < 0.1:
                    logs.clients["u1"].trim(max(1, last.n - rng.randint(0, 30)))

        writing = asyncio.ensure_future(write())
        await logs.lose_azs(rng, 10, ["kill", "wipe", "cut", "power"])
        done = True
        await writing
        last = max(acknowledged)
        await asyncio.sleep(1)
        for az in AZS:
            after, copy = await read_az_log(az)
            assert {b.last: b.payload for b in copy} == {
                n: p for n, p in acknowledged.items() if n > after
            }
            assert 0 < after < last == copy[-1].last
        assert not any("set aside" in line for line in logs.lines)
        assert not logs.exits, logs.exits

    Logs(seed, delays=Delays(low_ns=100_000, high_ns=3_000_000, slow_per_1024=20)).run(scenario)


# --- Recovery of nodes from a trimmed log


async def fill_until_trimmed(shards: Shards, every: int = 100) -> list[str]:
    """Write to a shard until its log is trimmed; return the names of the retained snapshots."""
    shards.start_snapshotter(every=every)
    for round in range(8):
        await send_random_commands(shards, every, seed=round)
        await asyncio.sleep(0.5)
    shards.kill("snapshotter")
    assert min([await trim_point_of(az) for az in AZS]) > 0
    return await wait_for_snapshots(shards, 2)


def test_second_newest_snapshot_remains_usable_for_recovery() -> None:
    """The log is never trimmed past the second-newest verified snapshot, so it can be used if the
    newest is damaged."""

    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        older, newer = await fill_until_trimmed(shards)
        for az in AZS:
            assert await trim_point_of(az) <= position_from_name(older)
        before = set((await node_digests(shards)).values())
        objects.objects[newer] = with_bit_flipped_at(objects.objects[newer], 300)
        shards.restart_nodes()
        assert set((await node_digests(shards)).values()) == before
        assert any(f"begins with {older}" in line for line in shards.lines)

    Shards(73, options=SHORT, objects=MemoryStore()).run(scenario)


def test_a_damaged_snapshot_is_deleted_and_does_not_count_when_the_log_is_trimmed() -> None:
    async def scenario(shards: Shards) -> None:
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        older, newer = await fill_until_trimmed(shards)
        objects.objects[newer] = with_bit_flipped_at(objects.objects[newer], 300)
        shards.start_snapshotter(every=100)
        await send_random_commands(shards, 150, seed=20)
        await asyncio.sleep(3)
        assert newer not in objects.objects
        assert len(objects.objects) == 2
        assert min(objects.objects) == older
        for az in AZS:
            assert await trim_point_of(az) <= position_from_name(older)
        await send_random_commands(shards, 150, seed=21)
        await asyncio.sleep(3)
        names = sorted(objects.objects)
        assert position_from_name(names[0]) > position_from_name(newer), (
            "expected two newer usable snapshots"
        )

    Shards(74, options=SHORT, objects=MemoryStore()).run(scenario)


def test_node_partitioned_during_a_trim_restores_a_snapshot() -> None:
    """The log is trimmed past the position of a replica while that replica is partitioned."""

    async def scenario(shards: Shards) -> None:
        partitioned = (await shards.replicas())[0]
        shards.start_snapshotter(every=100)
        await send_random_commands(shards, 200)
        shards.cut_from_log(partitioned)
        for round in range(6):
            await send_random_commands(shards, 100, seed=round + 1)
            await asyncio.sleep(0.5)
        shards.kill("snapshotter")
        trim_points = [await trim_point_of(az) for az in AZS]
        assert min(trim_points) > shards.nodes[partitioned].shard.progress.n
        shards.release()
        assert len(set((await node_digests(shards)).values())) == 1
        log_lines = [line for line in shards.lines if line.startswith(partitioned)]
        assert any("log: it begins after" in line for line in log_lines)
        assert any("begins with snapshot-" in line for line in log_lines)

    Shards(75, options=SHORT, objects=MemoryStore()).run(scenario)


def test_a_node_without_snapshots_exits_if_the_log_was_trimmed() -> None:
    async def scenario(shards: Shards) -> None:
        await fill_until_trimmed(shards)
        objects, shards.objects = shards.objects, None
        name = (await shards.replicas())[0]
        shards.kill(name)
        shards.start_node(name)
        await asyncio.sleep(1)
        assert [who for who, code in shards.exits if code] == [name]
        assert any("pass --snapshots" in line for line in shards.lines)
        shards.objects = objects
        shards.start_node(name)
        assert len(set((await node_digests(shards)).values())) == 1

    Shards(76, options=SHORT, objects=MemoryStore()).run(scenario)


def test_node_logs_a_missing_snapshot_once_and_waits_for_it() -> None:
    async def scenario(shards: Shards) -> None:
        await fill_until_trimmed(shards)
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        stored, objects.objects = objects.objects, {}
        name = (await shards.replicas())[0]
        shards.kill(name)
        line_count = len(shards.lines)
        shards.start_node(name)
        await asyncio.sleep(30)
        lines = [line for line in shards.lines[line_count:] if line.startswith(name)]
        assert len(lines) == 1, lines
        assert "waits until there is a snapshot to start from" in lines[0]
        objects.objects = stored
        assert len(set((await node_digests(shards)).values())) == 1

    Shards(78, options=SHORT, objects=MemoryStore()).run(scenario)


def test_newer_format_snapshot_causes_fallback_or_exit() -> None:
    async def scenario(shards: Shards) -> None:
        *_, older, newer = await fill_until_trimmed(shards)
        objects = shards.objects
        assert isinstance(objects, MemoryStore)
        before = set((await node_digests(shards)).values())
        name = (await shards.replicas())[0]
        for each in (newer, older):
            loader = Loader(objects.objects[each])
            objects.objects[each] = assemble_file(loader.body, loader.auxiliary | {FORMAT: b"4"})
            shards.kill(name)
            line_count = len(shards.lines)
            shards.start_node(name)
            if each == newer:
                assert set((await node_digests(shards)).values()) == before
            await asyncio.sleep(1)
            lines = [line for line in shards.lines[line_count:] if "its format is 4" in line]
            assert len(lines) == 1
            assert f"{newer} can't be used" in lines[0]
        assert shards.exits == [(name, 1)]

    Shards(79, options=SHORT, objects=MemoryStore()).run(scenario)


def test_replica_restored_from_a_snapshot_knows_the_primary() -> None:
    """The leadership entry precedes the snapshot, so the snapshot itself must name the primary.

    Regression test for a failure of workload `register` with nemesis `all`, seed 1.
    """

    async def scenario(shards: Shards) -> None:
        await fill_until_trimmed(shards)
        primary = await shards.primary()
        name = (await shards.replicas())[0]
        shards.kill(name)
        shards.start_node(name)
        await shards.settled()
        client = await shards.connect(name)
        role: Any = await client.ask("ROLE")
        assert role[1:4] == [primary.encode(), 6379, b"connected"]
        assert f"{primary}:6379" in str(await client.ask("GET {t}count"))

    Shards(77, options=SHORT, objects=MemoryStore()).run(scenario)


@pytest.mark.parametrize("seed", seeds(2))
def test_lagging_az_reports_no_trim_to_an_up_to_date_reader(
    seed: int,
) -> None:
    """An up-to-date reader follows a wiped log replica that lacks the leader's trim point.

    Regression test: the log replica reported that the reader's next entries were trimmed. Replica
    nodes then rebuilt their state, and a shard that was importing slots dropped them.
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        for _ in range(2):
            last = await append_and_trim(logs, last, 40, trim=last.n + 40)
        received, trims = await follow_until(logs, "u2", last.n, last.n)
        lost = next(az for az in AZS if az != logs.leader())
        others = [az for az in AZS if az != lost]  # the reader is partitioned from these AZs
        logs.world.cut([link for az in others for link in (("u2", az), (az, "u2"))])
        logs.world.kill(logs.azs[lost])
        logs.wipe(lost)
        logs.start(lost)
        # slows down the adoption of the leader's trim point
        logs.world.disk(lost).fsync_ns = (200 * MS, 300 * MS)
        for _ in range(40):
            last = await append_one_entry(logs, last)
            await asyncio.sleep(0.02)
        async with asyncio.timeout(30):
            while not trims and (not received or received[-1].last < last.n):
                await asyncio.sleep(0.01)
        assert trims == []

    Logs(seed).run(scenario)
