"""The off-box snapshotter, which builds a shard's snapshots from its log.

It restores the newest snapshot, replays the log to its end, takes a snapshot, verifies the snapshot
by restoring it, and stores it. As in section 4.2 of the MemoryDB paper (SIGMOD 2024), nodes take no
part: the snapshotter reads the log as a replica does.

For example, with snapshots at positions 1000 and 2000 and the log's tail at 3000, it restores
snapshot 2000, replays entries 2001 to 3000 and stores snapshot 3000. It then trims the log up to
2000 and deletes snapshot 1000, so that snapshot 2000 remains as a fallback.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from harness.host import Host
from harness.points import sometimes
from targets.engine.protocol import Engine, SynchronousEngine
from targets.engine.serialization.rdb import Malformed
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check_applied, running_checksum
from targets.memorydb_py.log.interface import ZERO, Batch, TransactionLog
from targets.memorydb_py.slots.migrations import MigrationState
from targets.memorydb_py.slots.ownership import EVERY_SLOT, parse_slot_ranges
from targets.memorydb_py.snapshots.object_store import ObjectStore, ShardObjectStore
from targets.memorydb_py.snapshots.recovery import (
    DeduplicatingLogger,
    find_newest_usable_snapshot,
    usable_snapshots,
)
from targets.memorydb_py.snapshots.schedule import SnapshotSchedule
from targets.memorydb_py.snapshots.snapshot import (
    Snapshot,
    build_snapshot,
    load_into_engine,
    parse_snapshot,
    snapshot_name,
    snapshots_newest_first,
)
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds

RETAINED_SNAPSHOTS = 2
POLL_INTERVAL_S = 0.2


@runtime_checkable
class StorableEngine(SynchronousEngine, Engine, Protocol):
    """An engine whose data can be saved and restored."""


@dataclass(frozen=True, kw_only=True)
class SnapshotSettings:
    """The configuration of the snapshotter.

    Attributes:
        every: The number of log entries after which a snapshot is due; see `schedule`.
        version: The oldest engine version among the nodes that must read the snapshots.
        throttled: Whether the rule `every` pauses after each snapshot.
    """

    every: int
    version: int
    thresholds: Thresholds = DEFAULTS
    throttled: bool = False


async def serve_snapshotters(
    host: Host,
    logs: Mapping[str, TransactionLog],
    objects: ObjectStore,
    settings: SnapshotSettings,
    engine: Callable[[], Engine],
    on_created: Callable[[Snapshotter], None] | None = None,
) -> None:
    """Snapshot several shards until the process exits. `engine` creates an empty engine."""
    snapshotters = [
        Snapshotter(host, log, ShardObjectStore(objects, shard), settings, engine)
        for shard, log in logs.items()
    ]
    if on_created is not None:
        for snapshotter in snapshotters:
            on_created(snapshotter)
    await asyncio.gather(*(snapshotter.run() for snapshotter in snapshotters))


class Snapshotter:
    """Takes the snapshots of one shard."""

    def __init__(
        self,
        host: Host,
        log: TransactionLog,
        objects: ObjectStore,
        settings: SnapshotSettings,
        engine: Callable[[], Engine],
    ) -> None:
        self._host = host
        self._log = log
        self._objects = objects
        self._schedule = SnapshotSchedule(
            log, objects, settings.every, settings.thresholds, throttled=settings.throttled
        )
        self._version = settings.version
        self._thresholds = settings.thresholds
        self._new_engine = engine
        self._error_logger = DeduplicatingLogger(host)  # for errors that repeat on every attempt
        self._outage_logger = DeduplicatingLogger(host)
        self._distrusted: dict[str, None] = {}  # names of snapshots that the log has contradicted
        self._delete_before = 0  # snapshots before this position are still to be deleted
        self._requested = 0  # the snapshots to take although none is due
        self._next_poll: asyncio.Future[None] | None = None

    def request(self, count: int) -> None:
        """Take `count` snapshots in a row, starting now, whether or not they are due."""
        self._requested = count
        self._poll_now()

    def _poll_now(self) -> None:
        if self._next_poll is not None and not self._next_poll.done():
            self._next_poll.set_result(None)

    async def _wait_for_next_poll(self) -> None:
        loop = asyncio.get_running_loop()
        self._next_poll = loop.create_future()
        timer = loop.call_later(0 if self._requested else POLL_INTERVAL_S, self._poll_now)
        try:
            await self._next_poll
        finally:
            timer.cancel()

    async def run(self) -> None:
        """Take snapshots until the process ends."""
        while True:
            await self._wait_for_next_poll()
            is_requested, self._requested = self._requested > 0, max(0, self._requested - 1)
            try:
                stored = snapshots_newest_first(await self._objects.names())
                await self._delete_obsolete_snapshots(stored)
                tail = (await self._log.tail()).n
                trusted = [
                    (n, name) for n, name in stored if n <= tail and name not in self._distrusted
                ]
                has_new_entries = tail > (trusted[0][0] if trusted else 0)
                if (is_requested and has_new_entries) or await self._schedule.is_due(trusted, tail):
                    needed_after = await self.take_snapshot()
                    if needed_after is not None:
                        await self.trim_log(needed_after)
                self._outage_logger.forget_logged_lines()
            except OSError as e:
                sometimes("a snapshot was due while the object store was away")
                self._outage_logger.log(f"snapshots: the object store is not available: {e}")
                await asyncio.sleep(POLL_INTERVAL_S)

    async def take_snapshot(self) -> int | None:
        """Take, verify and store a snapshot at the log's current tail.

        Return the position after which slot migrations still need the log, or None on failure.
        """
        tail = await self._log.tail()
        start = await find_newest_usable_snapshot(
            self._host, self._objects, self._version, self._distrusted
        )
        replica = self._new_shadow_replica()
        await replica.start_from_snapshot(start)
        await replica.replay_log(self._log, upto=tail.n)
        if replica.wrong is not None:
            sometimes("no snapshot was taken, as the copy was wrong")
            self._error_logger.log(f"snapshots: none up to {tail}: {replica.wrong}")
            if start is not None and replica.contradicted:
                # Skip the bad snapshot from now on, so that the next attempt starts from an older
                # one.
                self._distrusted[snapshot_name(start.id)] = None
            return None
        snapshot = build_snapshot(
            replica.engine.rdb(),
            replica.id,
            replica.checksum,
            replica.leader,
            self._version,
            replica.moves.encode(),
        )
        name = snapshot_name(snapshot.id)
        keys, needed_after = len(replica.engine.keys), replica.moves.trim_limit
        # Verification builds another copy of the data, so free this copy first.
        replica.engine.clear()
        del start
        error = await self._verify_snapshot(snapshot.file)
        if error is not None:
            self._host.log(f"snapshots: {name} is not stored: {error}")
            return None
        await self._objects.put(name, snapshot.file)
        self._schedule.record_snapshot(name, len(snapshot.file))
        self._host.log(f"snapshots: {name}, {keys} keys, {len(snapshot.file)} bytes")
        return needed_after

    async def trim_log(self, needed_after: int) -> None:
        """Trim the log up to the second-newest usable snapshot, and delete older snapshots.

        The newest snapshot may yet turn out to be corrupt. Entries after `needed_after` are
        retained for slot migrations.
        """
        usable = await usable_snapshots(self._host, self._objects, self._version, self._distrusted)
        if len(usable) < RETAINED_SNAPSHOTS:
            return
        self._delete_before = usable[RETAINED_SNAPSHOTS - 1][0]
        self._log.trim(min(self._delete_before, needed_after))
        await self._delete_obsolete_snapshots(snapshots_newest_first(await self._objects.names()))

    async def _delete_obsolete_snapshots(self, stored: Sequence[tuple[int, str]]) -> None:
        """Delete obsolete snapshots. After a failure, the next poll retries."""
        for n, name in stored:
            if n < self._delete_before:
                await self._objects.delete(name)
        self._delete_before = 0

    async def _verify_snapshot(self, file: bytes) -> str | None:
        """Restore a snapshot and replay the log to the next checksum that a primary logged.

        Return the error, or None.
        """
        try:
            restored = parse_snapshot(file)
        except Malformed as e:
            return str(e)
        replica = self._new_shadow_replica()
        await replica.start_from_snapshot(restored)
        await replica.replay_log(self._log, upto=None)
        replica.engine.clear()  # an idle process may not collect garbage for a long time
        return replica.wrong

    def _new_shadow_replica(self) -> ShadowReplica:
        engine = self._new_engine()
        if not isinstance(engine, StorableEngine):
            raise SystemExit(
                "snapshots: this storage engine does not support snapshots; run the shard "
                "without snapshots"
            )
        return ShadowReplica(self._host, engine, self._version, self._thresholds)


class ShadowReplica:
    """A replica of the shard that only replays the log, and serves no clients.

    Attributes:
        wrong: The error that stopped the replay, or None.
        contradicted: Whether its initial snapshot is malformed or disagrees with the log.
    """

    def __init__(
        self, host: Host, engine: StorableEngine, version: int, thresholds: Thresholds = DEFAULTS
    ) -> None:
        self.engine = engine
        self.id = ZERO
        self.checksum = 0
        self.leader: str | None = None
        self.moves = MigrationState(self.engine)
        self.moves.slots.set(EVERY_SLOT)
        self.wrong: str | None = None
        self.contradicted = False
        # Whether the state has matched a checksum in the log. Until then, a replay error is blamed
        # on the initial snapshot.
        self._checksum_confirmed = True
        self._host = host
        self._version = version
        self._thresholds = thresholds
        self._upto: int | None = None
        self._done = asyncio.Event()

    async def start_from_snapshot(self, start: Snapshot | None) -> None:
        """Restore a snapshot, or start empty if it is None."""
        if start is None:
            return
        self.id, self.checksum, self.leader = start.id, start.checksum, start.leader
        self._checksum_confirmed = False
        try:
            await load_into_engine(self.engine, start, thresholds=self._thresholds)
            self.moves.restore(start.moves)
        except Malformed as e:
            self.wrong, self.contradicted = str(e), True

    async def replay_log(self, log: TransactionLog, upto: int | None) -> None:
        """Apply the log up to position `upto`.

        If `upto` is None, stop at the next running checksum that a primary logged.
        """
        self._upto = upto
        if self.wrong is None and (upto is None or self.id.n < upto):
            log.follow(self.id.n, self._apply, self._on_trimmed)
            await self._done.wait()
            log.unfollow()

    def _on_trimmed(self, upto: int) -> None:
        self._stop_with_error(f"the log begins after {upto}")

    def _stop_with_error(self, why: str) -> None:
        self.wrong = why
        self._done.set()

    def _apply(self, batch: Batch) -> None:
        if self._done.is_set() or batch.last <= self.id.n:
            return
        try:
            for n, entry in enumerate(entries.decode(batch.payload), batch.first):
                if isinstance(entry, entries.MigrationEntry):
                    self.moves.apply(n, entry)
                elif isinstance(entry, entries.LeadershipEntry):
                    error = self._apply_leadership_entry(entry)
                    if error is not None:
                        self._stop_with_error(f"{error}, at {batch.id}")
                        return
                else:
                    self._host.charge(1)
                    check_applied(self.engine.apply(entry))
        except InapplicableEntry as e:
            self.contradicted = not self._checksum_confirmed
            self._stop_with_error(f"{e}, at {batch.id}")
            return
        except entries.UndecodableBatch as e:
            raise SystemExit(f"log: at {batch.id} {e}") from e
        self.checksum = running_checksum(batch, self.checksum)
        self.id = batch.id
        if self._upto is not None and batch.last >= self._upto:
            self._done.set()

    def _apply_leadership_entry(self, entry: entries.LeadershipEntry) -> str | None:
        """Apply an election, lease renewal or release; return why replay must stop, or None."""
        match entry:
            case entries.Leader(node, _, version, _, slots):
                if version > self._version:
                    return f"entries of engine version {version}"
                self.leader = node
                if slots is not None:
                    self.moves.slots.set(parse_slot_ranges(slots))
            case entries.Release():
                self.leader = None
            case entries.Renew(expected, _):
                if expected != self.checksum:
                    self.contradicted = not self._checksum_confirmed
                    return f"the log's checksum is {expected:08x}, not {self.checksum:08x}"
                self._checksum_confirmed = True
                if self._upto is None:
                    self._done.set()
        return None
