"""WATCH and EXEC. A transaction is one log entry, so it commits atomically."""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from harness.host import Host
from harness.points import sometimes
from harness.redis.resp import NIL_ARRAY, OK, Command
from targets.engine.protocol import NEVER_MS, Engine, Outcome
from targets.engine.table import CommandSpec, find
from targets.memorydb_py.node.access.enforcement import AclEnforcer
from targets.memorydb_py.node.admission import AdmissionControl
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.servers.engine_queue import EngineSteps, EngineWorkQueue
from targets.servers.transactions import ABORTED, Transactions, exec_abort_error


class TransactionNode(Protocol):
    """The part of a node that `TransactionExecutor` uses."""

    host: Host
    engine: Engine
    settings: Settings
    shard: Shard
    table: Mapping[bytes, CommandSpec[Any]]
    own: Mapping[bytes, CommandSpec[Any]]
    admission: AdmissionControl
    execution: Execution
    transactions: Transactions
    blocking: Blocking
    guard: AclEnforcer
    sessions: dict[int, Connection]

    def time_ms(self) -> int: ...

    def end(self, session: Connection) -> None: ...

    def run_node_command(self, session: Connection, command: Command) -> None: ...


class TransactionExecutor:
    """Executes transactions."""

    def __init__(self, node: TransactionNode, lane: EngineWorkQueue) -> None:
        self._node = node
        self._tracker = node.shard.tracker
        self._engine_queue = lane

    def _watch_time_ms(self) -> int:
        """Return the time against which the expiry of watched keys is checked.

        A replica ignores its clock: a key stays visible until the primary's DEL arrives.
        """
        return NEVER_MS if self._node.shard.role == "replica" else self._node.time_ms()

    def watch(self, session: Connection, keys: Sequence[bytes]) -> None:
        self._node.transactions.watch(session, keys, self._watch_time_ms())
        if any(key in self._tracker.dirty for key in keys):
            sometimes("a key was watched while its last change was not committed")
        session.reply(OK, self._tracker.wait_position(keys))

    def exec(self, session: Connection) -> None:
        """Execute the session's transaction as one entry of the log."""
        node = self._node
        if not node.admission.admits_transaction(session):
            return
        commands, watched, aborted, touched = node.transactions.take_for_exec(
            session, self._watch_time_ms()
        )
        if aborted:
            sometimes("EXEC refused a transaction with a command that could not be queued")
            session.reply(ABORTED)
            return
        error = node.admission.transaction_error(session, commands, watched)
        if error is not None:
            sometimes("EXEC refused a transaction as a whole")
            exec_error = error if error.code == "MOVED" else exec_abort_error(error)
            node.admission.reject(session, (b"EXEC",), error, exec_error)
        else:
            self._engine_queue.do(
                self._abort_for_watch(session, watched)
                if touched
                else self._execute_queued_commands(session, commands, watched)
            )
            if self._engine_queue.busy:
                session.block()

    def _abort_for_watch(self, session: Connection, watched: Sequence[bytes]) -> EngineSteps:
        """Reply nil, which reveals that a watched key changed, once that change is committed."""
        sometimes("WATCH ended a transaction")
        node, progress, time_ms = self._node, self._node.shard.progress, self._watch_time_ms()
        generation = progress.generation
        # An expiry becomes durable only as a deletion, which a read of the key causes.
        if expired := [key for key in watched if node.engine.keys.is_expired(key, time_ms)]:
            context = node.execution.current_context()
            outcome = yield node.engine.execute((b"EXISTS", *expired), context)
            if progress.generation != generation:
                session.abort()
                return
            outcome.events = [event for event in outcome.events if event.name != b"keymiss"]
            node.execution.log_outcome(None, outcome)
        session.record_position(node.shard.appends.last_write)
        session.reply(NIL_ARRAY, self._tracker.wait_position(watched))
        if session.blocked:  # the engine replied asynchronously
            session.unblock()
        yield from node.blocking.serve_ready_keys()

    def _execute_queued_commands(
        self, session: Connection, commands: Sequence[Command], watched: Sequence[bytes]
    ) -> EngineSteps:
        node, progress = self._node, self._node.shard.progress
        context = node.execution.current_context(room=node.settings.max_record_bytes)
        generation = progress.generation
        combined, replies = Outcome(), []
        session.diverted_position = 0
        last_pause_ns = node.host.spent_ns()
        for command in commands:
            spec = find(node.table, command)
            assert spec is not None, "only known commands are queued"
            refusal = (
                None if session.user.allows_all else node.guard.noperm_error(session, spec, command)
            )
            if refusal is not None:  # an earlier command in this transaction changed the ACLs
                replies.append(refusal)
                continue
            if spec.name.encode() in node.own:
                replies.append(session.capture_reply(type(node).run_node_command, node, command))
                continue
            began = node.host.spent_ns()
            # Many scripts that are each too short to pause would together block lease renewals.
            pause_first = (
                spec.nested and began - last_pause_ns > node.settings.thresholds.script_pause_ns
            )
            if pause_first:
                last_pause_ns = began
            outcome = yield node.execution.run_in_engine(
                session, command, spec, context, pause_first=pause_first
            )
            if progress.generation != generation:
                session.abort()  # the data is being rebuilt, so the transaction's writes are lost
                return
            node.execution.record_command(session, command, spec, began, outcome)
            replies.append(outcome.reply)
            combined.add(outcome)
        # A successful EXEC reveals that the watched keys did not change, so they count as read.
        combined.reads.update(dict.fromkeys(watched))
        after = max(
            self._tracker.wait_position(combined.reads),
            self._tracker.last_uncommitted_position if combined.whole else 0,
            session.diverted_position,
        )
        node.execution.reply_when_committed(session, replies, combined, after)
        # If the client has disconnected, undo any subscriptions that the transaction made since.
        if session.number not in node.sessions:
            node.end(session)
        if session.blocked:  # the engine replied asynchronously
            session.unblock()
        yield from node.blocking.serve_ready_keys()
