"""Tests the recovery of the log from damaged records and torn writes.

Damage must never lose an acknowledged record, and a torn write must never block the log.
"""

import asyncio
import itertools
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import pytest

from targets.memorydb_py.log import inspect
from targets.memorydb_py.log import store as stores
from targets.memorydb_py.log.interface import Id
from targets.memorydb_py.log.messages import ENTRIES, Record
from targets.memorydb_py.log.storage.records import HEADER_BYTES, OVERHEAD_BYTES, TRAILER_BYTES
from targets.memorydb_py.log.store import Store, encode
from targets.memorydb_py.thresholds import Thresholds
from tests.support.memorydb.crashing_disk import Crash, CrashingDisk, write_files_durably
from tests.support.memorydb.log_operations import append_one_entry, become_log_writer, read_az_log
from tests.support.memorydb.old_log_formats import (
    FIRST_SEGMENT,
    encode_format_2,
    meta_file,
    segment_file,
)
from tests.targets.memorydb_py.logs import AZS, Logs

Files = Mapping[str, bytes]

# --- Recovery of a single store

# Payloads that could mislead a recovery: trailing zeros, and an embedded record.
PAYLOADS = [b"", b"value\0\0\0", encode(Record(9, 5, ENTRIES, 1, 8, 8, b"x")) + b"y"]


def record_with_index(index: int, payload: bytes = b"x") -> Record:
    return Record(index, 5, ENTRIES, 1, index - 1, index - 1, payload)


def with_flipped_bit(data: bytes, bit: int) -> bytes:
    changed = bytearray(data)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


def run_on_simulated_host(scenario: Callable[[Any], Awaitable[None]]) -> None:
    async def start_and_wait(logs: Logs) -> None:
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        async def main(host: Any) -> None:
            try:
                done.set_result(await scenario(host))
            except BaseException as e:
                done.set_exception(e)

        logs.world.start("az1", logs.world.machines["m1"], main)
        await done

    Logs(0, users=0).run(start_and_wait, begin=False)


async def open_test_store(host: Any, files: Files | None = None) -> Store:
    """Open a log replica's storage, after replacing the disk's contents if `files` are given."""
    if files is not None:
        host.disk.wipe()
        await write_files_durably(host.disk, files)
    store = Store(host, AZS, lambda: None)
    await store.open(create=False)
    return store


async def seven_record_files_factory(host: Any) -> Callable[[bytes], Files]:
    """Return a function that builds a log replica's files: 7 records, then the given bytes."""
    await open_test_store(host, {"meta": meta_file(), FIRST_SEGMENT: segment_file(7)})
    saved, records = host.disk.read("meta"), host.disk.read(FIRST_SEGMENT)
    return lambda more: {"meta": saved, FIRST_SEGMENT: records + more}


@pytest.mark.slow
@pytest.mark.parametrize("payload", PAYLOADS, ids=["empty", "zeros", "embedded"])
def test_any_flipped_bit_of_the_last_record_is_detected_as_damage(payload: bytes) -> None:
    """The damage must be detected even if a torn record follows.

    Only damage in the record's trailer can be repaired without a copy from another log replica.
    """

    async def scenario(host: Any) -> None:
        files, last = await seven_record_files_factory(host), encode(record_with_index(8, payload))
        for bit in range(8 * len(last)):
            torn = encode(record_with_index(9))[: bit % 70] + bytes(bit % 5) if bit % 2 else b""
            store = await open_test_store(host, files(with_flipped_bit(last, bit) + torn))
            assert (store.meta.incarnation, store.meta.lost) == (0, (5, 8)), bit
            in_trailer = bit // 8 >= len(last) - TRAILER_BYTES and not any(torn)
            assert (store.last, store.needs_repair) == ((8, False) if in_trailer else (7, True))

    run_on_simulated_host(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("payload", PAYLOADS, ids=["empty", "zeros", "embedded"])
def test_a_torn_write_is_never_treated_as_damage(payload: bytes) -> None:
    """The write may stop at any byte, with or without zero padding, in an old or new segment."""

    async def scenario(host: Any) -> None:
        files, last = await seven_record_files_factory(host), encode(record_with_index(8, payload))
        for written_bytes, zeros in itertools.product(range(len(last)), (0, 1, 500)):
            torn = last[:written_bytes] + bytes((len(last) - written_bytes) * zeros)
            for disk_files in (files(torn), {**files(b""), f"segment-000000-{8:020}": torn}):
                store = await open_test_store(host, disk_files)
                assert (store.meta.incarnation, store.meta.lost) == (0, (0, 0)), written_bytes
                assert store.last == 7 or store.read_record(8).payload == payload
                assert (await open_test_store(host)).last == store.last

    run_on_simulated_host(scenario)


def test_stale_bytes_after_the_records_are_treated_as_a_torn_write() -> None:
    async def scenario(host: Any) -> None:
        files, rng = await seven_record_files_factory(host), random.Random(0)
        for size in range(1, 300, 7):
            store = await open_test_store(host, files(rng.randbytes(size)))
            assert (store.last, store.meta.incarnation, store.meta.lost) == (7, 0, (0, 0))

    run_on_simulated_host(scenario)


def test_a_record_without_an_intact_header_or_trailer_sets_the_store_aside() -> None:
    async def scenario(host: Any) -> None:
        files, last = await seven_record_files_factory(host), encode(record_with_index(8))
        store = await open_test_store(
            host, files(with_flipped_bit(with_flipped_bit(last, 100), 8 * len(last) - 60))
        )
        assert store.meta.incarnation != 0

    run_on_simulated_host(scenario)


def test_flipped_bits_in_several_records_and_segments_are_detected() -> None:
    """The last segment may be empty or torn; the last record is then in the previous segment."""

    async def scenario(host: Any) -> None:
        files, rng = await seven_record_files_factory(host), random.Random(1)
        for _ in range(300):
            disk_files, name, last = dict(files(b"")), FIRST_SEGMENT, rng.randint(8, 13)
            damaged = rng.sample(range(8, last + 1), rng.randint(1, last - 7))
            for index in range(8, last + 2):
                data = encode(record_with_index(index, rng.choice(PAYLOADS)))
                if index in damaged:
                    data = with_flipped_bit(data, rng.randrange(8 * len(data)))
                if index > last:
                    data = data[: rng.randrange(HEADER_BYTES)]
                if rng.random() < 0.4:
                    name = f"segment-000000-{index:020}"
                disk_files[name] = disk_files.get(name, b"") + data
            for store in (await open_test_store(host, disk_files), await open_test_store(host)):
                assert (store.meta.incarnation, store.meta.lost) == (0, (5, last))
                assert store.last >= min(damaged) - 1
                assert store.needs_repair == (store.last < last)

    run_on_simulated_host(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True])
@pytest.mark.parametrize("byte", [3, HEADER_BYTES, OVERHEAD_BYTES - 3])
def test_a_crash_during_recovery_does_not_hide_damage(byte: int, power: bool) -> None:
    async def crashes_while_opening(host: Any, steps: int) -> bool:
        disk, host.disk = host.disk, CrashingDisk(host.disk, steps)
        try:
            await open_test_store(host)
        except Crash:
            return True
        finally:
            host.disk = disk
            if power:
                disk.power_cut()
        return False

    async def scenario(host: Any) -> None:
        files = (await seven_record_files_factory(host))(
            with_flipped_bit(encode(record_with_index(8)), 8 * byte)
        )
        later = {f"segment-000000-{i:020}": encode(record_with_index(i)) for i in (9, 10)}
        for disk_files, last in ((files, 8), ({**files, **later}, 10)):
            for first, second in itertools.product(range(1, 17), repeat=2):
                host.disk.wipe()
                await write_files_durably(host.disk, disk_files)
                assert await crashes_while_opening(host, first) or first > 5
                await crashes_while_opening(host, second)
                store = await open_test_store(host)
                assert (store.meta.incarnation, store.meta.lost) == (0, (5, last)), (first, second)
                assert store.last >= 7

    run_on_simulated_host(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("payload", PAYLOADS[:2], ids=["empty", "zeros"])
def test_the_migration_distinguishes_a_flipped_bit_from_a_torn_write(payload: bytes) -> None:
    async def scenario(host: Any) -> None:
        last = encode_format_2(record_with_index(8, payload))

        async def migrated(tail: bytes) -> Store:
            return await open_test_store(
                host, {"meta": meta_file(), FIRST_SEGMENT: segment_file(7) + tail}
            )

        for bit, torn in itertools.product(range(8 * len(last)), (b"", last[:20])):
            assert (await migrated(with_flipped_bit(last, bit) + torn)).meta.incarnation != 0, bit
            assert host.disk.read(f"damaged-{FIRST_SEGMENT}").startswith(segment_file(7))
        for written_bytes, zeros in itertools.product(range(len(last.rstrip(b"\0"))), (0, 1)):
            store = await migrated(
                last[:written_bytes] + bytes((len(last) - written_bytes) * zeros)
            )
            assert (store.last, store.meta.incarnation) == (7, 0), written_bytes

    run_on_simulated_host(scenario)


def test_a_migration_on_a_full_disk_changes_nothing() -> None:
    async def scenario(host: Any) -> None:
        files = {"meta": meta_file(), FIRST_SEGMENT: segment_file(7)}
        host.disk.capacity = sum(map(len, files.values())) + 200
        with pytest.raises(OSError, match="No space"):
            await open_test_store(host, files)
        assert {name: host.disk.read(name) for name in host.disk.names()} == files

    run_on_simulated_host(scenario)


# --- Recovery of a log of three AZs


def flip_last_record(logs: Logs, az: str, back: int = TRAILER_BYTES + 1) -> None:
    """Flip a bit `back` bytes before the end of the log, by default in the last payload."""
    disk = logs.world.disk(az)
    name = max(n for n in disk.names() if n.startswith("s1-segment") and disk.size(n))
    disk.flip(name, disk.size(name) - back, 4)


def kill(logs: Logs, *azs: str) -> None:
    for az in azs:
        logs.world.kill(logs.azs[az])


async def commit_without_az_and_power_off(logs: Logs, behind: str) -> Id:
    """Commit the entry `paid` while the log replica `behind` is down, then power off all three."""
    last = await append_one_entry(logs, await become_log_writer(logs.clients["u1"]), b"before")
    await asyncio.sleep(0.1)
    kill(logs, behind)
    last = await append_one_entry(logs, await append_one_entry(logs, last, b"before"), b"paid")
    for az in AZS:
        logs.world.power_off(logs.azs[az].machine)
    return last


async def check_recovered(logs: Logs, last: Id, *payloads: bytes) -> None:
    """Check that the log accepts a write, and that every AZ is repaired and stores `payloads`."""
    await asyncio.wait_for(append_one_entry(logs, last, b"after"), 2)
    await asyncio.sleep(0.5)
    for az in AZS:
        assert await inspect.is_member(az, (f"{az}@operator", 6379))
        _, copy = await read_az_log(az)
        assert [batch.payload for batch in copy[-len(payloads) - 1 :]] == [*payloads, b"after"]
    assert not logs.exits
    assert not any("wiped" in line for line in logs.lines)


@pytest.mark.system
@pytest.mark.parametrize("segment_bytes", [1, 1 << 20])
@pytest.mark.parametrize(("damaged", "intact"), list(itertools.permutations(AZS, 2)))
def test_the_log_waits_for_the_intact_copy_of_a_damaged_record(
    damaged: str, intact: str, segment_bytes: int
) -> None:
    """The damaged and the lagging log replica form a majority, but must not elect a leader.

    The same holds after the damaged replica restarts a second time.
    """
    (behind,) = (az for az in AZS if az not in (damaged, intact))

    async def scenario(logs: Logs) -> None:
        last = await commit_without_az_and_power_off(logs, behind)
        flip_last_record(logs, damaged)
        lines = len(logs.lines)
        logs.start(behind)
        for _ in range(2):
            logs.world.power_off(logs.azs[damaged].machine)
            logs.start(damaged)
            await asyncio.sleep(0.7)
        assert not any("leads the log" in line for line in logs.lines[lines:])
        assert not await inspect.is_member(damaged, (f"{damaged}@operator", 6379))
        logs.start(intact)
        await check_recovered(logs, last, b"paid")

    Logs(0, thresholds=Thresholds(segment_bytes=segment_bytes)).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("intact", AZS)
@pytest.mark.parametrize("where", ["last", "first"])
def test_one_intact_az_repairs_two_damaged_ones(intact: str, where: str) -> None:
    """The first record is a special case, because it lists the members of the Raft group."""

    async def scenario(logs: Logs) -> None:
        last = await append_one_entry(logs, await become_log_writer(logs.clients["u1"]), b"paid")
        await asyncio.sleep(0.1)
        kill(logs, *AZS)
        for az in AZS:
            if az != intact and where == "last":
                flip_last_record(logs, az)
            elif az != intact:
                logs.world.disk(az).flip(f"s1-{FIRST_SEGMENT}", 10, 1)
            logs.start(az)
        await check_recovered(logs, last, b"paid")

    Logs(1).run(scenario)


@pytest.mark.system
def test_the_log_waits_if_every_copy_of_a_record_is_damaged() -> None:
    async def scenario(logs: Logs) -> None:
        await commit_without_az_and_power_off(logs, "az3")
        lines = len(logs.lines)
        for az in AZS:
            if az != "az3":
                flip_last_record(logs, az)
            logs.start(az)
        await asyncio.sleep(2)
        assert not any("leads the log" in line for line in logs.lines[lines:])

    Logs(2).run(scenario)


async def add_unreplicated_record(logs: Logs, az: str, written_bytes: int | None = None) -> None:
    """Append a record to the segment file of one stopped log replica only.

    Args:
        written_bytes: If set, the write is torn: zeros replace the rest of the record.
    """
    disk, name = logs.world.disk(az), f"s1-{FIRST_SEGMENT}"
    data, offset = disk.read(name), 0
    while offset < len(data):
        r = stores.decode(data, offset)
        offset += len(encode(r))
    data = encode(Record(r.index + 1, r.term, ENTRIES, r.epoch, r.last + 1, r.last + 1, b"new"))
    await write_files_durably(disk, {name: data[:written_bytes].ljust(len(data), b"\0")})


@pytest.mark.system
@pytest.mark.parametrize("damaged", AZS)
def test_a_damaged_record_that_both_others_lack_is_discarded(damaged: str) -> None:
    """The damaged log replica must lead, as it has the only intact copy of the previous record."""
    behind, other = (az for az in AZS if az != damaged)

    async def scenario(logs: Logs) -> None:
        last = await commit_without_az_and_power_off(logs, behind)
        await add_unreplicated_record(logs, damaged)
        flip_last_record(logs, damaged)
        flip_last_record(logs, other)
        for az in AZS:
            logs.start(az)
        await check_recovered(logs, last, b"paid")
        assert logs.leader() == damaged

    Logs(3).run(scenario)


@pytest.mark.system
@pytest.mark.parametrize("away", AZS)
def test_torn_records_on_every_az_do_not_block_the_log(away: str) -> None:
    """One AZ stays down at first, to show that any two AZs can resume the log."""

    async def scenario(logs: Logs) -> None:
        last = await append_one_entry(logs, await become_log_writer(logs.clients["u1"]), b"paid")
        await asyncio.sleep(0.1)
        kill(logs, *AZS)
        for az, written_bytes in zip(AZS, (9, HEADER_BYTES, HEADER_BYTES + 2), strict=True):
            await add_unreplicated_record(logs, az, written_bytes)
            if az != away:
                logs.start(az)
        last = await asyncio.wait_for(append_one_entry(logs, last, b"more"), 1)
        logs.start(away)
        await check_recovered(logs, last, b"paid", b"more")

    Logs(4).run(scenario)


@pytest.mark.system
def test_a_new_leader_replaces_a_damaged_tail_that_is_longer_than_its_log() -> None:
    async def scenario(logs: Logs) -> None:
        last = await append_one_entry(logs, await become_log_writer(logs.clients["u1"]), b"paid")
        await asyncio.sleep(0.1)
        old = logs.leader()
        kill(logs, old)
        for _ in range(9):
            await add_unreplicated_record(logs, old)
        flip_last_record(logs, old)
        last = await append_one_entry(logs, last, b"more")
        logs.start(old)
        await check_recovered(logs, last, b"paid", b"more")
        kill(logs, logs.leader(), old)
        logs.start(old)
        await asyncio.wait_for(logs.clients["u1"].tail(), 1)  # its vote counts again

    Logs(5).run(scenario)
