"""Turns recorded frames into the operations of a history.

Each connection is tracked separately (`reply_matching`, `sessions`). Its operations are collected
(`collector`) until the last frame, because only then is it known which keys belong together and
which replies the application received. With a streaming check, most operations are verified while
they are read and are not collected (`sampling`).
"""

import math
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.client import WriteConcern
from harness.errors import HistoryError
from harness.history.event_types.observations import BlindSpot
from harness.history.events import NodeRole
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.history.session_continuity import SessionContinuity
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.activity.connection import (
    ConnectionActivity,
    FinalReadActivity,
)
from harness.plugins.applications.recording.activity.items import Clocks
from harness.plugins.applications.recording.activity.tracker import ActivityTracker
from harness.plugins.applications.recording.collector import OperationCollector
from harness.plugins.applications.recording.command_classes import SCRIPT_CALLS
from harness.plugins.applications.recording.continuity.connection import ConnectionContinuity
from harness.plugins.applications.recording.continuity.tracker import ContinuityTracker
from harness.plugins.applications.recording.final_read import FUNCTIONS
from harness.plugins.applications.recording.frames import (
    DELIVERED,
    HEAD_BYTES,
    REPLY,
    REQUEST,
    Batch,
)
from harness.plugins.applications.recording.locks.connection import ConnectionLocks
from harness.plugins.applications.recording.locks.effects import Client
from harness.plugins.applications.recording.locks.summary import lock_usage
from harness.plugins.applications.recording.locks.tracker import LockTracker
from harness.plugins.applications.recording.memory_budget import MAX_BYTES, MemoryBudget
from harness.plugins.applications.recording.monitor import (
    END_NS,
    Monitor,
    MonitoredConnection,
    Restart,
)
from harness.plugins.applications.recording.ordering import (
    Operations,
    group_by_keys,
    groups_needing_full_values,
)
from harness.plugins.applications.recording.positions import ConnectionProbes, EpochLog
from harness.plugins.applications.recording.records import (
    ANY,
    RecordedOperation,
    pseudo_key_numbers,
)
from harness.plugins.applications.recording.reply_matching import Exchange, ReplyMatcher
from harness.plugins.applications.recording.roles import (
    Primaries,
    mark_replica_reads,
    replica_would_refuse,
)
from harness.plugins.applications.recording.sampling import Sampler, StreamingCheck
from harness.plugins.applications.recording.scope import databases_with_unnamed_keys
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.sessions import Session
from harness.plugins.applications.recording.values import LongValueResolver
from harness.redis.resp import Command, unpack_all

# The maximum number of unknown commands, and of reasons for untracked connections, that the traffic
# summary lists.
MAX_SUMMARY_ITEMS: Final = 20
# The maximum length of a reason why a connection could not be tracked.
MAX_REASON_CHARS: Final = 80
# The error of operations whose replies are discarded because the recording is incomplete.
UNSEEN: Final = "another connection could not be followed from then on"
# The longest time for which verification during reading waits for a command's reply.
MAX_LAG_NS: Final = 500_000_000
_SCRIPT_REFUSALS: Final = (b"-NOSCRIPT", b"-MOVED", b"-LOADING", b"-CLUSTERDOWN", b"-BUSY")
Calls = Counter[tuple[str, bytes]]  # Counts of commands, by (node, command name).
# Reads back the written keys after the application has ended, and returns that traffic in the
# recording's format. Takes the (database, key) pairs and a connection number.
FinalRead = Callable[[Sequence[tuple[int, bytes]], int], Iterable[Batch]]


def no_final_read(written: Sequence[tuple[int, bytes]], number: int) -> Iterable[Batch]:
    """Return no frames: the default for a recording without a final read."""
    return ()


class Recording(NamedTuple):
    """The interpreted traffic of an application.

    Attributes:
        operations: The operations for the history.
        seen: The summary of the traffic that the history stores.
        executed: How often each node executed each command, by (node, command name).
        unanswered: How often else each node may have counted each command as executed, mostly
            because it got no reply.
        keys: The (database, key) pairs that were used; None if scripts may have used any key.
        cut: The history time in ns at which the memory limit truncated the recording, if it did.
        verified_keys: The written keys for which the history has only a sample of the operations.
        activity: The summary for the client-side checks.
        blind_spots: What the summaries lack.
        continuity: The summary of the reconnections.
        unmonitored: The commands that may have run before MONITOR resumed after each restart.
    """

    operations: Operations
    seen: TrafficSeen
    executed: Calls
    unanswered: Calls
    keys: Sequence[tuple[int, bytes]] | None
    cut: int | None = None
    verified_keys: Sequence[tuple[int, bytes]] = ()
    activity: ClientActivity = ClientActivity()
    blind_spots: Sequence[BlindSpot] = ()
    continuity: SessionContinuity = SessionContinuity()
    unmonitored: Mapping[Restart, Calls] = {}


class _Connection:
    """The state of one recorded connection while the recording is read.

    Attributes:
        conversation: Matches the connection's replies with its commands.
        monitored: The connection's lines in the MONITOR output, if its node was monitored.
        activity: Summarizes the connection for the client-side checks, if they concern it.
        continuity: Tracks the connection's session state for those checks.
        locks: Tracks the connection's locks for those checks.
        probes: Gives the connection's writes their positions.
        counted_until: Later commands are missing from the last counts of the connection's server.
    """

    def __init__(
        self, session: Session, reader: _RecordingReader, activity: ConnectionActivity | None
    ) -> None:
        self.conversation = ReplyMatcher(self._on_exchange)
        self.activity = activity
        if activity is not None:
            self.conversation.on_subscription = self._on_subscription
            self.conversation.on_push = activity.message
        self.continuity: ConnectionContinuity | None = None
        self.locks: ConnectionLocks | None = None
        self.monitored: MonitoredConnection | None = None
        self.counted_until = END_NS
        self.time = 0  # timestamp of the connection's latest frame
        self.next_reply_is_injected = self.is_drained = self.is_closed_by_server = False
        self.probes = ConnectionProbes(reader.epochs, session.node)
        self._session, self._reader = session, reader
        self._operations = reader.collected.operations
        self._check = None if reader.sampler is None else reader.sampler.check
        # Operations whose replies the application has not received yet, with the reply's number.
        self._undelivered: deque[tuple[int, RecordedOperation]] = deque()
        self._queued_scripts: list[Command] = []
        self._restarts = [each for each in reader.unmonitored if each.node == session.node]

    def mark_delivered(self, replies: int) -> None:
        """Record that the application has received the first `replies` replies."""
        while self._undelivered and self._undelivered[0][0] <= replies:
            self._undelivered.popleft()
        if self._reader.sampler is not None:
            self._reader.sampler.mark_delivered(self._session.number, replies)

    def end(self) -> None:
        """Finish the pending commands, and mark the replies that the application never received."""
        answered = len(self._operations)
        # A server that does not answer probes may be a proxy, whose backend can still execute the
        # commands.
        is_closed = self.is_closed_by_server and self.probes.has_answer
        if self.locks is not None:
            self.locks.is_closed_by_server = is_closed
        self.conversation.on_close()
        for unanswered in self._operations[answered:]:
            unanswered.is_closed = is_closed
        if self.activity is not None:
            self.activity.closed(self.time)
        if self.continuity is not None:
            self.continuity.closed()
        for _, recorded in self._undelivered:
            recorded.heard = False
        self._undelivered.clear()
        if self._reader.sampler is not None:
            self._reader.sampler.on_closed(self._session)
        if self.monitored is not None:
            self.monitored.close()

    def _on_subscription(self, name: bytes, channel: bytes, time: int, requested: bool) -> None:
        if self.activity is not None:
            self.activity.subscription(name, channel, time, requested)
        if self.continuity is not None:
            self.continuity.subscription(name, channel, time)

    def _on_exchange(self, exchange: Exchange) -> None:
        reply, monitored = exchange.reply, self.monitored
        if reply is None:
            executed_ns, exchange.returned = exchange.returned, self.time
            exchange.injected = self.is_drained and not exchange.silent
        elif self.next_reply_is_injected:
            executed_ns, exchange.injected = exchange.returned, True
            self.next_reply_is_injected = False
        elif monitored is None:
            executed_ns = exchange.returned
        else:
            executed_ns = monitored.executed_ns(exchange)
        if self._restarts:
            self._count_unmonitored(exchange)
        if (exchange.name in SCRIPT_CALLS or self._queued_scripts) and monitored is not None:
            self._attach_script_traces(monitored, exchange)
        if self._check is not None:
            self._check.executed_ns = executed_ns
            if self.conversation.pending and reply is not None:
                self._check.pipelined_ns = exchange.returned
        if exchange.called <= self.counted_until:
            if reply is not None and reply[0] not in b"-!":
                self._reader.executed[self._session.node, exchange.name] += 1
            elif reply is None or _may_count_as_success(exchange.name, reply):
                self._reader.unanswered[self._session.node, exchange.name] += 1
        activity = self.activity
        if activity is not None and (
            reply is None
            or exchange.returned >= activity.skip_until.get(exchange.name, 0)
            or activity.sightings.wanted
            or reply[0] in b"-!"
        ):
            activity.exchange(exchange, self._session.database)
        if self.continuity is not None:
            self.continuity.exchange(exchange, self._session.database)
        if self.locks is not None:
            self.locks.exchange(exchange, self._session.database)
        recorded = self._operations
        previous_count = len(recorded)
        self._session.process_exchange(exchange)
        if len(recorded) > previous_count and reply is not None:
            added = recorded[previous_count:]
            self._undelivered.extend((exchange.number, each) for each in added)
            self.probes.add(exchange, added, None if monitored is None else executed_ns)

    def _count_unmonitored(self, exchange: Exchange) -> None:
        has_ended = exchange.reply is not None or self.is_closed_by_server
        for restart in self._restarts:
            if has_ended and exchange.returned < restart.since_ns:
                break
            if exchange.called <= restart.until_ns:
                self._reader.unmonitored[restart][restart.node, exchange.name] += 1

    def _attach_script_traces(self, monitored: MonitoredConnection, exchange: Exchange) -> None:
        """Attach the commands that scripts executed, according to MONITOR, to their call.

        For script calls in a transaction, they are attached to the EXEC.
        """
        reply = exchange.reply
        if exchange.name in SCRIPT_CALLS:
            if reply == b"+QUEUED\r\n" or (reply is None and self._session.in_transaction):
                self._queued_scripts.append(exchange.words)
            elif not exchange.injected:  # it would take the trace of an identical later call
                exchange.traces = monitored.traces(exchange, [exchange.words])
        elif exchange.name in (b"EXEC", b"DISCARD", b"RESET"):
            calls, self._queued_scripts = self._queued_scripts, []
            may_have_run = reply is None or (reply[:1] == b"*" and reply[1:2] != b"-")
            if exchange.name == b"EXEC" and may_have_run:
                exchange.traces = monitored.traces(exchange, calls)


def _may_count_as_success(name: bytes, error: bytes) -> bool:
    """Return whether some version of Redis omits an error from the command's `failed_calls`."""
    if name in SCRIPT_CALLS:
        return not error.startswith(_SCRIPT_REFUSALS)
    return error.startswith(b"-UNBLOCKED")


class _RecordingReader:
    """Reads a recording file once, and passes each frame to its connection.

    Attributes:
        opened: When each connection was opened, and to which node.
        lost: How many connections could not be tracked to their end, by reason.
        until: The time from which the recording is incomplete, because a connection could not be
            tracked or the memory limit was reached; None if it is complete.
        truncated_at: The time at which the memory limit was reached; None if it was not.
        activity: Summarizes the clients' activity; None if an earlier pass has done that.
        in_final_read: Whether new connections belong to the harness's final read.
        last_polls: See `operations`.
    """

    def __init__(
        self,
        server: Server,
        monitor: Monitor | None,
        check: StreamingCheck | None,
        commands: int,
        epochs: EpochLog,
        concern: WriteConcern | None,
    ) -> None:
        self.epochs = epochs
        self.collected = OperationCollector(server)
        self.sampler: Sampler | None = None
        if check is not None:
            self.sampler = Sampler(check, self.collected, commands, has_concern=concern is not None)
        self.opened: dict[int, tuple[int, str]] = {}
        self.commands = 0
        self.lost: Counter[str] = Counter()
        self.executed: Calls = Counter()
        self.unanswered: Calls = Counter()
        self.unmonitored = {each: Calls() for each in (monitor.restarts if monitor else ())}
        self.until: int | None = None
        self.truncated_at: int | None = None
        self.activity: ActivityTracker | None = None
        self.continuity = ContinuityTracker()
        self.locks = LockTracker()
        self.in_final_read = False
        self.last_polls: Sequence[tuple[str, int]] = ()
        self._monitor = monitor
        self._open: dict[int, _Connection] = {}
        self._at = 0  # file offset of the next frame

    @property
    def must_restart(self) -> bool:
        """Whether the recording must be read again, because one-pass verification has failed."""
        return self.sampler is not None and (self.sampler.check.gave_up or self.until is not None)

    def read(self, path: Path, max_bytes: int) -> None:
        budget, retained = MemoryBudget(max_bytes), self.collected.operations
        for batch in frames.read_batches(path):
            if self.sampler is None:
                frames_in_budget = budget.charge(batch)
            else:
                frames_in_budget = len(batch.data) if len(retained) < budget.operations else 0
            if frames_in_budget < len(batch.data):
                if frames_in_budget:
                    self.process_batch(
                        Batch(
                            batch.kind, batch.connection, batch.time, batch.data[:frames_in_budget]
                        )
                    )
                self.truncate_at(batch.time)
                return
            self.process_batch(batch)
            if batch.kind == DELIVERED and self.must_restart:
                return

    def process_batch(self, batch: Batch) -> None:
        offset, kind, time = self._at, batch.kind, batch.time
        connection = self._open.get(batch.connection)
        if kind == REQUEST and connection is not None:
            connection.time, add_request = time, connection.conversation.on_request
            self.commands += len(batch.data)
            for data, args in zip(batch.data, unpack_all(batch.data), strict=True):
                if args:
                    add_request(args, time, offset)
                offset += HEAD_BYTES + len(data)
            self._at = offset
            return
        self._at = offset + HEAD_BYTES * len(batch.data) + sum(map(len, batch.data))
        if kind == REPLY and connection is not None:
            connection.time, conversation = time, connection.conversation
            for data in batch.data:
                conversation.on_reply(data, time)
                if conversation.lost is not None:
                    self._stop_tracking_connection(batch, conversation.lost)
                    return
        else:
            for data in batch.data:
                self._process_connection_event(batch, data)

    def _process_connection_event(self, batch: Batch, data: bytes) -> None:
        kind, connection = batch.kind, self._open.get(batch.connection)
        if connection is None:  # the connection is either new or no longer tracked
            if kind == frames.OPENED:
                self._open_connection(batch, data.decode())
            elif kind == frames.REFUSED and self.activity is not None:
                self.activity.refused(data.decode(), batch.time)
            elif kind == frames.UNOBSERVED and self.activity is not None:
                self.activity.refuses_unobserved(data.decode(), batch.time)
            return
        if kind == frames.POSITION:
            connection.probes.on_reply(data, batch.time)
            return
        connection.time = batch.time
        if connection.activity is not None:
            connection.activity.event(kind, data, batch.time)
        if connection.continuity is not None:
            connection.continuity.event(kind, data, batch.time)
        if connection.locks is not None:
            connection.locks.event(kind, data, batch.time)
        if kind == DELIVERED:
            connection.mark_delivered(int.from_bytes(data, "little"))
            self._advance_check(batch.time)
        elif kind == frames.PORT:
            since, node = self.opened[batch.connection]
            later = (ns for polled, ns in self.last_polls if polled == node and ns > batch.time)
            connection.counted_until = min(later, default=END_NS)
            if self._monitor is not None:
                connection.monitored = self._monitor.connection(node, data, since)
        elif kind == frames.INJECTED and data == frames.INJECTED_ERROR:
            connection.next_reply_is_injected = True
        elif kind == frames.INJECTED and data == frames.INJECTED_DRAINED:
            connection.is_drained = True
        elif kind == frames.SERVER_CLOSED:
            connection.is_closed_by_server = True
        elif kind == frames.LOST:
            self._stop_tracking_connection(batch, data.decode())
        elif kind == frames.CLOSED:
            self._open.pop(batch.connection).end()

    def _advance_check(self, now_ns: int) -> None:
        """Verify the queued operations that no still unanswered command can have preceded.

        A command whose reply is more than `MAX_LAG_NS` late is not waited for.
        """
        if self.sampler is not None and self.sampler.check.is_due():
            until = now_ns
            if self._monitor is not None:
                until = max(self._monitor.earliest_unanswered_ns(now_ns), now_ns - MAX_LAG_NS)
            self.sampler.check.execute_until(until)

    def _open_connection(self, batch: Batch, node: str) -> None:
        self.opened[batch.connection] = batch.time, node
        session = Session(batch.connection, node, self.sampler or self.collected)
        activity: ConnectionActivity | None = None
        source = None
        if self.activity is not None and self.in_final_read:
            activity = FinalReadActivity(self.activity)
        elif self.activity is not None:
            source = self.activity.attempted(batch.connection, node, batch.time)
            activity = None if source is None else ConnectionActivity(self.activity, source)
        connection = self._open[batch.connection] = _Connection(session, self, activity)
        if source is not None:
            client = Client(source.number, node, source.shard)
            connection.locks = ConnectionLocks(self.locks, client, self.collected.scripts)
        if self.activity is not None and not self.in_final_read:
            connection.continuity = ConnectionContinuity(
                self.continuity, session.number, batch.time
            )

    def _stop_tracking_connection(self, batch: Batch, reason: str) -> None:
        connection = self._open.pop(batch.connection)
        connection.end()
        # A replica's connection sends no writes, so the recording is complete without it.
        if not connection.conversation.replicates:
            self.lost[reason] += 1
            self.until = batch.time if self.until is None else self.until

    def truncate_at(self, time: int) -> None:
        """Record that the memory limit was reached at `time`, so that later operations are
        ignored."""
        self.truncated_at = time
        self.until = time if self.until is None else self.until

    def end(self) -> None:
        for connection in self._open.values():
            if connection.activity is not None:
                connection.activity.left_open()
            connection.end()
        self._open.clear()
        if self.sampler is not None:
            self.sampler.finish()


def operations(
    path: Path,
    *,
    since: Callable[[int], int],
    ahead_ms: float,
    server: Server,
    primaries: Primaries = (),
    said: Sequence[NodeRole] = (),
    whole: bool = False,
    last: FinalRead = no_final_read,
    most_bytes: int = MAX_BYTES,
    monitor: Callable[[], Monitor | None] = lambda: None,
    check: StreamingCheck | None = None,
    commands: int = 0,
    concern: WriteConcern | None = None,
    shards: Mapping[str, str] | None = None,
    epochs: EpochLog | None = None,
    last_polls: Sequence[tuple[str, int]] = (),
) -> Recording:
    """Read a recording file and return its operations.

    The file is read again for long values whenever the operations are iterated.

    Args:
        since: Converts a time of the recorder's clock to history time, in ns.
        ahead_ms: How far the server's wall clock is ahead of the recorder's clock.
        primaries: The known changes of each shard's primary, in history time.
        said: The roles that the nodes reported.
        whole: Whether to store long values in full, instead of as digests.
        last: Returns the frames of the final read, given the written (database, key) pairs and a
            new connection number. `ANY` stands for undeclared keys that scripts may have written.
        most_bytes: The memory limit of the check. Commands beyond it are omitted.
        monitor: Returns the nodes' MONITOR output from its beginning.
        check: Verifies operations while they are read, so that only a sample is stored.
        commands: The approximate number of commands in the recording; used with `check`.
        concern: The write concern whose unconfirmed writes are marked; see `waits`.
        shards: The shard of each node; see `ActivityTracker`.
        epochs: The epochs that the harness observed itself. Those of the probes are added.
        last_polls: The node and the time of the last counts of each former primary. Its later
            commands are omitted from `Recording.executed` and `Recording.unanswered`.

    Raises `HistoryError` if the file cannot be read or written.
    """

    epoch_log, clocks = epochs or EpochLog(shards or {}), Clocks(since, ahead_ms * 1e6)
    first_final_connection = math.inf

    def read(check: StreamingCheck | None, *, summarize: bool = False) -> _RecordingReader:
        reader = _RecordingReader(server, monitor(), check, commands, epoch_log, concern)
        reader.last_polls = last_polls
        reader.activity = ActivityTracker(server, shards or {}, clocks) if summarize else None
        if reader.sampler is not None:
            reader.sampler.first_final_connection = first_final_connection
        reader.read(path, most_bytes)
        return read(None, summarize=summarize) if reader.must_restart else reader

    reader = read(check, summarize=True)
    first_final_connection = max(reader.opened, default=0) + 1
    # If the recording is incomplete, later operations are not checked, so reading back the written
    # keys would be useless.
    if reader.until is None:
        _append_final_read(path, reader, last, first_final_connection)
    reader.end()
    assert reader.activity is not None
    activity = reader.activity.summary(since, whole=reader.until is None)
    activity = replace(activity, locks=lock_usage(reader.locks, since))
    blind_spots = list(reader.activity.blind_spots(activity, since))
    continuity = reader.continuity.summary(since)
    blind_spots += reader.continuity.blind_spots()
    if reader.sampler is not None:
        check = reader.sampler.check
        if check.finish() or reader.must_restart:
            reader = read(None if reader.must_restart else check)
            reader.end()
    recording = _assemble(path, reader, since, ahead_ms, primaries, said, concern, whole=whole)
    return recording._replace(activity=activity, blind_spots=blind_spots, continuity=continuity)


def _assemble(
    path: Path,
    reader: _RecordingReader,
    since: Callable[[int], int],
    ahead_ms: float,
    primaries: Primaries,
    said: Sequence[NodeRole],
    concern: WriteConcern | None,
    *,
    whole: bool,
) -> Recording:
    """Return the recording that `reader` has read. For the arguments, see `operations`."""
    collected, sampler = reader.collected, reader.sampler
    recorded = group_by_keys(collected)
    if reader.until is not None:
        recorded = _truncate_operations(recorded, reader.until)
    needs_primary = partial(replica_would_refuse, collected.server, collected.scripts)
    mark_replica_reads(recorded, reader.opened, primaries, said, since, needs_primary)
    uncounted = (op for op in recorded if sampler is None or op.at not in sampler.restored)
    waits = concern and collected.waits.mark_unconfirmed(concern, uncounted, primaries, since)
    full_groups = groups_needing_full_values(collected.keys, recorded)
    values = LongValueResolver(path, full_groups, whole=whole)
    sampled = sampler.sampled if sampler else ()
    seen = replace(
        _traffic_summary(reader, collected),
        waits=waits,
        epochs=reader.epochs.in_history_time(since),
        unmeasured=reader.epochs.unmeasured,
    )
    pseudo_keys = pseudo_key_numbers(collected.keys)
    scripts_wrote_anywhere = not _written_keys(collected).isdisjoint(pseudo_keys)
    return Recording(
        Operations(recorded, collected.keys, values, since, ahead_ms, sampled),
        seen,
        reader.executed,
        reader.unanswered,
        None if scripts_wrote_anywhere else collected.keys.names,
        None if reader.truncated_at is None else since(reader.truncated_at),
        sampler.check.written() if sampler else (),
        unmonitored=reader.unmonitored,
    )


def _written_keys(collected: OperationCollector) -> set[int]:
    return {key for op in collected.operations if op.writes for key in op.keys}


def _append_final_read(
    path: Path, reader: _RecordingReader, final_read: FinalRead, number: int
) -> None:
    """Read back the written keys, append the frames to the recording, and process them.

    `number` is that of the first new connection.
    """
    collected = reader.collected
    names = [
        collected.keys.names[key]
        for key in sorted(_written_keys(collected) - pseudo_key_numbers(collected.keys))
    ]
    reader.in_final_read = True
    if reader.sampler is not None:
        reader.sampler.check.in_final_read = True
        reader.sampler.first_final_connection = number
        names = list(dict.fromkeys([*names, *reader.sampler.check.written()]))
    names += [(database, ANY) for database in databases_with_unnamed_keys(collected)]
    if collected.asked["FUNCTION"]:
        names.append((0, FUNCTIONS))
    try:
        with path.open("ab") as file:
            for batch in final_read(names, number):
                frames.write_batch(file, batch)
                reader.process_batch(batch)
    except OSError as e:
        raise HistoryError(f"cannot write {path}: {e.strerror or e}") from e


def _truncate_operations(recorded: list[RecordedOperation], time: int) -> list[RecordedOperation]:
    """Return the operations invoked before `time`, and discard the replies after it.

    Later replies may reflect writes that were not recorded.
    """
    for op in recorded:
        if op.returned >= time and op.type == "ok":
            op.type, op.error = ("info" if op.writes else "fail"), UNSEEN
    return [op for op in recorded if op.called < time]


def _traffic_summary(reader: _RecordingReader, collected: OperationCollector) -> TrafficSeen:
    writers: set[int] = set()
    written: set[int] = set()
    unknown: dict[str, set[int]] = {}
    sampler = reader.sampler
    verified = None if sampler is None else sampler.verified()
    for op in collected.operations:
        if op.type != "ok" or not op.writes:
            continue
        writers.add(op.connection)
        if sampler is not None and op.at in sampler.sampled:
            continue
        written.update(op.keys)
        if op.f == "other":
            unknown.setdefault(str(op.words[0]).upper(), set()).update(op.keys)
    written -= pseudo_key_numbers(collected.keys)
    return TrafficSeen(
        connections=len(reader.opened),
        whole=reader.until is None,
        commands=reader.commands,
        idle=len(reader.opened) - len(writers),
        asked=dict(collected.asked.most_common()),
        written=len(written) + (len(sampler.check.written()) if sampler else 0),
        verified=verified,
        unknown={name: len(unknown[name]) for name in sorted(unknown)[:MAX_SUMMARY_ITEMS]},
        unmodelled_reads=sorted(collected.unmodelled_reads),
        scripts=dict(collected.scripts.texts),
        lost={
            reason[:MAX_REASON_CHARS]: count
            for reason, count in reader.lost.most_common(MAX_SUMMARY_ITEMS)
        },
    )
