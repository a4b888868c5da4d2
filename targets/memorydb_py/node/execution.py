"""Command execution: a command runs at once, and its reply waits until its data is committed.

`Execution.log_outcome` decides which log position a reply waits for. Commands, transactions,
unblocked clients and expired keys all go through that method.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Protocol

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import Command
from targets.engine.parsing import printable
from targets.engine.protocol import Blocked, Context, Engine, Outcome
from targets.engine.table import CommandSpec
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.node.activity import Activity
from targets.memorydb_py.node.admission import READONLY, Admission
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.caches import TrackingTable
from targets.memorydb_py.node.channels import Channels, messages_of
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.moving.mover import Mover
from targets.memorydb_py.node.moving.routing import Routing
from targets.memorydb_py.node.scripts import Scripts
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.node.tracker import Tracker
from targets.servers.engine_queue import EngineWorkQueue, Steps
from targets.servers.statistics import Statistics
from targets.servers.transactions import Transactions

# This invariant is checked independently of the tracker's per-key positions: a reply waits for all
# the data that it reveals. The check scans the uncommitted entries instead, which is slow, so only
# simulated nodes run it.


def check_no_dirty_read(outcome: Outcome, position: int, tracker: Tracker) -> None:
    """Raise `Broken` if a reply released at `position` would reveal an uncommitted write."""
    keys = {**outcome.reads, **outcome.writes}
    for n, changed in tracker._pending:
        if n <= position:
            continue
        shown = "the whole keyspace" if outcome.whole else None
        shown = shown or next((printable(key) for key in changed if key in keys), None)
        if shown is not None:
            raise Broken(
                f"a reply would expose an uncommitted write to {shown} (log entry {n}), because "
                f"it waits only for entry {position} to commit"
            )


class ExecutionNode(Protocol):
    """The part of a node that `Execution` uses."""

    host: Host
    engine: Engine
    settings: Settings
    context: NodeContext
    shard: Shard
    admission: Admission
    routing: Routing
    mover: Mover
    channels: Channels
    transactions: Transactions
    blocking: Blocking
    statistics: Statistics
    activity: Activity
    caches: TrackingTable
    scripts: Scripts

    def wait_for(self, position: int, then: Callable[[int], None]) -> None: ...


class Execution:
    """Executes commands that were admitted."""

    def __init__(self, node: ExecutionNode, lane: EngineWorkQueue) -> None:
        self._node = node
        self._lane = lane
        self._host = node.host
        self._engine = node.engine
        self._checks_replies = node.context.checks_replies
        self._admission = node.admission
        self._routing, self._exports = node.routing, node.mover.exports
        self._appends, self._tracker = node.shard.appends, node.shard.tracker
        # These references are cached, because every command uses them.
        self._watchers = node.transactions.watchers
        self._blockers, self._ready = node.blocking.by_key, node.blocking.ready
        self._cached, self._monitors = node.caches.clients, node.activity.monitors
        self._spent_ns, self._record_command = node.host.spent_ns, node.activity.record_command
        self._statistics = node.statistics
        # The defaults are a replica's: it refuses writes, and shows expired keys until the
        # primary's DEL arrives. All commands reuse this one object.
        self._circumstances = Context(
            0, node.host.rng, READONLY, mask=False, audience=node.channels.count_subscribers
        )
        self._circumstances.expired = node.statistics.count_expired

    def now(
        self, *, may_block: bool = False, resumed: bool = False, room: int | None = None
    ) -> Context:
        """Return the engine context for a command that executes now.

        `room` limits the bytes that a transaction or a script may write.
        """
        return self._context_at(may_block, resumed, room)

    def _context_at(self, may_block: bool, resumed: bool, room: int | None) -> Context:
        context, admission = self._circumstances, self._admission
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
        context = self._context_at(serving or not spec.write, False, room)
        began = self._spent_ns()
        if spec.nested or self._monitors:
            outcome = self.start(session, command, spec, context)
        else:
            outcome = self._engine.execute(command, context)
        if isinstance(outcome, Outcome):
            if session.tracking is None:
                self._record_command(session, spec, command, began, outcome.reply)
            else:
                self.record_command(session, command, spec, began, outcome)
            self._answer(session, spec, outcome)
        else:
            self._lane.do(self._answer_later(session, command, spec, began, outcome))
        if self._ready:
            self._node.blocking.serve()

    def start(
        self, session: Connection, command: Command, spec: CommandSpec[Any], context: Context
    ) -> Outcome | Awaitable[Outcome]:
        """Pass a client's command to the engine."""
        if self._monitors:
            self._node.activity.feed_monitors(session.address(), spec, command)
        if spec.nested:
            return self._node.scripts.execute(session, command, spec, context)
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
            self._node.caches.read(session, (*spec.keys_of(command), *outcome.reads))

    def _answer(self, session: Connection, spec: CommandSpec[Any], outcome: Outcome) -> None:
        """Reply to an executed command, or block its client if the command must wait for a key."""
        reply = outcome.reply
        if type(reply) is Blocked:
            # A command that blocks may still have deleted expired keys.
            self.settle(session, outcome)
            self._node.blocking.add(session, reply)
            self._node.caches.send_deferred_invalidations(session)
            return
        self.answer(session, reply, outcome)
        if not spec.write:
            self.count_hits(outcome)

    def count_hits(self, outcome: Outcome) -> None:
        """Count a read's keyspace hits and misses."""
        found = sum(key in self._engine.keys for key in outcome.reads)
        self._statistics.hits += found
        self._statistics.misses += len(outcome.reads) - found

    def _answer_later(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any],
        began: int,
        coming: Awaitable[Outcome],
    ) -> Steps:
        session.block()
        progress = self._node.shard.progress
        generation = progress.generation
        outcome = yield coming
        if progress.generation != generation:
            session.abort()  # the data is being rebuilt, so its effects are lost
            return
        self.record_command(session, command, spec, began, outcome)
        self._answer(session, spec, outcome)
        if not self._node.blocking.is_blocked(session):
            session.unblock()
        yield from self._node.blocking.serve_all()

    def answer(self, session: Connection, reply: Any, outcome: Outcome, after: int = 0) -> None:
        """Send a reply once the data that it reveals, and entry `after`, are committed."""
        position = max(self.settle(session, outcome), after)
        if outcome.functions:
            position = max(position, self._tracker.functions)
        if self._checks_replies:
            check_no_dirty_read(outcome, position, self._tracker)
        session.reply(reply, position)
        if session.tracking is not None:
            self._node.caches.send_deferred_invalidations(session)

    def settle(self, session: Connection | None, outcome: Outcome) -> int:
        """Append a command's effects to the log; return the position its reply waits for."""
        if outcome.effects:
            effects: Sequence[Command] = outcome.effects
            if len(effects) > 1:
                # A log entry is atomic by itself, so it needs no MULTI and EXEC around the effects.
                effects = [e for e in effects if e[0] not in (b"MULTI", b"EXEC")]
            # The new entry is the last in the log, so waiting for it also covers every key that was
            # read.
            position = self._appends.write(effects, outcome.writes)
            if self._exports.under_way:
                self._exports.wrote(effects)
            if outcome.messages:
                messages = outcome.messages
                channels = self._node.channels
                self._node.wait_for(position, lambda _: channels.publish(messages))
            if outcome.events:
                self._notify(outcome, position)
            if outcome.functions and any(e[0].upper() == b"FUNCTION" for e in effects):
                self._tracker.functions = position
            if self._cached:
                self._node.caches.wrote(session, outcome)
            self._statistics.changes += len(effects)
            if session is not None:
                session.written = position
            if self._watchers or self._blockers:
                self.touch(outcome.writes)
            return position
        position = self._tracker.position(outcome.reads)
        if outcome.events:  # a read can only cause `keymiss` events
            self._notify(outcome, position)
        if outcome.whole:
            if self._tracker.waiting:
                sometimes("all keys were looked at while some had uncommitted changes")
            return self._tracker.last
        return position

    def _notify(self, outcome: Outcome, position: int) -> None:
        """Send the keyspace notifications of an outcome when a position is committed."""
        node = self._node
        messages = messages_of(outcome.events, node.settings.notify_keyspace_events)
        if position:
            node.wait_for(position, lambda _: node.channels.deliver(messages))
        else:
            node.channels.deliver(messages)

    def touch(self, keys: Iterable[bytes]) -> None:
        """Notify the clients that watch keys, or are blocked on them, of a write."""
        if self._watchers:
            self._node.transactions.touch(keys)
        if self._blockers:
            self._node.blocking.touch(keys)
