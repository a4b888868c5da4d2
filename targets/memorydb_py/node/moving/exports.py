"""The source of a slot migration: copies the keys into its log, then commits with one entry.

Three details are needed for correctness:

- A write to a key that was not copied yet is followed by a copy of the key. Forwarded alone, an
  APPEND would create a new, shorter value on the target.
- The source stops serving the slots before `Commit` is sent, not when it is acknowledged: the
  target may read the entry and start serving before this node receives the acknowledgement.
- Big keys are copied and deleted only under a lease that outlasts the work, because the lease
  cannot be renewed meanwhile.

For example, while the keys `a` and `b` migrate, the source's log might receive:

    Export
    Copied(a)
    APPEND a x    the target replays this write, because it has `a`
    APPEND b y    the target skips this write, because it lacks `b`
    Copied(b)     includes the appended `y`
    Commit        the slots belong to the target from here on
    Closed        the target serves the slots and no longer needs this log
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Protocol

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command
from harness.topology import slot_of
from targets.engine.parsing import quote_for_error
from targets.engine.protocol import Engine, KeyMigrationEngine
from targets.memorydb_py import entries
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.key_sizes import estimate_elements
from targets.memorydb_py.node.moving.jobs import Job, Jobs, MigrationTasks, State
from targets.memorydb_py.node.moving.routing import NodeAnnouncer, Routing
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.migrations import (
    OutgoingMigration,
    slot_in_ranges,
    split_migrating_effects,
)
from targets.memorydb_py.slots.ownership import Range, format_slot_ranges
from targets.memorydb_py.thresholds import DEFAULTS

MIGRATION_MIN_VERSION = 3  # the first engine version that supports slot migration
POLL_INTERVAL_S = 0.02


class KeyTooLarge(Exception):
    """A key is larger than `max-record-bytes`, so it cannot be copied in one log entry."""


class ExportNode(Protocol):
    """The part of a node that `Exports` uses."""

    host: Host
    engine: Engine
    settings: Settings
    context: NodeContext
    shard: Shard
    cluster: ClusterView
    routing: Routing
    news: NodeAnnouncer
    caches: TrackingTable


class Exports:
    """The outgoing slot migrations of a primary.

    Attributes:
        under_way: The names of the migrations whose slots this node still serves.
    """

    def __init__(self, node: ExportNode, work: MigrationTasks, jobs: Jobs) -> None:
        self.under_way: dict[str, None] = {}
        self._node = node
        self._thresholds = node.settings.thresholds
        self._tasks = work
        self._jobs = jobs
        self._moves = node.shard.moves
        # Big keys whose copy waits for a longer lease, each with the name of its migration.
        self._deferred_big_keys: dict[bytes, str] = {}
        self._follower_positions: Mapping[str, int] = {}
        self._positions_changed = asyncio.Event()

    def update_follower_positions(self, positions: Mapping[str, int]) -> None:
        """Record how far each reader of this shard's log, such as a migration target, got."""
        self._follower_positions = positions
        self._positions_changed.set()

    def clear_on_demotion(self) -> None:
        """Drop all state on demotion. The next primary completes or aborts the migrations."""
        self.under_way.clear()
        self._deferred_big_keys.clear()

    # --- starting and ending a migration

    def refusal_reason(self, target: str) -> str:
        """Return why slots cannot migrate to `target`, or "" if they can.

        A target with an older engine version might not understand the forwarded write commands. One
        check suffices, because a shard's version never decreases.
        """
        version = self._node.settings.engine_version
        if not isinstance(self._node.engine, KeyMigrationEngine) or version < MIGRATION_MIN_VERSION:
            return "this shard can't move slots"
        known = self._node.cluster.shards.get(target)
        if known is None or known.version is None:
            return f"the primary of {target} is not known"
        if known.version < version:
            return f"{target} has engine version {known.version}, this shard {version}: upgrade it"
        return ""

    def outgoing_slots(self) -> list[Range]:
        """Return the slots that are being moved to other shards."""
        return [each for out in self._moves.outgoing.values() for each in out.slots]

    def start_migration(self, slots: Sequence[tuple[int, int]], target: str) -> str:
        """Start migrating the given slots; return the migration's name."""
        owned = self._moves.slots.owned_ranges_within(slots)
        move = f"{self._node.host.rng.getrandbits(160):040x}"
        job = self._jobs.add_job(move, "EXPORT", owned, self._node.context.shard, target)
        n = self._tasks.append_and_apply(entries.Export(move, target, format_slot_ranges(owned)))
        self.under_way[move] = None
        self._tasks.start(move, partial(self._run_export, move, target, n, job))
        return move

    def cancel(self) -> None:
        """Abort every outgoing migration that has not begun to commit."""
        for move in list(self.under_way):
            self._tasks.cancel(move)
            self._abort_migration(move, "cancelled", "")

    def _abort_migration(self, move: str, state: State, why: str) -> None:
        sometimes("a move of slots was aborted by its source")
        del self.under_way[move]
        self._deferred_big_keys = {
            key: key_move for key, key_move in self._deferred_big_keys.items() if key_move != move
        }
        self._tasks.append_and_apply(entries.Abort(move))
        job = self._jobs.find_by_name(move)
        assert job is not None, "a primary knows the moves that it has begun"
        self._jobs.set_state(job, state, why)
        self._node.news.announce_change()

    async def _run_export(self, move: str, target: str, began: int, job: Job) -> None:
        """Copy the slots' keys, stop serving the slots, then commit and finish the migration.

        Args:
            began: The log position of the migration's `Export` entry.
        """
        node, slots = self._node, job.slots
        await self._tasks.wait_until_committed(began)
        node.news.announce_change()
        try:
            await self._copy_until_caught_up(move, job)
        except TimeoutError:
            self._abort_migration(move, "failed", f"{target} does not receive the slots")
            return
        except KeyTooLarge as e:
            self._abort_migration(move, "failed", str(e))
            return
        self._jobs.set_state(job, "failover-paused")
        sometimes("a primary began to hand over slots")
        # Stop serving the slots before appending `Commit`: the target may serve as soon as it reads
        # that entry.
        node.routing.frozen += slots
        node.caches.check()
        del self.under_way[move]
        commit = entries.Commit(move)
        n = self._tasks.append(commit)
        await self._tasks.wait_until_committed(n)
        sometimes("a primary committed a move of slots")
        self._moves.apply(n, commit)
        node.news.announce_change()
        # Keep the clients waiting until the new owner is known, so that MOVED can name it.
        await self._tasks.wait_for_new_owner(slots, self._thresholds.new_owner_wait_ms / 1000)
        node.news.announce_change()
        node.routing.frozen = [each for each in node.routing.frozen if each not in slots]
        node.routing.retry_postponed_commands()
        await self.close_migration(move, self._moves.outgoing[move])

    async def close_migration(self, move: str, out: OutgoingMigration) -> None:
        """Log that a committed migration is finished, once the target serves the slots."""
        job = self._jobs.find_by_name(move) or self._jobs.add_job(
            move, "EXPORT", out.slots, self._node.context.shard, out.target
        )
        wait_s = self._thresholds.new_owner_wait_ms / 1000
        while not await self._tasks.wait_for_new_owner(out.slots, wait_s):  # noqa: ASYNC110
            await asyncio.sleep(POLL_INTERVAL_S)
        self._tasks.append_and_apply(entries.Closed(move))
        self._jobs.set_state(job, "success")

    # --- copying keys

    def wrote(self, effects: Sequence[Sequence[bytes]]) -> None:
        """After a write, copy the keys whose new values the target cannot derive from it."""
        engine, big = self._node.engine, self._thresholds.long_work_elements
        for move in list(self.under_way):
            out = self._moves.outgoing[move]
            _, missing = split_migrating_effects(effects, out.slots, out.copied, engine.commands)
            for key in [k for k in missing if estimate_elements(engine, k) >= big]:
                if key not in out.copied:  # defer the copy until the lease outlasts it
                    self._deferred_big_keys[key] = move
                    del missing[key]
            try:
                if missing:
                    sometimes("a key was written before it was copied to another shard")
                self._append_key_copies(move, missing)
            except KeyTooLarge as e:
                self._tasks.cancel(move)
                self._abort_migration(move, "failed", str(e))

    async def _copy_until_caught_up(self, move: str, job: Job) -> None:
        """Copy the slots until the target has caught up. Raises TimeoutError or `KeyTooLarge`."""
        copied_elements = await self._copy_all_keys(move, job.slots)
        self._jobs.set_state(job, "replicating")
        while True:
            await self._wait_for_small_lag(move)
            # `Commit` deletes the copied keys here, and the lease must outlast that work.
            await self._tasks.wait_for_lease(copied_elements)
            if move not in self._deferred_big_keys.values():
                return
            copied_elements += await self._copy_deferred_big_keys(move)

    async def _copy_all_keys(self, move: str, slots: Sequence[Range]) -> int:
        """Copy all keys in the slots that are not copied yet; return their number of elements."""
        total = 0
        for keys in scan_batches(
            list(self._node.engine.keys), self._thresholds.migration_scan_keys
        ):
            await self._tasks.wait_for_backpressure()
            total += await self._copy_uncopied_keys(
                move, [k for k in keys if slot_in_ranges(slot_of(k), slots)]
            )
            await asyncio.sleep(0)
        return total

    async def _copy_deferred_big_keys(self, move: str) -> int:
        """Copy big keys that were written before they were copied."""
        keys = [key for key in self._deferred_big_keys if self._deferred_big_keys[key] == move]
        for key in keys:
            del self._deferred_big_keys[key]
        return await self._copy_uncopied_keys(move, keys)

    async def _copy_uncopied_keys(self, move: str, keys: Sequence[bytes]) -> int:
        """Copy keys that were not copied yet; return how many elements they had."""
        copied = self._moves.outgoing[move].copied
        size = sum(estimate_elements(self._node.engine, key) for key in keys if key not in copied)
        await self._tasks.wait_for_lease(size)
        # Check again: a write during the wait may have copied some of the keys.
        left = [key for key in keys if key not in copied]
        if left:
            self._append_key_copies(move, left)
        return size

    def _append_key_copies(self, move: str, keys: Iterable[bytes]) -> None:
        """Append the keys' current values to the log as `Copied` entries. Raises `KeyTooLarge`."""
        engine, max_bytes = self._node.engine, self._node.settings.max_record_bytes
        assert isinstance(engine, KeyMigrationEngine)
        commands: list[Command] = []
        size = 0
        for key in keys:
            command = engine.recreated(key)
            length = sum(map(len, command))
            if length > max_bytes:
                raise KeyTooLarge(
                    f"{quote_for_error(key)} has {length} bytes, more than max-record-bytes"
                )
            commands.append(command)
            size += length
            if size > self._thresholds.migration_entry_bytes:
                self._tasks.append_and_apply(
                    entries.Copied(move, entries.encode_commands(commands))
                )
                commands, size = [], 0
        if commands:
            self._tasks.append_and_apply(entries.Copied(move, entries.encode_commands(commands)))

    # --- the target's replication lag

    async def _wait_for_small_lag(self, move: str) -> None:
        """Wait until the target's lag is small or has stopped shrinking. Raises TimeoutError.

        The lag stops shrinking when the log is slow or the load is high.
        """
        timeout_s = self._thresholds.migration_timeout_ms / 1000
        loop, previous_lag_s, stalled_rounds = asyncio.get_running_loop(), timeout_s, 0
        while True:
            began = loop.time()
            async with asyncio.timeout(timeout_s):
                await self._wait_until_received(move, self._node.shard.progress.n)
            lag_s = loop.time() - began
            stalled_rounds += lag_s > 0.8 * previous_lag_s
            if lag_s <= self._thresholds.migration_lag_ms / 1000 or stalled_rounds == 2:
                return
            previous_lag_s = lag_s

    async def _wait_until_received(self, move: str, n: int) -> None:
        """Wait until the migration's target has durably received entry `n` of this log."""
        self._node.shard.log.report_at(n)
        while self._follower_positions.get(move, 0) < n:
            self._positions_changed.clear()
            await self._positions_changed.wait()


def scan_batches(
    keys: Sequence[bytes], size: int = DEFAULTS.migration_scan_keys
) -> Iterable[Sequence[bytes]]:
    return (keys[i : i + size] for i in range(0, len(keys), size))
