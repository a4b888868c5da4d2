"""The `Node` class: connects a node's components and dispatches requests and shard events.

A request passes through `admission`, which rejects commands that this node may not execute now, and
`execution`, which holds the reply until the data that it reveals is committed. The package
docstring explains why.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable, Mapping
from typing import Any

from harness.host import Host
from harness.points import sometimes
from harness.redis.command_table import NEVER_QUEUED
from harness.redis.resp import Command, Error
from targets.engine.encodings import DEFAULT
from targets.engine.protocol import ConfigurableEngine, Engine, Outcome
from targets.engine.table import CommandSpec, find, merged
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.log.interface import Directory, TransactionLog
from targets.memorydb_py.node.access.enforcement import AclEnforcer
from targets.memorydb_py.node.access.users import Users
from targets.memorydb_py.node.admission import (
    CLUSTERDOWN,
    AdmissionControl,
    ClientPause,
    without_restricted,
)
from targets.memorydb_py.node.blocking import Blocking, WaitingClients
from targets.memorydb_py.node.channels import PubSubChannels, keyspace_notifications
from targets.memorydb_py.node.client_tracking import TrackingTable
from targets.memorydb_py.node.cluster import ClusterView
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.context import NodeContext
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.expiry import ExpiryCron
from targets.memorydb_py.node.fast_paths import FastGetHandler, create_native_fast_path
from targets.memorydb_py.node.monitoring import CommandMonitoring
from targets.memorydb_py.node.moving.coordinator import MigrationCoordinator
from targets.memorydb_py.node.moving.routing import NodeAnnouncer, Routing
from targets.memorydb_py.node.scripts import ScriptRunner
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.node.tracker import Tracker
from targets.memorydb_py.node.transactions import TransactionExecutor
from targets.servers.engine_queue import EngineWorkQueue
from targets.servers.fast_path import NativeFastPath
from targets.servers.session import SessionScheduler
from targets.servers.statistics import Statistics
from targets.servers.transactions import NOT_ALLOWED, Transactions, exec_abort_error

UNBLOCKED = Error(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
)

MAX_FAST_COMMAND_NS = 100_000  # assumed upper bound on the duration of a fast command

# A handler for a command that the node implements itself. It must reply, or block the session.
Run = Callable[["Node", Connection, Command], None]
OwnCommands = Mapping[bytes, CommandSpec[Run]]


def _without_subcommands(
    commands: Mapping[bytes, CommandSpec[Any]],
) -> dict[bytes, CommandSpec[Any]]:
    """Return the commands that their first argument identifies, by upper- and lower-case name."""
    plain = {name: spec for name, spec in commands.items() if not spec.is_container_or_subcommand}
    return plain | {name.lower(): spec for name, spec in plain.items()}


class Node:
    """A database node: serves client connections, and reacts to the events of its shard.

    It implements `Server` for its sessions and `ShardListener` for its shard.
    """

    def __init__(
        self,
        host: Host,
        engine: Engine,
        log: TransactionLog,
        tracker: Tracker,
        commands: OwnCommands,
        *,
        settings: Settings,
        context: NodeContext,
        logs: Callable[[str, str], TransactionLog] | None = None,
    ) -> None:
        """Create a node.

        Args:
            commands: The commands that the node implements in addition to the engine's.
            logs: Opens another shard's log for a slot migration, given the shard and a client name.
        """
        self.host = host
        self.engine = engine
        self.settings, thresholds = settings, settings.thresholds
        self.context = context
        self.sessions: dict[int, Connection] = {}
        self.committed = 0
        self.parked = 0
        self.since = 0.0  # the loop time at which the node started
        if isinstance(engine, ConfigurableEngine):
            engine.answer_as(settings.version)
        self.own = without_restricted(commands) if settings.restricted_commands else commands
        self.encodings = DEFAULT
        self.unheeded: dict[str, str] = {}  # CONFIG SET parameters that are accepted but ignored
        self.first_memory = context.usage().memory
        self.table: Mapping[bytes, CommandSpec[Any]] = merged([engine.commands, self.own])
        self._plain = _without_subcommands(engine.commands)
        self._plain_own = _without_subcommands(self.own)
        self._engine_queue = lane = EngineWorkQueue(self._exit_on_engine_failure)
        self.front: NativeFastPath | None = None
        self._last_client_id = 0
        self._handover_task: asyncio.Task[Any] | None = None
        self._commit_waiters: dict[int, list[Callable[[int], None]]] = {}

        directory = log if isinstance(log, Directory) else None
        self.statistics = Statistics()
        self.turns = SessionScheduler(host.spent_ns, thresholds)
        self.cluster = ClusterView(context, host.name, thresholds)
        self.shard = Shard(
            host, engine, log, tracker, settings, self, lane, context.objects, context.slots
        )
        # ACL rules may name commands that `restricted-commands` hides, so one file suits all nodes.
        users = Users({**commands, **self.table}, settings.requirepass, context.users)
        self.guard = AclEnforcer(
            users, self.time_ms, lambda s: s.client_list_line(host.spent_ns()).encode()
        )
        self.activity = CommandMonitoring(host, self.statistics)
        self.caches = TrackingTable(self, self._cache_validity_token)
        self.pauses = ClientPause(engine, self.table)
        self.scripts = ScriptRunner(self)
        self.channels = PubSubChannels(directory)
        self.transactions = Transactions(engine.keys)
        self.blocking = Blocking(self, lane)
        self.waits = WaitingClients(self, log.report_at)
        self.routing = Routing(self)
        self.news = NodeAnnouncer(self, directory)
        self.mover = MigrationCoordinator(self, logs)
        self.admission = AdmissionControl(self)
        self.execution = Execution(self, lane)
        self.atomic = TransactionExecutor(self, lane)
        self._fast_gets = FastGetHandler(host, engine, tracker, self.statistics, thresholds)
        self.apply_settings(settings)
        if directory is not None:
            directory.hear(self.news.on_announcements, self.channels.deliver_relayed)

    async def run(self) -> None:
        """Serve until the process ends."""
        self.since = asyncio.get_running_loop().time()
        if self.context.has_sockets and self.settings.native_front:
            self.front = create_native_fast_path(self, self._engine_queue)
        await self.host.serve(
            self.front.protocol_factory(self._create_connection)
            if self.front
            else self._create_connection
        )
        await asyncio.gather(
            self.shard.run(), ExpiryCron(self, self._engine_queue).run(), self.mover.run()
        )

    def apply_settings(self, settings: Settings) -> None:
        """Apply new settings and the current encoding limits, such as the listpack sizes."""
        self.settings = settings
        self.activity.apply_settings(settings)
        letters = settings.notify_keyspace_events
        if isinstance(self.engine, ConfigurableEngine):
            self.engine.adjust(self.encodings, events="K" in letters or "E" in letters)
        # Fast paths bypass keymiss events and per-command timing, so either setting disables them.
        self._must_observe_reads = "m" in letters or self.activity.long_ns < MAX_FAST_COMMAND_NS

    @property
    def allows_fast_paths(self) -> bool:
        """Whether fast paths are allowed: no monitor, pause or limit needs to see each command."""
        watched = self.activity.has_full_monitor or self.pauses.timer or self._must_observe_reads
        return not (watched or self.settings.maxmemory)

    def count_waiting_replies(self) -> int:
        """Return the number of replies that wait for the log."""
        return self.parked if self.front is None else self.parked + self.front.core.held()

    def _cache_validity_token(self) -> Hashable:
        """Return a value that changes whenever another node may start to accept this node's
        writes."""
        shard = self.shard
        slots = tuple(shard.slots.ranges), tuple(self.routing.frozen)
        return shard.serves(), shard.progress.generation, slots

    def time_ms(self) -> int:
        """Return the time of day in milliseconds since 1970."""
        return self.host.wall_ns() // 1_000_000

    @property
    def serving(self) -> bool:
        """Whether the node held the lease when the commands being executed arrived."""
        return self.admission.serving

    @property
    def is_engine_busy(self) -> bool:
        """Whether work on the engine is unfinished, such as a paused script."""
        return self._engine_queue.busy

    @staticmethod
    def _exit_on_engine_failure(error: BaseException) -> None:
        """Exit, because it is unknown whether the failed engine executed the command."""
        raise SystemExit(f"engine: {type(error).__name__}: {error}") from error

    # --- connections

    def _create_connection(self) -> Connection:
        self._last_client_id += 1
        self.statistics.connections += 1
        users = self.guard.users
        session = Connection(
            self, self._last_client_id, users.default, trusted=users.allow_anonymous
        )
        session.active_ns = self.host.spent_ns()
        return session

    def begin(self, session: Connection) -> None:
        self.sessions[session.number] = session

    def end(self, session: Connection) -> None:
        self.sessions.pop(session.number, None)
        self.transactions.unwatch(session)
        self.channels.unsubscribe_all(session)
        self.blocking.remove(session)
        self.waits.remove_session(session)
        self.caches.disable_tracking(session)
        self.pauses.remove_session(session)
        self.activity.stop_monitoring(session)

    def over_limit(self, session: Connection, size: int) -> bool:
        limit = self.settings.output_limits["pubsub" if session.subscriptions else "normal"]
        over, session.soft_since = limit.exceeded(
            size, session.soft_since, asyncio.get_running_loop().time()
        )
        if over:
            sometimes("a client was disconnected, as it did not read")
            self.host.log(f"client {session.number}: {size} bytes of replies are too many")
        return over

    # --- requests

    def handle(self, session: Connection, todo: deque[Command]) -> None:
        session.active_ns = self.host.spent_ns()
        if self._engine_queue.busy and not self.scripts.busy:
            if self.scripts.running is not None:
                self.scripts.block_during_script(session)
            else:
                session.block()
                self._engine_queue.when_free(session.unblock)
            return
        # Check the lease now, because the request may have waited in a buffer while the lease
        # expired.
        self.admission.check_lease()
        try:
            self._handle_pipeline(session, todo)
        except Exception:
            # A partly executed command may have changed data that is not in the log.
            self.shard.demote()
            raise

    def _handle_pipeline(self, session: Connection, todo: deque[Command]) -> None:
        """Execute a client's pending commands until it blocks or its time slice ends."""
        per_clock_read = self.settings.thresholds.commands_per_clock_read
        admission, done, clock_check_at = self.admission, 0, per_clock_read
        use_fast_path = self._may_use_fast_path(session)
        while True:
            if use_fast_path and admission.serving and admission.whole and todo[0][0] == b"GET":
                done += self._fast_gets.serve_gets(session, todo)
            if todo:
                command = todo.popleft()
                done += 1
                spec = self._plain.get(command[0])
                if use_fast_path and spec is not None and spec.has_valid_arity(command):
                    session.last_command = spec.name
                    self.execution.execute(session, command, spec)
                    if spec.name not in admission.brief:
                        # The command may have been slow, so check the time slice now.
                        clock_check_at = 0
                else:
                    own = self._plain_own.get(command[0]) if use_fast_path else None
                    if own is not None and own.has_valid_arity(command):
                        session.last_command = own.name
                        self.run_node_command(session, command, own)
                    else:
                        self._handle_on_slow_path(session, command)
                    # The harness sends ROLE with most operations, and it changes no mode.
                    if own is None or own.name != "ROLE":
                        use_fast_path, clock_check_at = self._may_use_fast_path(session), 0
            if not todo or session.blocked or session.is_output_full:
                break
            if done >= clock_check_at:
                self.host.charge(done)
                self.statistics.commands += done
                done, clock_check_at = 0, per_clock_read
                if self.turns.over():
                    break
        self.host.charge(done)
        self.statistics.commands += done

    def _may_use_fast_path(self, session: Connection) -> bool:
        """Return whether a known command with a valid arity needs no further validation."""
        return session.can_use_fast_path and self.allows_fast_paths and not self.scripts.busy

    def _handle_on_slow_path(self, session: Connection, command: Command) -> None:
        """Handle a command of any kind: the node's own, an unknown command, or one inside MULTI."""
        tracking = session.tracking if session.queued is None else None
        # CLIENT CACHING applies to the next command or transaction only. A postponed command keeps
        # the flag for its retry.
        if tracking is not None:
            tracking.turned, tracking.turns_next = tracking.turns_next, False
        self._dispatch(session, command)
        if tracking is not None and session.postponed:
            tracking.turns_next = tracking.turned

    def _dispatch(self, session: Connection, command: Command) -> None:
        spec = find(self.table, command)
        error = self.admission.validation_error(session, command, spec)
        if spec is not None:
            session.last_command = spec.name
            if error is None and self.scripts.busy and "allow_busy" not in spec.flags:
                error = self.scripts.busy_error()
            if error is not None:
                self.statistics.by_name[spec.name].rejected += 1
            elif self.pauses.postpone_if_paused(session, command, spec):
                return
        if session.queued is not None and not (
            spec is not None and spec.has_valid_arity(command) and spec.name in NEVER_QUEUED
        ):
            self._queue_in_transaction(session, command, spec, error)
        elif error is not None and session.queued is not None and session.last_command == "EXEC":
            self.transactions.end(session)
            session.reply(exec_abort_error(error))
        elif error is not None:
            session.reply(error)
        else:
            assert spec is not None
            self._execute_validated(session, command, spec)

    def _execute_validated(
        self, session: Connection, command: Command, spec: CommandSpec[Any]
    ) -> None:
        if spec.name.encode() in self.own:
            self.run_node_command(session, command, spec)
        elif self.scripts.busy:
            session.reply(self.scripts.handle_while_busy(spec.name))
        elif spec.name == "PING" and session.in_subscriber_mode:
            session.reply([b"pong", command[1] if len(command) > 1 else b""])
        else:
            self.execution.execute(session, command, spec)

    def run_node_command(
        self, session: Connection, command: Command, spec: CommandSpec[Any] | None = None
    ) -> None:
        """Execute a command that the node implements itself, not the engine."""
        spec = spec or find(self.table, command)
        assert spec is not None
        began, self.statistics.last_error = self.host.spent_ns(), None
        spec.run(self, session, command)
        if not session.postponed:
            error = None if spec.name == "EXEC" else self.statistics.last_error
            self.activity.record_command(session, spec, command, began, error)
            if self.activity.monitors:
                self.activity.feed_monitors(session.address(), spec, command)

    def _queue_in_transaction(
        self,
        session: Connection,
        command: Command,
        spec: CommandSpec[Any] | None,
        error: Error | None,
    ) -> None:
        """Queue a command after MULTI, or abort the transaction."""
        if error is None and spec is not None:
            error = NOT_ALLOWED if "no_multi" in spec.flags else None
            error = error or self.admission.routing_error(session, command, spec)
        if error is CLUSTERDOWN and self.admission.postpone_if_lease_in_doubt(session, command):
            return
        if error is CLUSTERDOWN:
            sometimes("a transaction lost its primary before EXEC")
        session.reply(self.transactions.queue(session, command, error))
        if error is CLUSTERDOWN:
            session.close()

    # --- events from the shard

    def wait_for(self, position: int, then: Callable[[int], None]) -> None:
        self._commit_waiters.setdefault(position, []).append(then)

    def on_commit(self, position: int) -> None:
        before, self.committed = self.committed, position
        if position < before:
            raise InvariantViolation(
                f"the number of committed entries decreased from {before} to {position}"
            )
        waiters = self._commit_waiters
        if waiters:
            for each in range(before + 1, position + 1):
                for then in waiters.pop(each, ()):
                    then(position)
        if self.front is not None:
            self.front.core.release(position)

    def reclaim_held_replies(self) -> None:
        """Move the replies held by the native fast path back to their sessions."""
        for session in list(self.sessions.values()):
            if session.front is not None:
                session.front.recall()

    def on_entry_applied(self, outcome: Outcome) -> None:
        self.execution.signal_modified_keys(outcome.writes)
        if self.caches.clients:
            self.caches.invalidate_written_keys(None, outcome)
        if self.blocking.ready:
            self.blocking.schedule_ready_keys()

    def deliver_entry_messages(self, outcome: Outcome) -> None:
        events = keyspace_notifications(outcome.events, self.settings.notify_keyspace_events)
        self.channels.deliver([*outcome.messages, *events])

    def on_messages_skipped(self) -> None:
        """Disconnect subscribers: they would miss messages without knowing it."""
        for session in list(self.sessions.values()):
            if session.subscriptions:
                session.abort()

    def on_replica_positions(self, positions: Mapping[str, int]) -> None:
        self.mover.update_follower_positions(positions)
        nodes = self.cluster.nodes_of(self.context.shard)
        self.waits.update_replica_positions(
            {name: n for name, n in positions.items() if name in nodes}
        )

    def on_topology_change(self) -> None:
        self.shard.on_role_change()
        self.news.announce_change()
        self.caches.check()

    def on_demotion(self) -> None:
        """End the commands that were waiting on this node as the primary.

        Clients in WAIT or with uncommitted replies are disconnected, because their outcome is
        unknown. Clients blocked on a key receive an error, because their commands did not execute.
        """
        self.admission.serving = False
        self.mover.on_demotion()
        self.waits.positions = {}
        self.reclaim_held_replies()
        self._commit_waiters.clear()
        for session in list(self.sessions.values()):
            # The data may be rebuilt, so every WATCH must fail.
            session.touched = session.touched or bool(session.watched)
            if session.parked or session in self.waits:
                sometimes("a demotion disconnected a client that waited for a commit")
                session.abort()
            elif self.blocking.remove(session) is not None:
                sometimes("a demotion ended a blocking command")
                session.reply(UNBLOCKED)
                session.unblock()
        self.caches.check()

    # --- planned failover and shutdown

    def start_planned_failover(self, successor: str | None) -> None:
        """Stop serving and release the lease to `successor`, or to any node if that is None."""
        self.admission.serving = False
        was_primary = self.shard.stop_serving()
        self.mover.on_demotion()
        self.caches.check()
        if was_primary:
            self._handover_task = asyncio.get_running_loop().create_task(
                self.shard.release_lease(successor)
            )

    def shut_down(self) -> None:
        """Exit gracefully: commit pending writes and hand over to the most up-to-date replica."""
        sometimes("a node shut down gracefully")
        positions, self._handover_task = self.waits.positions, None
        self.start_planned_failover(max(positions, key=lambda name: positions[name], default=None))

        async def exit_after_handover(handing_over: asyncio.Task[Any] | None) -> None:
            if handing_over is not None:
                await handing_over
            raise SystemExit(0)

        self._handover_task = asyncio.get_running_loop().create_task(
            exit_after_handover(self._handover_task)
        )
