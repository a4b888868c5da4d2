"""Command execution: a command runs at once, and its reply waits until its data is committed.

`Execution.log_outcome` decides which log position a reply waits for. Commands, transactions,
unblocked clients and expired keys all go through that method.

EXEC waits for every key that it read or wrote, even if a watched key aborted it. A script waits for
the keys that it accessed, declared or not. An unblocked client waits for its own effect and for the
write that unblocked it. A read that finds a key expired waits for the resulting DEL, because
another node could still return the key if that DEL were lost.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Protocol

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command, Error
from targets.engine.parsing import quote_for_error
from targets.engine.protocol import Blocked, Context, Engine, Outcome
from targets.engine.table import CommandSpec
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.node.admission import READONLY, AdmissionControl
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.channels import PubSubChannels, keyspace_notifications
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.monitoring import CommandMonitoring
from targets.memorydb_py.node.moving.coordinator import MigrationCoordinator
from targets.memorydb_py.node.moving.routing import Routing
from targets.memorydb_py.node.scripts import ScriptRunner
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.node.tracker import Tracker
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue
from targets.servers.statistics import Statistics
from targets.servers.transactions import Transactions

# This invariant is checked independently of the tracker's per-key positions: a reply waits for all
# the data that it reveals. The check scans the uncommitted entries instead, which is slow, so only
# simulated nodes run it.


def check_no_dirty_read(outcome: Outcome, position: int, tracker: Tracker) -> None:
    """Raise `InvariantViolation` if a reply released at `position` would reveal an uncommitted
    write."""
    pending = tracker._pending
    if not pending or pending[-1][0] <= position:
        return
    keys = {**outcome.reads, **outcome.writes}
    for n, changed in pending:
        if n <= position:
            continue
        exposed = "the whole keyspace" if outcome.whole else None
        exposed = exposed or next((quote_for_error(key) for key in changed if key in keys), None)
        if exposed is not None:
            raise InvariantViolation(
                f"a reply would expose an uncommitted write to {exposed} (log entry {n}), because "
                f"it waits only for entry {position} to commit"
            )


class ExecutionNode(Protocol):
    """The part of a node that `Execution` uses."""

    host: Host
    engine: Engine
    settings: Settings
    context: NodeContext
    shard: Shard
    admission: AdmissionControl
    routing: Routing
    mover: MigrationCoordinator
    channels: PubSubChannels
    transactions: Transactions
    blocking: Blocking
    statistics: Statistics
    activity: CommandMonitoring
    caches: TrackingTable
    scripts: ScriptRunner

    def wait_for(self, position: int, then: Callable[[int], None]) -> None: ...


class Execution:
    """Executes commands that were admitted."""

    def __init__(self, node: ExecutionNode, lane: EngineWorkQueue) -> None:
        self._node = node
        self._engine_queue = lane
        self._host = node.host
        self._engine = node.engine
        self._checks_replies = node.context.checks_replies
        self._admission = node.admission
        self._routing, self._exports = node.routing, node.mover.exports
        self._appends, self._tracker = node.shard.appends, node.shard.tracker
        # These references are cached, because every command uses them.
        self._watchers = node.transactions.watchers
        self._blocked_by_key, self._ready_keys = node.blocking.by_key, node.blocking.ready
        self._tracking_clients, self._monitors = node.caches.clients, node.activity.monitors
        self._spent_ns, self._record_command = node.host.spent_ns, node.activity.record_command
        self._statistics = node.statistics
        # The defaults are a replica's: it refuses writes, and shows expired keys until the
        # primary's DEL arrives. All commands reuse this one object.
        self._shared_context = Context(
            0, node.host.rng, READONLY, mask=False, audience=node.channels.count_subscribers
        )
        self._shared_context.expired = node.statistics.count_expired

    def current_context(
        self, *, may_block: bool = False, resumed: bool = False, room: int | None = None
    ) -> Context:
        """Return the engine context for a command that executes now.

        `room` limits the bytes that a transaction or a script may write.
        """
        return self._update_context(may_block, resumed, room)

    def _update_context(self, may_block: bool, resumed: bool, room: int | None) -> Context:
        context, admission = self._shared_context, self._admission
        context.time_ms = self._host.wall_ns() // 1_000_000
        context.deny = None if admission.serving else READONLY
        context.may_block = may_block
        context.local = None if admission.whole else self._routing.is_local
        context.resumed = resumed
        context.room = room
        return context

    def execute(self, session: Connection, command: Command, spec: CommandSpec[Any]) -> None:
        """Execute a command and reply to it, unless admission control rejects or postpones it."""
        if not self._admission.admits(session, command, spec):
            return
        serving = self._admission.serving
        room = self._node.settings.max_record_bytes if spec.nested else None
        context = self._update_context(serving or not spec.write, False, room)
        began = self._spent_ns()
        if spec.nested or self._monitors:
            outcome = self.run_in_engine(session, command, spec, context)
        else:
            outcome = self._engine.execute(command, context)
        if isinstance(outcome, Outcome):
            if session.tracking is None:
                self._record_command(session, spec, command, began, outcome.reply)
            else:
                self.record_command(session, command, spec, began, outcome)
            self._reply_or_block(session, spec, outcome)
        else:
            self._engine_queue.do(
                self._await_engine_and_reply(session, command, spec, began, outcome)
            )
        if self._ready_keys:
            self._node.blocking.schedule_ready_keys()

    def run_in_engine(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any],
        context: Context,
        *,
        pause_first: bool = False,
    ) -> Outcome | Awaitable[Outcome]:
        """Pass a client's command to the engine. `pause_first` applies only to a script."""
        if self._monitors:
            self._node.activity.feed_monitors(session.address(), spec, command)
        if spec.nested:
            return self._node.scripts.execute(
                session, command, spec, context, pause_first=pause_first
            )
        return self._engine.execute(command, context)

    def record_command(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any],
        began: int,
        outcome: Outcome,
    ) -> None:
        """Record a command's duration since `began`, and its reads for client-side caching."""
        self._record_command(session, spec, command, began, outcome.reply)
        if session.tracking is not None and "readonly" in spec.flags and not spec.nested:
            self._node.caches.record_read(session, (*spec.keys_of(command), *outcome.reads))

    def _reply_or_block(
        self, session: Connection, spec: CommandSpec[Any], outcome: Outcome
    ) -> None:
        """Reply to an executed command, or block its client if the command must wait for a key."""
        reply = outcome.reply
        if type(reply) is Blocked:
            # A command that blocks may still have deleted expired keys.
            self.log_outcome(session, outcome)
            self._node.blocking.block_session(session, reply)
            self._node.caches.send_deferred_invalidations(session)
            return
        self.reply_when_committed(session, reply, outcome)
        if not spec.write:
            self.count_hits(outcome)

    def count_hits(self, outcome: Outcome) -> None:
        """Count a read's keyspace hits and misses."""
        found = sum(key in self._engine.keys for key in outcome.reads)
        self._statistics.hits += found
        self._statistics.misses += len(outcome.reads) - found

    def _await_engine_and_reply(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any],
        began: int,
        pending_outcome: Awaitable[Outcome],
    ) -> EngineSteps:
        session.block()
        progress = self._node.shard.progress
        generation = progress.generation
        outcome = yield pending_outcome
        if progress.generation != generation:
            session.abort()  # the data is being rebuilt, so the command's writes are lost
            return
        self.record_command(session, command, spec, began, outcome)
        self._reply_or_block(session, spec, outcome)
        if not self._node.blocking.is_blocked(session):
            session.unblock()
        yield from self._node.blocking.serve_ready_keys()

    def reply_when_committed(
        self, session: Connection, reply: Any, outcome: Outcome, after: int = 0
    ) -> None:
        """Send a reply once the data that it reveals, and entry `after`, are committed."""
        is_new_writer = outcome.effects and session.written <= self._tracker.committed
        position = max(self.log_outcome(session, outcome), after)
        if session.positions is not None and not isinstance(reply, Error):
            session.record_position(self._appends.last_write, wrote=bool(outcome.effects))
        if is_new_writer:
            self._appends.record_writer()
        if outcome.functions:
            position = max(position, self._tracker.functions)
        if self._checks_replies:
            check_no_dirty_read(outcome, position, self._tracker)
        session.reply(reply, position)
        if session.tracking is not None:
            self._node.caches.send_deferred_invalidations(session)

    def log_outcome(self, session: Connection | None, outcome: Outcome) -> int:
        """Append a command's writes to the log; return the position its reply waits for."""
        if outcome.effects:
            effects: Sequence[Command] = outcome.effects
            if len(effects) > 1:
                # A log entry is atomic by itself, so it needs no MULTI and EXEC around the
                # commands.
                effects = [e for e in effects if e[0] not in {b"MULTI", b"EXEC"}]
            # The new entry is the last in the log, so waiting for it also covers every key that was
            # read.
            position = self._appends.append_effects(effects, outcome.writes)
            if self._exports.under_way:
                self._exports.wrote(effects)
            if outcome.messages:
                messages = outcome.messages
                channels = self._node.channels
                self._node.wait_for(position, lambda _: channels.publish(messages))
            if outcome.events:
                self._send_keyspace_events(outcome, position)
            if outcome.functions and any(e[0].upper() == b"FUNCTION" for e in effects):
                self._tracker.functions = position
            if self._tracking_clients:
                self._node.caches.invalidate_written_keys(session, outcome)
            self._statistics.changes += len(effects)
            if session is not None:
                session.written = position
            if self._watchers or self._blocked_by_key:
                self.signal_modified_keys(outcome.writes)
            return position
        position = self._tracker.wait_position(outcome.reads)
        if outcome.events:  # a read can only cause `keymiss` events
            self._send_keyspace_events(outcome, position)
        if outcome.whole:
            if self._tracker.waiting:
                sometimes("all keys were looked at while some had uncommitted changes")
            return self._tracker.last_uncommitted_position
        return position

    def _send_keyspace_events(self, outcome: Outcome, position: int) -> None:
        """Send a command's keyspace notifications when the log commits `position`."""
        node = self._node
        messages = keyspace_notifications(outcome.events, node.settings.notify_keyspace_events)
        if position:
            node.wait_for(position, lambda _: node.channels.deliver(messages))
        else:
            node.channels.deliver(messages)

    def signal_modified_keys(self, keys: Iterable[bytes]) -> None:
        """Notify the clients that watch keys, or are blocked on them, of a write."""
        if self._watchers:
            self._node.transactions.touch(keys)
        if self._blocked_by_key:
            self._node.blocking.mark_keys_ready(keys)
