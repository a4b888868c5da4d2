"""A node's fast paths: GETs of strings, and requests read by the C++ socket code.

`NodeFastPath` handles requests for `targets.servers.fast_path`. Short single-key commands from idle
connections are admitted as a batch, and executed without the scheduling and queues of their
connections. `Execution.log_outcome` decides what each reply waits for, as usual, and the C++ code
holds the reply. Simulated nodes do not use that code, so tests compare the two paths on real
processes.
"""

from collections import deque
from collections.abc import Callable, Sequence
from copy import copy
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Protocol

from harness.host import Host
from harness.redis.resp import Command, Error, encode
from targets.engine.protocol import DirectStringAccess, Engine
from targets.engine.table import CommandSpec
from targets.memorydb_py.node.admission import AdmissionControl
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.monitoring import CommandMonitoring
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.node.shard import Shard
from targets.memorydb_py.node.tracker import Tracker
from targets.memorydb_py.thresholds import DEFAULTS, Thresholds
from targets.servers.engine_queue import EngineWorkQueue
from targets.servers.fast_path import (
    AVAILABLE,
    MAX_NATIVE_REQUEST_BYTES,
    HeldReplies,
    NativeFastPath,
)
from targets.servers.session import LIMIT_EXEMPT_BYTES, NativeTransport
from targets.servers.statistics import Statistics


class FastGetHandler:
    """Serves GETs directly from the engine's dictionary, bypassing command dispatch."""

    def __init__(
        self,
        host: Host,
        engine: Engine,
        tracker: Tracker,
        statistics: Statistics,
        thresholds: Thresholds = DEFAULTS,
    ) -> None:
        self._thresholds = thresholds
        self._spent_ns = host.spent_ns
        self._strings = engine.strings() if isinstance(engine, DirectStringAccess) else None
        self._tracker = tracker
        self._statistics = statistics

    def serve_gets(self, session: Connection, todo: deque[Command]) -> int:
        """Serve the leading GETs in `todo`; return how many were served.

        Only absent keys and committed strings without a TTL qualify.
        """
        # A reply must not overtake earlier replies that are waiting for the log.
        if self._strings is None or session.parked:
            return 0
        values, expiring = self._strings
        out, dirty = session.out, self._tracker.dirty
        done = misses = size = 0
        began = self._spent_ns()
        max_gets = self._thresholds.gets_per_clock_read
        max_bytes = self._thresholds.reply_batch_bytes
        while todo and done < max_gets and size < max_bytes:
            command = todo[0]
            if command[0] != b"GET" or len(command) != 2 or command[1] in dirty:
                break
            value = values.get(command[1])
            if value is None:
                out.append(encode(None, session.protocol))
                misses += 1
            elif type(value) is bytes and command[1] not in expiring:
                out.append(b"$%d\r\n%s\r\n" % (len(value), value))
                size += len(value)
            else:
                break
            todo.popleft()
            done += 1
        if done:
            session.last_command = "GET"
            self._statistics.by_name["GET"].add(done, self._spent_ns() - began)
        session.out_bytes += size
        self._statistics.misses += misses
        self._statistics.hits += done - misses
        return done


# The last item is whether the command is a SET without options.
FastPathRequest = tuple[Connection, Command, CommandSpec[Any], bool]
# SETs without options: their connections, the commands, and the equivalent MSET.
MergedSets = tuple[Sequence[Connection], Sequence[Command], Command]


class FastPathNode(Protocol):
    """The part of a node that `NodeFastPath` uses."""

    host: Host
    engine: Engine
    settings: Settings
    shard: Shard
    admission: AdmissionControl
    execution: Execution
    activity: CommandMonitoring
    blocking: Blocking
    statistics: Statistics

    @property
    def allows_fast_paths(self) -> bool: ...


class NodeFastPath:
    """Executes the requests that the C++ socket code has parsed; a `FastPathHandler`."""

    def __init__(self, node: FastPathNode, lane: EngineWorkQueue) -> None:
        self._node = node
        self._engine_queue = lane
        self.merge_leading_sets: Callable[[Any], MergedSets] | None = None
        plain = {n: s for n, s in node.engine.commands.items() if s.name in node.admission.plain}
        self._eligible_commands = plain | {name.lower(): spec for name, spec in plain.items()}
        self._set_spec = plain.get(b"SET") if b"MSET" in node.engine.commands else None

    def may_answer(self) -> bool:
        admission = self._node.admission
        free = not self._engine_queue.busy and self._node.allows_fast_paths
        return free and admission.check_lease() and admission.whole

    def handle_events(self, news: Sequence[tuple[Connection, Any]], replies: HeldReplies) -> bool:
        news = news[self._execute_leading_sets(news, replies) :]
        plain, is_brief = self._eligible_commands, self._node.admission.is_brief
        requests: list[FastPathRequest] = []
        for session, command in news:
            spec = plain.get(command[0]) if type(command) is tuple else None
            if spec is not None and session.user.allows_all and not session.closing:
                is_plain_set = spec is self._set_spec and len(command) == 3
                if (is_plain_set or spec.has_valid_arity(command)) and is_brief(command, spec):
                    requests.append((session, command, spec, is_plain_set))
                    continue
            # Execute the collected requests first, to keep the order of arrival.
            self._admit_and_execute(requests, replies)
            requests = []
            # Handling an event outside the fast path may change the node's state, and other
            # clients' sessions.
            _native_transport(session).deliver_event(command)
        self._admit_and_execute(requests, replies)
        if len(requests) < len(news) or not self._node.shard.appends.is_collecting_writes:
            return False
        return all(request[2].write for request in requests)

    def _execute_leading_sets(self, news: Sequence[Any], replies: HeldReplies) -> int:
        """Execute the SETs that begin `news`, which C++ merges; return their number.

        This only saves the loop in `handle_events`. Their connections need no permission check:
        they were idle during the poll, and no command has run since.
        """
        if self.merge_leading_sets is None or not self._can_merge_sets():
            return 0
        sessions, _, _ = merged = self.merge_leading_sets(news)
        if not sessions or not self._admits(len(sessions)):
            return 0
        self._run_admitted(sessions, lambda: self._execute_sets_as_mset(merged, replies), replies)
        return len(sessions)

    def _can_merge_sets(self) -> bool:
        return self._set_spec is not None and not self._node.settings.notify_keyspace_events

    def _admits(self, count: int) -> bool:
        return self.may_answer() and self._node.admission.admits_fast_path_batch(
            count, MAX_NATIVE_REQUEST_BYTES
        )

    def _admit_and_execute(self, requests: Sequence[FastPathRequest], replies: HeldReplies) -> None:
        def execute() -> None:
            for is_plain_set, run in groupby(requests, itemgetter(3)):
                if is_plain_set and self._can_merge_sets():
                    self._execute_sets_as_mset(_merge_sets(list(run)), replies)
                else:
                    self._execute_individually(list(run), replies)

        if requests and self._admits(len(requests)):
            self._run_admitted([request[0] for request in requests], execute, replies)
        else:
            for session, command, *_ in requests:
                _native_transport(session).deliver_event(command)

    def _run_admitted(
        self, sessions: Sequence[Connection], execute: Callable[[], None], replies: HeldReplies
    ) -> None:
        """Call `execute`, which executes one command for each of `sessions`."""
        node = self._node
        try:
            execute()
        except Exception as e:
            # A partly executed command may have changed data that is not in the log.
            node.shard.demote()
            for session in sessions:
                _native_transport(session).fail(e)
        node.statistics.commands += len(sessions)
        node.shard.appends.record_waiting_clients(len(sessions), replies.held())

    def _execute_individually(
        self, requests: Sequence[FastPathRequest], replies: HeldReplies
    ) -> None:
        node = self._node
        # Serving a blocked client between two requests may change the shared context.
        context = copy(node.execution.current_context())
        for session, command, spec, _ in requests:
            if session.closing:
                continue
            session.last_command = spec.name
            session.active_ns = began = node.host.spent_ns()
            outcome: Any = node.engine.execute(command, context)
            reply = outcome.reply
            node.activity.record_command(session, spec, command, began, reply)
            if isinstance(reply, Error):
                node.statistics.error(reply)
            if not spec.write:
                node.execution.count_hits(outcome)
            elif node.activity.script_monitors:
                node.activity.announce_writer(session.address(), command)
            position = node.execution.log_outcome(session, outcome)
            if session.positions is not None and not isinstance(reply, Error):
                session.record_position(node.shard.appends.last_write, wrote=bool(outcome.effects))
            if not session.closing:  # an invalidation may have exceeded its output limit
                _hold_or_send_reply(session, encode(reply, session.protocol), position, replies)
            if node.blocking.ready:
                node.blocking.schedule_ready_keys()

    def _execute_sets_as_mset(self, merged: MergedSets, replies: HeldReplies) -> None:
        """Execute SETs without options as one MSET, and append them as one entry."""
        node, (sessions, commands, mset) = self._node, merged
        began = node.host.spent_ns()
        outcome: Any = node.engine.execute(mset, node.execution.current_context())
        node.statistics.by_name["SET"].add(len(commands), node.host.spent_ns() - began)
        if node.activity.script_monitors:
            for session, command in zip(sessions, commands, strict=True):
                node.activity.announce_writer(session.address(), command)
        # Log the original SETs instead of the MSET. The commands before it are deletions of expired
        # keys.
        outcome.effects[-1:] = commands
        position, hold = node.execution.log_outcome(None, outcome), replies.hold
        for session in sessions:
            session.last_command, session.active_ns, session.written = "SET", began, position
            if session.positions is not None:
                session.record_position(position, wrote=True)
            if not session.closing:
                hold(session.socket, b"+OK\r\n", position)
        if node.blocking.ready:
            node.blocking.schedule_ready_keys()


def _merge_sets(requests: Sequence[FastPathRequest]) -> MergedSets:
    sessions, commands, _, _ = zip(*requests, strict=True)
    return sessions, commands, (b"MSET", *chain.from_iterable(map(itemgetter(1, 2), commands)))


def _hold_or_send_reply(
    session: Connection, reply: bytes, position: int, replies: HeldReplies
) -> None:
    """Send a reply once `position` commits.

    The C++ socket code holds small replies. Large replies go through the session, which counts them
    towards the client's output limit.
    """
    if len(reply) <= LIMIT_EXEMPT_BYTES:
        replies.hold(session.socket, reply, position)
    else:
        session.send(reply, position)
        session.update_idle_state()


def _native_transport(session: Connection) -> NativeTransport:
    assert session.front is not None
    return session.front


def create_native_fast_path(node: FastPathNode, lane: EngineWorkQueue) -> NativeFastPath | None:
    """Create a node's native fast path; None if the platform or engine does not support it."""
    if not AVAILABLE or not isinstance(node.engine, DirectStringAccess):
        return None
    values, expiring = node.engine.strings()
    if type(values) is not dict or type(expiring) is not dict:
        return None
    handler = NodeFastPath(node, lane)
    native = NativeFastPath(values, expiring, node.shard.tracker.dirty, handler, node.statistics)
    handler.merge_leading_sets = native.core.merge_leading_sets
    return native
