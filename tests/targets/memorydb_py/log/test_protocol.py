"""The replication protocol of the log under faults; see docs/design/transaction-log.md."""

import asyncio
import contextlib
import itertools
import random
from collections.abc import Iterable

import pytest

from harness.simulation.link import Delays
from targets.memorydb_py.log.interface import Batch, Refused
from targets.memorydb_py.log.storage.records import TRAILER_BYTES
from targets.memorydb_py.thresholds import DEFAULTS
from tests.support.exploration import amount, seeds, soak
from tests.support.memorydb.log_operations import append_one_entry, become_log_writer
from tests.targets.memorydb_py.logs import AZS, MS, Logs, entries, fail_if_trimmed

pytestmark = pytest.mark.system

RESUME_MS = 300


def follow_from_start(logs: Logs) -> list[Batch]:
    """Start following the log from its beginning; return a list that collects the batches."""
    batches: list[Batch] = []
    logs.clients["u2"].follow(0, batches.append, fail_if_trimmed)
    return batches


@pytest.mark.parametrize("seed", seeds(3, 24))
@pytest.mark.parametrize("how", ["kill", "cut", "power"])
def test_appends_resume_after_any_az_is_lost(seed: int, how: str) -> None:
    """Appends resume within 300 ms. In every other round the lost AZ is the log's leader."""

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        for i in range(4):
            az = logs.leader() if i % 2 == 0 else AZS[i % 3]
            if how == "kill":
                logs.world.kill(logs.azs[az])
            elif how == "power":
                logs.world.power_off(logs.azs[az].machine)
            else:
                logs.cut(az)
            began = logs.now_ms()
            last = await append_one_entry(logs, last)
            assert logs.now_ms() - began < RESUME_MS
            if how == "cut":
                logs.world.cut(())
            else:
                logs.start(az)
            await asyncio.sleep(1.5)

    Logs(seed).run(scenario)


@pytest.mark.parametrize("seed", seeds(3))
def test_a_leader_is_elected_on_slow_disks(seed: int) -> None:
    """Elections must be able to finish when an fsync takes 60 to 120 ms.

    Regression test: each election was superseded by the next, so a new log had no leader for half a
    minute.
    """

    async def scenario(logs: Logs) -> None:
        for az in AZS:
            logs.start(az, create=True)
            logs.world.disk(az).fsync_ns = (60 * MS, 120 * MS)
        await logs.user("u1", "w1")
        began = logs.now_ms()
        last = await become_log_writer(logs.clients["u1"])
        assert logs.now_ms() - began < 5000
        for _ in range(3):
            logs.cut(logs.leader())
            began = logs.now_ms()
            last = await append_one_entry(logs, last)
            assert logs.now_ms() - began < 3000
            logs.world.cut(())
            await asyncio.sleep(1)

    Logs(seed).run(scenario, begin=False)


@pytest.mark.parametrize("seed", seeds(2))
def test_azs_that_are_far_apart_keep_their_leader(seed: int) -> None:
    """With a round trip of 40 ms, a leader must not step down before replies can arrive.

    Regression test for a failure of workload `register` with nemesis `all`, seed 1004.
    """
    far = Delays(low_ns=19_000_000, high_ns=20_000_000, slow_per_1024=0)

    async def scenario(logs: Logs) -> None:
        last = await asyncio.wait_for(become_log_writer(logs.clients["u1"]), 5)
        terms = sum("leads the log" in line for line in logs.lines)
        for _ in range(20):
            began = logs.now_ms()
            last = await append_one_entry(logs, last)
            assert logs.now_ms() - began < 100
            await asyncio.sleep(0.2)
        assert sum("leads the log" in line for line in logs.lines) == terms <= 2

    Logs(seed, delays=far).run(scenario)


@pytest.mark.parametrize("size", [50_000, 200_000, 900_000])
def test_large_record_on_slow_links_causes_no_election(size: int) -> None:
    """Sending the record takes longer than a heartbeat interval.

    If that caused an election, every new leader would start to send the record and be deposed
    before the record arrived.
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        terms = sum("leads the log" in line for line in logs.lines)
        for source, sink in itertools.permutations(AZS, 2):
            logs.world.network.link(source, sink).shape(0, 0, 1_000_000)
        for _ in range(3):
            last = await asyncio.wait_for(append_one_entry(logs, last, bytes(size)), 5)
        assert sum("leads the log" in line for line in logs.lines) == terms

    Logs(1).run(scenario)


def test_a_wiped_az_forms_no_quorum_with_a_lagging_az() -> None:
    """A quorum of a wiped and a lagging log replica (AZ) would lose a committed entry.

    Two AZs store the entry `e`. One is wiped and restarts empty, and the other is partitioned. The
    two AZs that can still communicate both lack `e`.
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        leader = logs.leader()
        wiped, lagging = [az for az in AZS if az != leader]
        logs.cut(lagging)
        last = await append_one_entry(logs, last, b"e")
        logs.world.kill(logs.azs[wiped])
        logs.wipe(wiped)
        logs.cut(leader)  # replaces the previous partition, so the lagging AZ is reachable again
        logs.start(wiped)
        await asyncio.sleep(3)
        assert logs.leader() == leader  # no other AZ was elected
        logs.cut()
        batches = follow_from_start(logs)
        last = await append_one_entry(logs, last, b"f")
        await asyncio.sleep(0.5)
        assert [b.payload for b in batches] == [b"me", b"e", b"f"]

    Logs(1).run(scenario)


@pytest.mark.parametrize("seed", seeds(3))
def test_a_wiped_az_is_readmitted_and_counts_towards_the_quorum(seed: int) -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        for round in range(4):
            wiped = AZS[(round + seed) % 3]
            for i in range(20):
                last = await append_one_entry(logs, last, b"%d" % i)
            logs.world.kill(logs.azs[wiped])
            logs.wipe(wiped)
            last = await append_one_entry(logs, last)
            logs.start(wiped)
            await asyncio.sleep(1)
            assert sum("is readmitted" in line for line in logs.lines) == round + 1
            other = AZS[(round + seed + 1) % 3]
            # so a quorum needs the wiped log replica, which has rejoined
            logs.world.kill(logs.azs[other])
            last = await append_one_entry(logs, last)
            logs.start(other)
            await asyncio.sleep(1)

    Logs(seed).run(scenario)


@pytest.mark.parametrize("seed", seeds(10))
def test_appends_block_while_one_az_is_wiped_and_another_is_down(seed: int) -> None:
    """A log replica (AZ) that lost its disk rejoins through a Raft membership change.

    That change cannot commit without a quorum.

    Until the second AZ returns, the wiped AZ neither votes nor leads.
    """

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        leader = logs.leader()
        wiped, other = [az for az in AZS if az != leader]
        logs.world.kill(logs.azs[wiped])
        logs.world.kill(logs.azs[other])
        logs.wipe(wiped)
        logs.start(wiped)
        future = asyncio.ensure_future(append_one_entry(logs, last))
        await asyncio.sleep(3)
        assert not future.done()
        logs.start(other)
        await future

    Logs(seed).run(scenario)


def test_a_power_loss_of_all_azs_loses_no_acknowledged_entry() -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        acknowledged: list[bytes] = []
        for round in range(30):
            futures = []
            for i in range(20):
                batch = entries(last, 1, b"%d.%d" % (round, i))
                futures.append((batch.payload, logs.clients["u1"].append(last, batch)))
                last = batch.id
            await asyncio.sleep(random.Random(round).random() * 0.01)
            acknowledged += [p for p, f in futures if f.done()]
            for az in AZS:
                logs.world.power_off(logs.azs[az].machine)
            for az in AZS:
                logs.start(az)
            for _, future in futures:
                await future
            acknowledged += [p for p, _ in futures if p not in acknowledged]
        batches = follow_from_start(logs)
        while not batches or batches[-1].last < last.n:
            await asyncio.sleep(0.01)
        assert [b.payload for b in batches[1:]] == acknowledged

    Logs(3).run(scenario)


@pytest.mark.parametrize("seed", seeds(1, 6))
@pytest.mark.parametrize("size", [0, soak(DEFAULTS.heavy_load_record_bytes)])
def test_acknowledged_entries_survive_random_faults_of_one_az_at_a_time(
    seed: int, size: int
) -> None:
    """Two writers contend while log replicas are killed, partitioned, wiped or powered off.

    Every acknowledged entry must be in the log exactly once, and no refused entry may be in it.
    """
    rng = random.Random(f"{seed}/faults")
    acknowledged: dict[bytes, None] = {}
    refused: dict[bytes, None] = {}

    async def write(logs: Logs, name: str) -> None:
        log = logs.clients[name]
        count = 0
        while True:
            last = await become_log_writer(log, name.encode())
            outstanding = []
            try:
                for _ in range(rng.randint(1, 60)):
                    batch = entries(last, 1, (b"%s %d" % (name.encode(), count)).ljust(size))
                    count += 1
                    outstanding.append((batch.payload, log.append(last, batch)))
                    last = batch.id
                    if rng.random() < 0.3:
                        await asyncio.sleep(0.003)
                for _, future in outstanding:
                    await future
            except Refused:
                pass
            for payload, future in outstanding:
                try:
                    await future
                    acknowledged.setdefault(payload)
                except Refused:
                    refused.setdefault(payload)

    async def scenario(logs: Logs) -> None:
        writers = [asyncio.ensure_future(write(logs, f"u{i}")) for i in (1, 3)]
        await logs.lose_azs(rng, amount(3, 12), ["kill", "wipe", "cut", "power", "half"])
        await asyncio.sleep(amount(1, 2))
        for writer in writers:
            writer.cancel()
        await asyncio.gather(*writers, return_exceptions=True)
        tail = await logs.clients["u2"].tail()
        batches = follow_from_start(logs)
        while not batches or batches[-1].last < tail.n:
            await asyncio.sleep(0.01)
        check(batches)
        assert not logs.exits, logs.exits

    def check(batches: Iterable[Batch]) -> None:
        payloads = [b.payload for b in batches if b.epoch != b.first]
        assert len(payloads) == len(set(payloads))
        assert not set(acknowledged) - set(payloads)
        assert not set(refused) & set(payloads)
        assert len(acknowledged) > 50

    delays = Delays(low_ns=100_000, high_ns=3_000_000, slow_per_1024=20)
    Logs(seed, users=3, delays=delays).run(scenario)


def test_leader_resends_the_damaged_last_record_of_a_follower() -> None:
    """The follower has already acknowledged the record, so the leader must go back to resend it."""

    async def scenario(logs: Logs) -> None:
        last = await append_one_entry(logs, await become_log_writer(logs.clients["u1"]))
        await asyncio.sleep(0.1)
        damaged, other = [az for az in AZS if az != logs.leader()]
        logs.world.kill(logs.azs[damaged])
        disk = logs.world.disk(damaged)
        name, size = disk.largest()
        disk.flip(name, size - 1 - TRAILER_BYTES, 1)
        logs.start(damaged)
        await asyncio.sleep(1)
        assert disk.largest() == logs.world.disk(other).largest()
        logs.world.kill(logs.azs[other])
        await asyncio.wait_for(append_one_entry(logs, last), 1)

    Logs(1).run(scenario)


@pytest.mark.parametrize("seed", seeds(4))
def test_a_flipped_bit_is_detected_logged_and_survived(seed: int) -> None:
    """A bit flip on a log replica's disk is detected and logged at startup; no entry is lost."""

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        for i in range(50):
            last = await append_one_entry(logs, last, b"%d" % i)
        for az in AZS:
            logs.world.kill(logs.azs[az])
            assert logs.world.disk(az).flip_bit() is not None
            logs.start(az)
            await asyncio.sleep(1.5)
            last = await append_one_entry(logs, last)
        batches = follow_from_start(logs)
        await asyncio.sleep(0.5)
        assert [b.payload for b in batches[1:51]] == [b"%d" % i for i in range(50)]
        reports = [line for line in logs.lines if "is damaged" in line]
        assert len(reports) == 3, logs.lines

    Logs(seed).run(scenario)


@pytest.mark.parametrize(
    ("free", "size"),
    # The leader sends a record of 5,000 bytes before it tries to write the record.
    [*((free, 1) for free in range(440, 560, 15)), (500, 5000), (20_000, 5000)],
)
def test_an_az_with_a_full_disk_accepts_no_entries_and_loses_none(free: int, size: int) -> None:
    """Includes the case where the free space suffices for a vote, but not for a record."""

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        full = logs.leader()
        disk = logs.world.disk(full)
        disk.capacity = sum(disk.size(n) for n in disk.names()) + free
        for i in range(30):
            last = await append_one_entry(logs, last, b"%*d" % (size, i))
        assert logs.leader() != full
        assert any("can't write" in line for line in logs.lines)
        disk.capacity = None
        await asyncio.sleep(1)
        other = next(az for az in AZS if az not in (full, logs.leader()))
        logs.world.kill(logs.azs[other])
        last = await append_one_entry(logs, last, b"%*d" % (size, 30))
        batches = follow_from_start(logs)
        await asyncio.sleep(0.5)
        assert [b.payload for b in batches[1:]] == [b"%*d" % (size, i) for i in range(31)]

    Logs(6).run(scenario)


def test_a_failed_fsync_terminates_the_process() -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        az = logs.leader()
        logs.world.disk(az).failing_fsyncs = 1
        last = await append_one_entry(logs, last)
        await asyncio.sleep(0.1)
        assert logs.exits == [(az, 1)]
        assert any("fsync of" in line and "failed" in line for line in logs.lines)
        logs.start(az)
        await append_one_entry(logs, last)

    Logs(7).run(scenario)


def test_a_resumed_leader_reports_no_stale_tail() -> None:
    """A Raft leader confirms its leadership with a quorum before it reports the last entry."""

    async def scenario(logs: Logs) -> None:
        writer, reader = logs.clients["u1"], logs.clients["u2"]
        last = await become_log_writer(writer)
        for i in range(10):
            old = logs.leader()
            logs.world.pause(logs.azs[old])
            tail_request = asyncio.ensure_future(reader.tail())
            last = await append_one_entry(logs, last, b"%d" % i)
            logs.world.resume(logs.azs[old])
            assert (await tail_request).n >= last.n - 1  # the tail when the request was sent
            assert await reader.tail() == last
            await asyncio.sleep(0.5)

    Logs(8).run(scenario)


def test_garbage_closes_only_its_own_connection() -> None:
    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        rng = random.Random(9)
        for garbage in (
            b"GET / HTTP/1.0\r\n\r\n",
            b"\0\0\0\1\xc1",
            b"\xff" * 64,
            b"\0\0\0\2\x91\x08",
            *(rng.randbytes(200) for _ in range(50)),
        ):
            reader, writer = await asyncio.open_connection(f"{logs.leader()}@operator", 6379)
            writer.write(garbage)
            writer.write_eof()
            with contextlib.suppress(ConnectionResetError):  # caused by unread bytes
                greeting = await asyncio.wait_for(reader.read(), 5)
                assert len(greeting) == 4 + int.from_bytes(greeting[:4]), "only the challenge"
            writer.close()
        await append_one_entry(logs, last)
        assert not logs.exits

    Logs(9).run(scenario)


@pytest.mark.parametrize("seed", seeds(3))
def test_client_recovers_quickly_after_one_way_packet_loss(seed: int) -> None:
    """After the links heal, the client gets a reply within a second.

    Most TCP segments from the client to the AZs are lost, and none in the other direction. The
    client must not wait for TCP to retransmit. Regression test for a failure of workload `set` with
    nemesis `all`, seed 62083.
    """

    async def scenario(logs: Logs) -> None:
        writer, reader = logs.clients["u1"], logs.clients["u2"]
        last = await become_log_writer(writer)
        await asyncio.sleep(0.5)
        links = [logs.world.network.link("u2", az) for az in AZS]
        for link in links:
            link.loss_per_1024 = 1015
        tail_request = asyncio.ensure_future(reader.tail())
        batches: list[Batch] = []
        reader.follow(0, batches.append, fail_if_trimmed)
        for _ in range(4):
            last = await append_one_entry(logs, last)
            await asyncio.sleep(0.5)
        for link in links:
            link.loss_per_1024 = 0
        began = logs.now_ms()
        await tail_request
        while not batches or batches[-1].last < last.n:
            await asyncio.sleep(0.01)
        assert logs.now_ms() - began < 1000

    Logs(seed).run(scenario)
