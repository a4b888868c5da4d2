"""Tests that a transient disk failure at any step loses no acknowledged record or vote.

Only a failed fsync or an unreadable record makes the process exit, with a one-line error. After any
other error the log replica's storage continues to work.

If the disk fails during startup, the process exits with code 1 and one line that names the error
and the folder.
"""

import asyncio
import errno
import itertools
from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from targets.memorydb_py.log import inspect
from targets.memorydb_py.log.interface import Batch
from targets.memorydb_py.log.messages import LogBase
from targets.memorydb_py.log.service import AzSettings, serve_az
from targets.memorydb_py.log.storage.segments import Segments
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.thresholds import Thresholds
from tests.support.exploration import seeds, soak
from tests.support.memorydb.log_operations import become_log_writer
from tests.support.memorydb.log_store import record
from tests.support.memorydb.old_log_formats import FORMAT_1_FILES, FORMAT_2_FILES
from tests.targets.memorydb_py.log.failing_disk import (
    ALL_OPERATIONS,
    CRASH,
    WRITE_OPERATIONS,
    FailingDisk,
)
from tests.targets.memorydb_py.logs import AZS, Logs, entries, fail_if_trimmed

ALLOWED_EXIT_MESSAGES = ("a crash", "fsync of", "can't be read", "can't open")


class DurableState:
    """The state that a log replica has reported as durable, which must survive any failure.

    Attributes:
        records: The term of each durable record, by index.
        vote: The term and the candidate of the last saved vote.
    """

    def __init__(self) -> None:
        self.records: dict[int, int] = {}
        self.vote: tuple[int, str | None] = (0, None)

    def check(self, store: Store) -> None:
        meta = store.meta
        assert meta.term > self.vote[0] or (meta.term, meta.vote) == self.vote
        for index, term in self.records.items():
            if index > store.base.index:
                assert store.read_record(index).term == term
                assert store.index.term_at(index) == term


class StoreWorkload:
    """Changes a log replica's storage in every way, and retries after each disk error."""

    def __init__(self, store: Store, durable_state: DurableState) -> None:
        self._store = store
        self._durable_state = durable_state

    async def _retry_on_disk_error(self, change: Any) -> None:
        while True:
            try:
                await change()
                return
            except OSError:
                await asyncio.sleep(0.003)  # let earlier writes become durable before retrying

    async def grow(self, count: int, term: int) -> None:
        """Append `count` records, and wait for a sync after every second record and at the end."""
        store, goal = self._store, self._store.last + count

        async def append() -> None:
            store.append([record(store.last + 1, term)])

        while store.last < goal:
            await self._retry_on_disk_error(append)
            while store.durable < store.last and (term + store.last) % 2:
                await asyncio.sleep(0.0005)
            self._record_durable_entries()
        while store.durable < store.last:
            await asyncio.sleep(0.0005)
        self._record_durable_entries()

    def _record_durable_entries(self) -> None:
        durable = range(self._store.base.index + 1, self._store.durable + 1)
        self._durable_state.records.update({i: self._store.index.term_at(i) for i in durable})

    async def truncate(self, count: int) -> None:
        last = self._store.last - count
        for index in [i for i in self._durable_state.records if i > last]:
            del self._durable_state.records[index]

        async def truncate() -> None:
            if self._store.last > last:
                await self._store.truncate(last)

        await self._retry_on_disk_error(truncate)

    async def vote(self, term: int, name: str) -> None:
        await self._store.file.save(term=term, vote=name)
        self._durable_state.vote = (term, name)

    async def run_all_changes(self) -> None:
        store = self._store
        for term in range(1, 6):
            await self.grow(5, term)
            await self.vote(term + 1, f"az{term % 3 + 1}")
            await self.truncate(term)
            await self.grow(1, term)
            if term == 3:
                await store.trim(store.last - 2, store.last)
        self._durable_state.records.clear()
        await store.install_base(LogBase(30, 5, 1, 30, 1, dict.fromkeys(AZS, 0)))
        await self.grow(6, 6)
        await store.trim(34, 36)
        await self.truncate(1)
        await self.grow(3, 7)


async def run_az_process(logs: Logs, main: Any) -> None:
    """Run `main` as the process az1 until it exits, or until `main` returns and is killed."""
    done = asyncio.Event()

    async def until_done(host: Any) -> None:
        await main(host)
        done.set()
        await asyncio.Event().wait()

    exits = len(logs.exits)
    process = logs.world.start("az1", logs.world.machines["m1"], until_done)
    async with asyncio.timeout(10):
        while not done.is_set() and len(logs.exits) == exits:
            await asyncio.sleep(0.001)
    if done.is_set():
        logs.world.kill(process)


def check_recovery_after_disk_failure(
    first: int, count: int, error: int, power: tuple[bool, bool]
) -> bool:
    """Change a log replica's storage on a failing disk, then reopen and check it twice.

    Return whether the changes reached the failing call.

    Args:
        power: For each of the two restarts, whether the machine loses power before it.
    """
    logs, durable_state = Logs(first, users=0), DurableState()
    disk: list[FailingDisk] = []
    last_log_line: list[str] = []

    async def scenario(_: Logs) -> None:
        async def create_store(host: Any) -> None:
            await Store(host, AZS, lambda: None, Thresholds(segment_bytes=100)).open(create=True)

        async def run_workload(host: Any) -> None:
            disk.append(FailingDisk(host.disk, first, count, error))
            host.disk = disk[0]
            store = Store(host, AZS, lambda: None, Thresholds(segment_bytes=100))
            syncing = asyncio.ensure_future(store.fsync_forever())
            try:
                await store.open(create=False)
            except OSError as e:
                raise SystemExit("log: can't open it") from e
            await StoreWorkload(store, durable_state).run_all_changes()
            durable_state.check(store)
            syncing.cancel()

        async def reopen_and_check(host: Any) -> None:
            store = Store(host, AZS, lambda: None, Thresholds(segment_bytes=100))
            await store.open(create=False)
            assert store.meta.incarnation == 0, "the store must not be set aside"
            durable_state.check(store)
            syncing = asyncio.ensure_future(store.fsync_forever())
            await StoreWorkload(store, durable_state).grow(3, 9)
            syncing.cancel()

        await run_az_process(logs, create_store)
        await run_az_process(logs, run_workload)
        last_log_line.extend(logs.lines[-1:])
        lines, exits = len(logs.lines), len(logs.exits)
        for power_loss in power:
            if power_loss:
                logs.world.power_off(logs.world.machines["m1"])
            await run_az_process(logs, reopen_and_check)
        assert len(logs.exits) == exits, logs.lines[lines:]

    logs.run(scenario, begin=False)
    assert len(logs.exits) <= 1
    assert not logs.exits or any(why in last_log_line[0] for why in ALLOWED_EXIT_MESSAGES), (
        last_log_line
    )
    return disk[0].has_failed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "count", "power"),
    [
        (CRASH, 1, (False, True)),
        soak(CRASH, 1, (True, False)),
        soak(errno.ENOSPC, 1, (False, True)),
        (errno.ENOSPC, 1, (True, False)),
        # After a failed fsync, the kernel still returns the unsaved data from its cache. But a disk
        # that has become read-only must be remounted before it accepts writes, which drops that
        # data as a power loss does.
        (errno.EROFS, 2, (True, True)),
        soak(errno.EIO, 5, (True, False)),
    ],
)
def test_transient_disk_failure_at_any_step_loses_no_durable_state(
    error: int, count: int, power: tuple[bool, bool]
) -> None:
    """For every n, `count` consecutive disk calls fail, starting with the n-th."""
    steps = itertools.takewhile(
        lambda n: check_recovery_after_disk_failure(n, count, error, power), itertools.count(1)
    )
    assert sum(1 for _ in steps) > 100


def test_a_partial_write_is_removed_before_the_next_segment_begins() -> None:
    """An append fails halfway, and so does the truncation that should undo it."""
    logs = Logs(0, users=0)

    async def main(host: Any) -> None:
        host.disk = FailingDisk(host.disk, 2, 2, errno.EROFS, WRITE_OPERATIONS)
        segments = Segments(host)
        segments.start_segment(0, 1)
        segments.append([record(1, 1)])
        (name,) = host.disk.names()
        intact = host.disk.read(name)
        with pytest.raises(OSError, match="Read-only"):
            segments.append([record(2, 1)])
        assert host.disk.size(name) > len(intact)
        segments.start_segment(0, 2)
        assert host.disk.read(name) == intact

    logs.run(lambda _: run_az_process(logs, main), begin=False)
    assert not logs.exits, logs.lines


def try_start_on_failing_disk(
    files: Mapping[str, bytes], first: int, *, create: bool, kinds: Sequence[str]
) -> bool:
    """Start a log replica whose disk fails from call `first` on. Return whether it started."""
    logs = Logs(first, users=0)

    async def scenario(_: Logs) -> None:
        async def main(host: Any) -> None:
            for name, data in files.items():
                host.disk.append(name, data)
            host.disk = FailingDisk(host.disk, first, 10**9, errno.EROFS, kinds)
            await serve_az(host, AzSettings(azs=AZS, create=create, folder="/data/az1"))

        logs.world.start("az1", logs.world.machines["m1"], main)
        await asyncio.sleep(0.05)

    logs.run(scenario, begin=False)
    if any("log: " in line and " records, up to " in line for line in logs.lines):
        return True
    assert logs.exits == [("az1", 1)]
    (line,) = [line for line in logs.lines if "earlier release" not in line]
    assert "log: can't open /data/az1: " in line
    return False


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [WRITE_OPERATIONS, ALL_OPERATIONS], ids=["changes", "all"])
@pytest.mark.parametrize("create", [False, True])
@pytest.mark.parametrize(
    "files", [{}, FORMAT_2_FILES, FORMAT_1_FILES], ids=["empty", "a log", "format 1"]
)
def test_disk_failure_at_startup_exits_with_one_line_error(
    files: Mapping[str, bytes], create: bool, kinds: Sequence[str]
) -> None:
    steps = next(
        n
        for n in itertools.count(1)
        if try_start_on_failing_disk(files, n, create=create, kinds=kinds)
    )
    assert steps > 2


class LogsWithFailingDisks(Logs):
    """A simulated log in which each replica's disk fails a few consecutive calls of `kinds`.

    The failures begin at a random call whose number is at most `most`.
    """

    def __init__(self, seed: int, kinds: Sequence[str], most: int) -> None:
        super().__init__(seed)
        self._kinds = kinds
        self._max_first_failure = most
        self.disks: list[FailingDisk] = []

    def start(self, az: str, *, create: bool = False) -> None:
        async def main(host: Any) -> None:
            if create:
                first = host.rng.randint(min(50, self._max_first_failure), self._max_first_failure)
                count = host.rng.randint(1, 5 + self._max_first_failure // 10)
                host.disk = FailingDisk(host.disk, first, count, errno.EROFS, self._kinds)
                self.disks.append(host.disk)
            await serve_az(host, AzSettings(azs=AZS, create=create))

        self.azs[az] = self.world.start(az, self.world.machines[f"m{az[2:]}"], main)


@pytest.mark.system
@pytest.mark.parametrize(
    ("kinds", "most"),
    # `most` is 2 because the first rename is part of creating the log's files.
    [(WRITE_OPERATIONS, 1500), (["truncate"], 1), (["rename"], 2)],
    ids=["changes", "truncate", "rename"],
)
@pytest.mark.parametrize("seed", seeds(1))
def test_azs_resume_when_disks_recover(seed: int, kinds: Sequence[str], most: int) -> None:
    """Only a failed fsync makes a log replica exit.

    No acknowledged entry is lost or duplicated.
    """
    logs = LogsWithFailingDisks(seed, kinds, most)

    async def restart() -> None:
        while True:
            await asyncio.sleep(0.1)
            for az in [az for az in AZS if logs.azs[az].state == "dead"]:
                logs.start(az)

    async def isolate_leaders() -> None:
        """Repeatedly partition the Raft leader from its peers, so that its records get replaced."""
        for _ in range(6):
            await asyncio.sleep(0.3)
            leader = logs.leader()
            logs.world.cut([pair for az in AZS for pair in ((az, leader), (leader, az))])
            await asyncio.sleep(0.4)
            logs.world.cut(())

    async def scenario(_: Logs) -> None:
        writer, reader = logs.clients.values()
        received: list[Batch] = []
        reader.follow(0, received.append, fail_if_trimmed)
        restarting = asyncio.ensure_future(restart())
        last = await become_log_writer(writer)
        splitting = asyncio.ensure_future(isolate_leaders())
        for i in range(0, 1200, 3):
            appended = []
            for n in range(i, i + 3):
                batch = entries(last, 1, b"%d" % n)
                appended.append(writer.append(last, batch))
                last = batch.id
            await asyncio.gather(*appended)
            await asyncio.sleep(0.005)
        await splitting
        while not received or received[-1].last < last.n:
            await asyncio.sleep(0.01)
        assert [batch.payload for batch in received[1:]] == [b"%d" % n for n in range(1200)]
        restarting.cancel()

    logs.run(scenario)
    assert any(disk.has_failed for disk in logs.disks)
    assert len(logs.exits) == sum("log: fsync of" in line for line in logs.lines)


@pytest.mark.system
def test_failure_to_create_a_log_does_not_affect_other_logs() -> None:
    """Creating a new shard's log fails on a full disk, and succeeds on retry once there is
    space."""

    async def scenario(logs: Logs) -> None:
        at = ("az1@operator", 6379)
        last = await become_log_writer(logs.clients["u1"])
        disk = logs.world.disk("az1")
        disk.capacity = 0
        with pytest.raises((OSError, asyncio.IncompleteReadError)):
            await inspect.create_log("az1", at, b"", "s2")
        assert "can't create s2 in the disk: No space left on device" in logs.lines[-1]
        disk.capacity = None
        await inspect.create_log("az1", at, b"", "s2")
        assert await inspect.is_member("az1", at, log="s2")
        await logs.clients["u1"].append(last, entries(last, 1))
        assert not logs.exits

    Logs(0).run(scenario)
