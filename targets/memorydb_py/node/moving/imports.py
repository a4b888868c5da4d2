"""The target of a slot migration: follows the source's log until it owns the slots."""

import asyncio
from collections import ChainMap
from collections.abc import Callable
from typing import Protocol

from harness.host import Host
from harness.points import sometimes
from targets.engine.protocol import Engine
from targets.memorydb_py import entries
from targets.memorydb_py.log.interface import Batch, TransactionLog
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.moving.jobs import Jobs, MigrationTasks
from targets.memorydb_py.node.moving.routing import NodeAnnouncer, Routing
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.slots.migrations import IncomingMigration, split_migrating_effects

MIN_BYTES_PER_ELEMENT = 20  # assumed minimum size of a collection's element, to estimate work


class ImportNode(Protocol):
    """The part of a node that `Imports` uses."""

    host: Host
    engine: Engine
    context: NodeContext
    shard: Shard
    routing: Routing
    news: NodeAnnouncer
    committed: int

    def wait_for(self, position: int, then: Callable[[int], None]) -> None: ...


class Imports:
    """The incoming slot migrations of a primary."""

    def __init__(
        self,
        node: ImportNode,
        work: MigrationTasks,
        jobs: Jobs,
        logs: Callable[[str, str], TransactionLog],
    ) -> None:
        """Create the importer.

        Args:
            logs: Opens another shard's log, given that shard's name and the migration's name.
        """
        self._node = node
        self._tasks = work
        self._jobs = jobs
        self._open_log = logs

    async def take_over(self, move: str, its: IncomingMigration) -> None:
        """Follow the source's log until the source commits or aborts the migration.

        Args:
            move: The migration's name.
            its: The migration's state on this shard, including the keys received so far.
        """
        node = self._node
        log = self._open_log(its.source, move)
        job = self._jobs.add_job(move, "IMPORT", its.slots, its.source, node.context.shard)
        batches: asyncio.Queue[Batch | None] = asyncio.Queue()
        log.follow(its.upto, batches.put_nowait, lambda n: batches.put_nowait(None))
        source_committed, estimated_elements = None, 0
        try:
            while source_committed is None:
                batch = await batches.get()
                # The source retains a committed migration's entries until this shard owns the
                # slots, so a trimmed log means that the migration was aborted.
                if batch is None:
                    source_committed = False
                    break
                estimated_elements += len(batch.payload) // MIN_BYTES_PER_ELEMENT
                await self._tasks.wait_for_lease(len(batch.payload) // MIN_BYTES_PER_ELEMENT)
                source_committed = self._receive(move, its, log, batch)
            if source_committed:
                await self._tasks.wait_for_lease(max(estimated_elements, len(its.copied)))
                sometimes("a primary began to take over slots")
                n = self._tasks.append(entries.Own(move))
                node.shard.moves.awaiting_ownership[move] = None
                slots = node.shard.moves.merge_staged_keys(move)
                await self._tasks.wait_until_committed(n)
                # Serve the slots only now that the log entry that takes ownership is committed.
                node.shard.slots.add(slots)
                del node.shard.moves.awaiting_ownership[move]
                node.shard.on_role_change()
                node.news.announce_change()
                self._jobs.set_state(job, "success")
            else:
                sometimes("a shard dropped slots that it was taking over")
                self._tasks.append_and_apply(entries.Drop(move))
                node.routing.retry_postponed_commands()
                self._jobs.set_state(job, "failed", f"{its.source} has aborted the move")
        finally:
            log.close()

    def _receive(
        self, move: str, incoming: IncomingMigration, log: TransactionLog, batch: Batch
    ) -> bool | None:
        """Append the slot data in a batch of the source's log to this shard's log.

        Return True if the batch commits the migration, False if it aborts it, and otherwise None.
        """
        parts: list[entries.MigratedPart] = []
        newly_copied: dict[bytes, None] = {}
        outcome, upto = None, batch.last
        for n, entry in enumerate(entries.decode(batch.payload), batch.first):
            if n <= incoming.upto:
                continue
            match entry:
                case entries.Copied(entry_move, commands) if entry_move == move:
                    effects = entries.decode_commands(commands)
                    newly_copied.update(dict.fromkeys(effect[1] for effect in effects))
                    parts.append((True, effects))
                case entries.Commit(entry_move) | entries.Abort(entry_move) if entry_move == move:
                    # Stop before this entry, so that the next primary reads it again after a
                    # failover.
                    outcome, upto = isinstance(entry, entries.Commit), n - 1
                    break
                case _ if not isinstance(entry, entries.ControlEntry):
                    copied = ChainMap(newly_copied, incoming.copied)
                    forwarded, _ = split_migrating_effects(
                        entry, incoming.slots, copied, self._node.engine.commands
                    )
                    if forwarded:
                        parts.append((False, forwarded))
        if parts:
            self._node.host.charge(sum(len(effects) for _, effects in parts))
            self._tasks.append_and_apply(entries.Received(move, upto, entries.encode_parts(parts)))
        # The source takes the reported position as durable, so report it only after the commit.
        last = self._node.shard.progress.n
        if self._node.committed >= last:
            log.applied(upto)
        else:
            self._node.wait_for(last, lambda _: log.applied(upto))
        return outcome
