"""A node's role in its shard, and the transitions between roles.

A node becomes the primary by a conditional append, which only one contender can win, and remains
the primary by appending lease renewals (section 4.1 of the MemoryDB paper, SIGMOD 2024). `election`
decides when a replica campaigns and `lease` how long a primary serves. `follower` implements the
replica's side of the log and `appends` the primary's. docs/design/memorydb-rules.md lists the
rules.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Protocol

from harness.host import Host
from harness.points import sometimes
from targets.engine.protocol import Engine
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import ZERO, Id, TransactionLog
from targets.memorydb_py.node.appends import AppendPipeline
from targets.memorydb_py.node.election import PrimaryElection
from targets.memorydb_py.node.follower import Checkpoint, Follower, FollowerListener
from targets.memorydb_py.node.lease import Lease
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.tracker import LogProgress, Tracker
from targets.memorydb_py.slots.migrations import MigrationState
from targets.memorydb_py.slots.ownership import EVERY_SLOT, Ownership, Range, format_slot_ranges
from targets.memorydb_py.snapshots.object_store import ObjectStore
from targets.servers.engine_queue import EngineWorkQueue

ROLE_CHECK_INTERVAL_S = 0.02

Role = Literal["replica", "primary", "releasing"]


class ShardListener(FollowerListener, Protocol):
    """What a node implements to be notified by its `Shard`."""

    def on_commit(self, position: int) -> None:
        """Send the replies that waited for entries up to `position`, which are now committed."""
        ...

    def on_replica_positions(self, positions: Mapping[str, int]) -> None:
        """Handle new applied positions of the replicas."""
        ...


class Shard:
    """The state machine of a node's role: replica, primary, or releasing its lease.

    Attributes:
        progress: The log position of the node's data.
        moves: The shard's slots and slot migrations.
        parent_epoch: On a primary, the epoch of the previous primary; 0 if there was none.
        on_role_change: Called when the node may have started to serve a role or slots, and before
            it steps down. A simulation checks the global invariants then.
    """

    def __init__(
        self,
        host: Host,
        engine: Engine,
        log: TransactionLog,
        tracker: Tracker,
        settings: Settings,
        owner: ShardListener,
        lane: EngineWorkQueue,
        objects: ObjectStore | None = None,
        slots: Sequence[Range] = EVERY_SLOT,
    ) -> None:
        """Create the shard state of a node, initially a replica.

        Args:
            lane: Serializes access to the engine; shared with the node.
            slots: The slots that the shard owns when its log is empty.
        """
        self.role: Role = "replica"
        self.log = log
        self.tracker = tracker
        self.progress = LogProgress()
        self.parent_epoch = 0
        self.on_role_change: Callable[[], None] = lambda: None
        self.moves = MigrationState(engine)
        self._first_slots = slots
        self._host = host
        self._thresholds = settings.thresholds
        self._listener = owner
        self._engine_queue = lane
        self._checkpoint = Checkpoint(ZERO, 0)  # from where to follow the log after a demotion
        self.election = PrimaryElection(host, log, self.progress, settings)
        self.lease = Lease(host, settings, self._append_renewal)
        self.appends = AppendPipeline(
            host,
            log,
            self.progress,
            tracker,
            settings.renew_ms,
            owner.on_commit,
            self.step_down,
            settings.thresholds,
        )
        self.follower = Follower(
            host,
            engine,
            log,
            self.progress,
            tracker,
            self.moves,
            self.election,
            settings,
            lane,
            owner,
            objects,
        )

    @property
    def slots(self) -> Ownership:
        """The slots of the shard."""
        return self.moves.slots

    def serves(self) -> bool:
        """Return whether this node is the primary and holds the lease now."""
        return self._host.lease_ns() < self.lease.until

    async def run(self) -> None:
        """Follow the log, campaign, and renew the lease, until the process ends."""
        self.follower.start_rebuild()
        while True:
            await asyncio.sleep(ROLE_CHECK_INTERVAL_S)
            if self.role == "primary":
                self._renew_lease_or_demote()
            elif self.role == "replica" and self.follower.ready and self.election.may_campaign():
                await self._try_to_become_primary()

    # --- promotion

    async def _try_to_become_primary(self) -> None:
        slots = None if self.slots.known else format_slot_ranges(self._first_slots)
        won = await self.election.campaign(slots)
        if won is None:
            return
        self.log.unfollow()
        entry, progress = won.entry, self.progress
        if entry.first > 1:
            # The harness waits for this coverage mark by its exact text
            # (`MemoryDB.takeover_point`).
            sometimes("a replica took over from an earlier primary")
        # The node may already have applied the log entry that elected it, while it was still a
        # replica.
        if progress.n < entry.last:
            progress.advance_past(entry)
        progress.generation += 1
        self._checkpoint = Checkpoint(progress.id, progress.checksum)
        self.tracker.reset(entry.last)
        self.parent_epoch = won.parent_epoch
        self.role, self.election.leader = "primary", self._host.name
        if not self.slots.known:
            self.slots.set(self._first_slots)
        self.appends.reset()
        self.lease.acquire(won.asked)
        self._listener.on_commit(entry.last)
        self.log.positions(self._listener.on_replica_positions)
        self._host.log(f"role: primary from {entry.id}")
        self._listener.on_topology_change()
        self._renew_lease_or_demote()

    def _renew_lease_or_demote(self) -> None:
        if self.lease.is_past_renewal:
            sometimes("a lease ended and could not be renewed")
            self._host.log("role: the lease ended long ago and can't be renewed")
            # Unless another node was elected, these writes still commit, which saves a rebuild.
            self.appends.send_batch(everything=True)
            self.step_down()
        else:
            # Renewals are slow to commit behind a large backlog.
            has_backlog = self.appends.under_way > self._thresholds.long_lease_backlog_bytes
            self.lease.renew_if_due(long=has_backlog)

    async def _append_renewal(self, lease_ms: int) -> bool:
        """Append a renewal of the lease; return whether it was committed."""
        progress = self.progress
        self.appends.send_batch(everything=True)  # so that the checksum covers `progress.id`
        generation, before = progress.generation, Checkpoint(progress.id, progress.checksum)
        committed = await self.appends.append_leadership_entry(
            lambda checksum: entries.Renew(checksum, lease_ms)
        )
        if committed and progress.generation == generation:
            self._checkpoint = before
        return committed

    # --- demotion

    def step_down(self) -> None:
        """Become a replica, which is safe at any time. Never call this from within a command."""
        self.on_role_change()
        # Unfinished work, such as a paused script, has made changes that are in no entry yet. A
        # migration applies some entries only after they commit, which a demotion cancels.
        is_unfinished = self._engine_queue.busy or self.moves.has_open_migrations
        self.demote(data_matches_entries=not is_unfinished)

    def demote(self, *, data_matches_entries: bool = False) -> None:
        """Become a replica, and rebuild the data unless it equals a committed prefix of the log.

        Args:
            data_matches_entries: Whether the data is exactly the result of the appended entries. If
                so, the node keeps the data provided that those entries commit.
        """
        if self.role == "replica":
            return
        if self.tracker.waiting:
            sometimes("a primary was demoted with writes that were not committed")
        self.progress.generation += 1
        self.role = "replica"
        self.log.positions(None)
        self._listener.on_demotion()
        self.election.leader = None
        if data_matches_entries:
            last_write = Id(self.progress.epoch, self.appends.last_write)
            self.follower.start_from_own_data(self._checkpoint, last_write)
        else:
            self.follower.start_rebuild()
        self.lease.relinquish()
        self.appends.reset()

    def stop_serving(self) -> bool:
        """Stop serving before a planned failover; return whether this node was the primary."""
        if was_primary := self.role == "primary":
            self.role = "releasing"
            self.lease.relinquish()
        return was_primary

    async def release_lease(self, successor: str | None) -> bool:
        """Append a `Release` entry and step down; return whether it is known to be committed.

        Call `stop_serving` first, because the successor may campaign as soon as it sees the entry.
        """
        sometimes("a primary handed over")
        self._host.log(f"role: hands over to {successor or 'any node'}")
        try:
            async with asyncio.timeout(self._thresholds.handover_timeout_ms / 1000):
                done = await self.appends.append_leadership_entry(
                    lambda _: entries.Release(successor)
                )
        except TimeoutError:
            sometimes("the log did not answer when a primary handed over")
            self._host.log("role: the log did not answer: the lease may not have been released")
            done = False
        self.step_down()
        return done
