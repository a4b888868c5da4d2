"""The replica role: restore a snapshot, then apply the log entries that follow it.

A snapshot is trusted only after it matches the running checksum, which the primary writes to the
log with each lease renewal. That checksum covers everything that the primary wrote, so it also
verifies that this node applied the same entries.

A demoted primary may start from its own data instead. It skips the entries that it has already
executed, and serves nothing until it has found all of them in the log. If one is missing, it
rebuilds. docs/design/memorydb-rules.md has the safety argument.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any, NamedTuple, Protocol

from harness.host import Host
from harness.points import sometimes
from targets.engine.protocol import Engine, Outcome, RdbLoadingEngine
from targets.engine.serialization.rdb import Malformed
from targets.memorydb_py import entries
from targets.memorydb_py.entries import InapplicableEntry, check_applied
from targets.memorydb_py.log.interface import ZERO, Batch, Id, TransactionLog
from targets.memorydb_py.node.election import PrimaryElection
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.tracker import LogProgress, Tracker
from targets.memorydb_py.slots.migrations import MigrationState
from targets.memorydb_py.slots.ownership import EVERY_SLOT, parse_slot_ranges
from targets.memorydb_py.snapshots.object_store import ObjectStore
from targets.memorydb_py.snapshots.recovery import (
    RETRY_DELAY_S,
    DeduplicatingLogger,
    find_newest_usable_snapshot,
)
from targets.memorydb_py.snapshots.restores import restore_line
from targets.memorydb_py.snapshots.snapshot import Snapshot, load_into_engine, snapshot_name
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue


class Checkpoint(NamedTuple):
    """The last entry of a committed batch, and the running checksum up to that entry."""

    id: Id
    checksum: int


class FollowerListener(Protocol):
    """What a node implements to be notified by its `Follower`."""

    def on_entry_applied(self, outcome: Outcome) -> None:
        """Handle the outcome of an applied log entry."""
        ...

    def deliver_entry_messages(self, outcome: Outcome) -> None:
        """Deliver the pub/sub messages and keyspace events of a newly applied entry."""
        ...

    def on_messages_skipped(self) -> None:
        """Handle a jump in the log, past entries whose messages subscribers will never receive."""
        ...

    def on_topology_change(self) -> None:
        """Handle a possible change of the shard's primary or slots."""
        ...

    def on_demotion(self) -> None:
        """Prepare for a possible rebuild. The outcome of uncommitted writes is unknown."""
        ...


class Follower:
    """Rebuilds a node's data and applies the log. `ready` is true once it has caught up."""

    def __init__(
        self,
        host: Host,
        engine: Engine,
        log: TransactionLog,
        progress: LogProgress,
        tracker: Tracker,
        moves: MigrationState,
        election: PrimaryElection,
        settings: Settings,
        lane: EngineWorkQueue,
        owner: FollowerListener,
        objects: ObjectStore | None,
    ) -> None:
        self.ready = False
        self._host = host
        self._engine = engine
        self._log = log
        self._progress = progress
        self._tracker = tracker
        self._moves = moves
        self._election = election
        self._settings = settings
        self._engine_queue = lane
        self._listener = owner
        self._objects = objects
        self._logger = DeduplicatingLogger(host)
        # The name of the restored snapshot, until a checksum in the log confirms it.
        self._unconfirmed_snapshot: str | None = None
        self._restored_position: int | None = None  # of that snapshot, until the node is ready
        self._rejected_snapshots: dict[str, None] = {}
        self._catch_up_position = 0  # the log's tail when the rebuild began; 0 if not known yet
        # If the node has kept the data that it had as the primary, the last write in that data.
        self._last_kept_write = ZERO
        # The last entry whose pub/sub messages were delivered or skipped; None if not known yet.
        self._messages_delivered_upto: int | None = None
        self._loop = asyncio.get_running_loop()
        self._tasks: list[asyncio.Task[None]] = []

    def _spawn_task(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks = [t for t in self._tasks if not t.done()] + [self._loop.create_task(work)]

    def _rewind(self, to: Checkpoint, last_kept_write: Id = ZERO) -> int:
        """Stop following the log and return to an earlier position; return the new generation."""
        self._progress.generation += 1
        self.ready, self._catch_up_position = False, 0
        self._last_kept_write, self._restored_position = last_kept_write, None
        # Pub/sub messages up to the old commit position were already delivered. The replay must not
        # repeat them.
        if self._messages_delivered_upto is not None:
            self._messages_delivered_upto = max(
                self._messages_delivered_upto, self._tracker.committed
            )
        self._tracker.reset(to.id.n)
        self._progress.reset_to(to.id, to.checksum)
        self._election.restart_backoff()
        self._log.unfollow()
        return self._progress.generation

    # --- keeping a demoted primary's data

    def start_from_own_data(self, checkpoint: Checkpoint, last_write: Id) -> None:
        """Follow the log from `checkpoint`, and keep the data if `last_write` proves committed.

        The data must be exactly the result of the entries up to `last_write`. Both positions belong
        to the epoch in which this node was the primary.
        """
        self.ready = False
        self._spawn_task(self._resume(checkpoint, last_write))

    async def _resume(self, checkpoint: Checkpoint, last_write: Id) -> None:
        progress, generation = self._progress, self._rewind(checkpoint, last_write)
        self._log.follow(progress.n, self._enqueue_batch, self._on_trimmed)
        previous_tail = None
        while True:
            tail = await self._log.tail()
            if progress.generation != generation or self.ready:
                return
            self._catch_up_position = max(tail.n, last_write.n)
            self._become_ready_if_caught_up()
            if tail.n >= last_write.n:
                return
            # Appends in flight may still commit. But if one has failed and the shard has no other
            # node, no further entry will ever arrive.
            if tail == previous_tail:
                self._discard_kept_data()
                return
            previous_tail = tail
            await asyncio.sleep(self._settings.backoff_ms / 1000)

    def _replaces_kept_write(self, batch: Batch) -> bool:
        """Return whether another primary's batch has taken the position of a write in the data."""
        return batch.first <= self._last_kept_write.n and batch.epoch != self._last_kept_write.epoch

    def _skip_kept_write(self, n: int) -> None:
        """Skip entry n, which this node executed as the primary."""
        if self._messages_delivered_upto is not None and n > self._messages_delivered_upto:
            sometimes("a demoted primary found an unacknowledged write in the log")
            # Only executing the entry again would yield its messages and keyspace events.
            self._messages_delivered_upto = n
            self._listener.on_messages_skipped()

    def _discard_kept_data(self) -> None:
        sometimes("a demoted primary discarded data with writes that the log lacks")
        self._host.log(f"role: rebuilds its data, as entry {self._last_kept_write} did not commit")
        self._restart_rebuild()

    # --- rebuilding

    def start_rebuild(self, after_s: float = 0.0) -> None:
        """Delete the data, restore the newest snapshot, and follow the log from there."""
        self.ready = False
        self._spawn_task(self._rebuild(after_s))

    async def _rebuild(self, after_s: float) -> None:
        if after_s:
            await asyncio.sleep(after_s)
        progress, generation = self._progress, self._rewind(Checkpoint(ZERO, 0))
        self._moves.reset()
        async with self._engine_queue.exclusive():
            cleared = self._engine.clear()
            if cleared is not None:
                await cleared
        snapshot = None
        if self._objects is not None:
            version = self._settings.engine_version
            snapshot = await find_newest_usable_snapshot(
                self._logger, self._objects, version, self._rejected_snapshots
            )
        if progress.generation != generation or not await self._restore_snapshot(snapshot):
            return
        self._log.follow(progress.n, self._enqueue_batch, self._on_trimmed)
        tail = await self._log.tail()
        if progress.generation != generation:
            return
        if self._unconfirmed_snapshot is not None and progress.n > tail.n:
            self._reject_snapshot(f"its position is {progress.id}, the log ends at {tail}")
            return
        # Serve reads only after reaching this tail, so that a restart never shows an older state.
        self._catch_up_position = tail.n
        if self._messages_delivered_upto is None:
            self._messages_delivered_upto = max(tail.n, progress.n)
            if self._messages_delivered_upto:
                # Current subscribers may have missed pub/sub messages in these entries.
                self._listener.on_messages_skipped()
        self._become_ready_if_caught_up(tail_known=True)

    def _on_trimmed(self, upto: int) -> None:
        """Restart from a snapshot, because the next entries were trimmed from the log."""
        if self._unconfirmed_snapshot is not None:
            self._reject_snapshot(f"the log begins after {upto}")
            return
        lacks = f"log: it begins after {upto}, this node is at {self._progress.id}"
        if self._objects is None:
            raise SystemExit(
                f"{lacks}, so the node must first restore a snapshot; pass --snapshots"
            )
        sometimes("a replica lacked entries that were trimmed")
        self._logger.log(f"{lacks}, and waits until there is a snapshot to start from")
        self._listener.on_demotion()
        self._restart_rebuild(RETRY_DELAY_S)

    def _restart_rebuild(self, after_s: float = 0.0) -> None:
        self._progress.generation += 1
        self._log.unfollow()
        self.start_rebuild(after_s)

    async def _restore_snapshot(self, found: Snapshot | None) -> bool:
        """Restore a snapshot, if there is one; return whether this rebuild should continue."""
        self._unconfirmed_snapshot = None
        if found is None:
            return True
        assert isinstance(self._engine, RdbLoadingEngine), (
            "only an engine that loads snapshots gets one"
        )
        progress = self._progress
        generation = progress.generation
        sometimes("a replica began with a snapshot")
        self._unconfirmed_snapshot = snapshot_name(found.id)
        if self._messages_delivered_upto is not None and self._messages_delivered_upto < found.id.n:
            self._messages_delivered_upto = found.id.n
            self._listener.on_messages_skipped()
        self._election.assume_longest_lease()
        try:
            await load_into_engine(
                self._engine,
                found,
                lambda: progress.generation == generation,
                self._settings.thresholds,
            )
            self._moves.restore(found.moves)
        except Malformed as e:
            self._reject_snapshot(str(e))
            return False
        if progress.generation != generation:
            return False
        progress.reset_to(found.id, found.checksum)
        self._election.leader = found.leader
        self._tracker.reset(found.id.n)
        self._restored_position = found.id.n
        self._host.log(f"role: replica, begins with {self._unconfirmed_snapshot}")
        return True

    def _become_ready_if_caught_up(self, *, tail_known: bool = False) -> None:
        progress = self._progress
        if (
            self.ready
            or not (tail_known or self._catch_up_position)
            or progress.n < self._catch_up_position
        ):
            return
        # A snapshot is stored only after a later checksum in the log has confirmed it. A correct
        # snapshot is therefore confirmed by the time that the node reaches the tail.
        if self._unconfirmed_snapshot is not None:
            self._reject_snapshot(f"no checksum in the log up to {progress.id} confirms it")
        else:
            self.ready = True
            self._logger.forget_logged_lines()
            if self._last_kept_write != ZERO:
                sometimes("a demoted primary kept its data")
                self._host.log("role: keeps its data, as all its writes are committed")
            if (restored := self._restored_position) is not None:
                self._host.log(restore_line(restored, progress.n - restored))
            # No node can hold a lease on an empty log.
            if progress.id == ZERO:
                self._election.waive_backoff()
            self._host.log(f"role: replica, has applied the log up to {progress.id}")
            self._listener.on_topology_change()

    # --- applying the log

    def _enqueue_batch(self, batch: Batch) -> None:
        """Apply a committed batch as soon as the engine has finished its earlier work."""
        generation = self._progress.generation
        self._engine_queue.when_free(
            lambda: self._engine_queue.do(self._apply_batch(batch, generation))
        )

    def _apply_batch(self, batch: Batch, generation: int) -> EngineSteps:
        progress = self._progress
        if progress.generation != generation:
            sometimes("entries arrived after the role had changed")
            return  # the batch belongs to an earlier rebuild or role
        if batch.last <= progress.n:
            return
        if self._replaces_kept_write(batch):
            self._discard_kept_data()
            return
        topology_changed, kept_upto = False, self._last_kept_write.n
        for n, entry in enumerate(self._decode_batch(batch), batch.first):
            if n <= kept_upto and not isinstance(entry, entries.LeadershipEntry):
                self._skip_kept_write(n)
                continue
            if isinstance(entry, entries.MigrationEntry):
                try:
                    topology_changed = self._moves.apply(n, entry) or topology_changed
                except InapplicableEntry as e:
                    self._handle_inapplicable_entry(batch, e)
                    return
                continue
            if isinstance(entry, entries.LeadershipEntry):
                if not self._apply_leadership_entry(batch, entry):
                    return
                topology_changed = topology_changed or not isinstance(entry, entries.Renew)
                continue
            self._host.charge(1)
            outcome = yield self._engine.apply(entry)
            if progress.generation != generation:
                return
            try:
                check_applied(outcome)
            except InapplicableEntry as e:
                self._handle_inapplicable_entry(batch, e)
                return
            has_messages = outcome.messages or outcome.events
            if (
                has_messages
                and self._messages_delivered_upto is not None
                and n > self._messages_delivered_upto
            ):
                self._listener.deliver_entry_messages(outcome)
            self._listener.on_entry_applied(outcome)
        progress.advance_past(batch)
        self._tracker.committed = batch.last
        self._log.applied(batch.last)
        self._become_ready_if_caught_up()
        if topology_changed and self.ready:
            self._listener.on_topology_change()

    def _handle_inapplicable_entry(self, batch: Batch, error: InapplicableEntry) -> None:
        """Handle a log entry that cannot be applied to the data.

        If no checksum in the log has confirmed the restored snapshot yet, reject the snapshot.
        Otherwise exit.
        """
        if self._unconfirmed_snapshot is None:
            raise SystemExit(f"log: at {batch.id} {error}") from error
        self._reject_snapshot(f"at {batch.id} {error}")

    @staticmethod
    def _decode_batch(batch: Batch) -> list[entries.Entry]:
        """Decode a batch. Exit if that fails, because skipping entries would lose writes."""
        try:
            return entries.decode(batch.payload)
        except entries.UndecodableBatch as e:
            raise SystemExit(f"log: at {batch.id} {e}") from e

    def _apply_leadership_entry(self, batch: Batch, entry: entries.LeadershipEntry) -> bool:
        """Apply an election, lease renewal or release; return whether the node may continue."""
        self._election.observe_leadership_entry(entry)
        match entry:
            case entries.Leader(version=version, slots=slots):
                if version > self._settings.engine_version:
                    self._halt_at_newer_version(batch, version)
                    return False
                owned = self._moves.slots
                if slots is not None or not owned.known:  # release 0.1 had a single shard
                    owned.set(EVERY_SLOT if slots is None else parse_slot_ranges(slots))
            case entries.Renew(wanted):
                return self._verify_checksum(batch, wanted)
        return True

    def _halt_at_newer_version(self, batch: Batch, version: int) -> None:
        """Stop following the log at an entry of a newer engine version.

        This node cannot apply such entries, and must not skip them.
        """
        sometimes("a replica stopped before entries of a newer version")
        self._host.log(
            f"role: from {batch.id} on the log is of engine version {version}, this node's is "
            f"{self._settings.engine_version}: it stops here until it is upgraded"
        )
        self._log.unfollow()
        self.ready = False
        self._catch_up_position = 0

    def _verify_checksum(self, batch: Batch, wanted: int) -> bool:
        """Return whether this node's running checksum equals the primary's, `wanted`.

        On a mismatch, reject the snapshot if no earlier checksum has confirmed it; otherwise exit.
        """
        checksum = self._progress.checksum
        if wanted == checksum:
            self._unconfirmed_snapshot = None
            return True
        difference = f"{checksum:08x}, the primary's was {wanted:08x}"
        if self._unconfirmed_snapshot is None:
            self._host.log(
                f"log: the checksum before {batch.id} is {difference}: what this node applied is "
                "not what was written"
            )
            raise SystemExit(4)
        self._reject_snapshot(f"the log's checksum is {difference}")
        return False

    def _reject_snapshot(self, why: str) -> None:
        """Start another rebuild that avoids the snapshot from which this node started."""
        assert self._unconfirmed_snapshot is not None
        sometimes("a replica rejected the snapshot that it had begun with")
        self._host.log(f"snapshots: {self._unconfirmed_snapshot} is wrong: {why}")
        self._rejected_snapshots[self._unconfirmed_snapshot] = None
        self._restart_rebuild()
