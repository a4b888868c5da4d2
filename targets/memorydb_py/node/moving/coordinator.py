"""Starts slot migrations, and resumes those that earlier primaries left in the log.

What new primaries do after a crash depends on the last durable entry:

- `Export` or `Copied`: the source owns the slots and appends `Abort`. The target reads that entry
  and appends `Drop`.
- `Commit` was sent with an unknown outcome: the source's new primary has read the whole log before
  it leads, so it knows whether the entry was committed.
- `Commit`: the target owns the slots and appends `Own`. The source waits for the new owner.
- `Own`: the target serves the slots, and the source appends `Closed`. If the slots are to migrate
  back, the source appends `Closed` first.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import TransactionLog
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.moving.exports import POLL_INTERVAL_S, ExportNode, Exports
from targets.memorydb_py.node.moving.imports import ImportNode, Imports
from targets.memorydb_py.node.moving.jobs import Jobs, MigrationTasks
from targets.memorydb_py.node.moving.routing import NodeAnnouncer, Routing
from targets.memorydb_py.node.scripts import ScriptRunner
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.ownership import Range, parse_slot_ranges

ANNOUNCE_INTERVAL_S = 1.0
IDLE_POLL_INTERVAL_S = 0.2  # while there is no other shard and no migration


class MigrationNode(ExportNode, ImportNode, Protocol):
    """The part of a node that `MigrationCoordinator` and its components use."""

    host: Host
    context: NodeContext
    shard: Shard
    cluster: ClusterView
    routing: Routing
    news: NodeAnnouncer
    scripts: ScriptRunner

    def time_ms(self) -> int: ...


class MigrationCoordinator:
    """Coordinates a node's outgoing (`exports`) and incoming slot migrations."""

    def __init__(
        self, node: MigrationNode, logs: Callable[[str, str], TransactionLog] | None
    ) -> None:
        """Create the coordinator.

        Args:
            logs: Opens another shard's log, given that shard's name and the migration's name. None
                disables slot migration.
        """
        self.jobs = Jobs(node.time_ms, node.host.log, node.settings.thresholds)
        self._node = node
        self._tasks = MigrationTasks(node)
        self.exports = Exports(node, self._tasks, self.jobs)
        self._imports = None if logs is None else Imports(node, self._tasks, self.jobs, logs)

    def update_follower_positions(self, positions: Mapping[str, int]) -> None:
        """Record how far each reader of this shard's log, such as a migration target, got."""
        self.exports.update_follower_positions(positions)

    def on_demotion(self) -> None:
        """Stop all work on demotion. The next primary completes or aborts the migrations."""
        self._tasks.cancel_all()
        self.jobs.fail_unfinished()
        self.exports.clear_on_demotion()
        self._node.routing.frozen.clear()
        self._node.routing.retry_postponed_commands()

    def refusal_reason(self, target: str) -> str:
        """Return why slots cannot migrate to `target`, or "" if they can."""
        if self._imports is None:
            return "this shard can't move slots"
        return self.exports.refusal_reason(target)

    async def run(self) -> None:
        """Start and resume slot migrations whenever this node is the primary. Never returns."""
        loop, node = asyncio.get_running_loop(), self._node
        announced_at = loop.time()
        while True:
            may_migrate = len(node.cluster.shards) > 1 or node.shard.moves.has_open_migrations
            await asyncio.sleep(POLL_INTERVAL_S if may_migrate else IDLE_POLL_INTERVAL_S)
            node.routing.retry_if_slots_orphaned()
            if not node.shard.serves() or node.scripts.running is not None:
                continue
            self._poll_migrations()
            # Announcements can be lost or describe uncommitted entries, so repeat them.
            if len(node.cluster.shards) > 1 and loop.time() - announced_at > ANNOUNCE_INTERVAL_S:
                announced_at = loop.time()
                node.news.announce_change()

    def _poll_migrations(self) -> None:
        """Finish or abort earlier primaries' outgoing migrations, and start incoming ones.

        An incoming migration starts when its source shard has announced it.
        """
        node, moves = self._node, self._node.shard.moves
        for move, out in list(moves.outgoing.items()):
            if move in self._tasks:
                continue
            if out.committed:
                sometimes("a new primary closed a move of an earlier one")
                self._tasks.start(move, partial(self.exports.close_migration, move, out))
            else:
                sometimes("a new primary aborted a move of an earlier one")
                self._tasks.append_and_apply(entries.Abort(move))  # an earlier primary began it
        if self._imports is None:
            return
        for source in node.cluster.shards.values():
            for move, target, slots, began in source.exports:
                if target == node.context.shard and self._may_import(
                    move, parse_slot_ranges(slots)
                ):
                    self._tasks.append_and_apply(entries.Import(move, source.shard, began, slots))
        for move, incoming in list(moves.incoming.items()):
            if move not in self._tasks:
                self._tasks.start(move, partial(self._imports.take_over, move, incoming))

    def _may_import(self, move: str, slots: Sequence[Range]) -> bool:
        """Return whether to start importing a migration that another shard has announced.

        The announcement may be stale. It is ignored if the migration has already started or ended
        here, or if this shard's earlier migration of these slots to another shard is unfinished.
        """
        moves = self._node.shard.moves
        if move in moves.incoming or move in self._tasks or moves.slots.has_newer_migration(slots):
            return False
        return not any(ranges_overlap(slots, out.slots) for out in moves.outgoing.values())


def ranges_overlap(some: Sequence[Range], others: Sequence[Range]) -> bool:
    """Return whether two lists of ranges have a slot in common."""
    return any(a <= last and first <= b for a, b, _ in some for first, last, _ in others)
