"""Places each write in the replication history of its node, from replies to INFO.

The proxy sends `INFO replication` before and after writes, on the application's connection. The two
offsets bound the write. The same replies, and those that the harness samples, also name the history
that each primary continues. For example, n2 reports

    master_replid:b  master_replid2:a  second_repl_offset:501

so it has the history `a` of n1 up to offset 500. A write that n1 executed between the offsets 500
and 540 is not in that history.
"""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.epochs import Epoch
from harness.history.operations import Position
from harness.plugins.applications.recording.aof_lengths import AofLengths
from harness.plugins.applications.recording.frames import CHANGES_PREFIX
from harness.plugins.applications.recording.records import RecordedOperation
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.snapshots import (
    UNCOUNTED_COMMANDS,
    Period,
    Snapshots,
    begun_snapshots,
)
from harness.redis.info import key_counts, number_in, parse_info_fields
from harness.redis.resp import error_text

_CLIENT_POSITION: Final = re.compile(r"([A-Z_|]+)=(\d{1,19})-(\d{1,19})")
# These fields change with most writes, and affect only the offset and the length of the AOF. A
# change of any other field makes the reader interpret the whole reply again.
_PROGRESS_FIELDS: Final = frozenset(
    {
        "aof_buffer_length",
        "aof_current_size",
        "aof_pending_bio_fsync",
        "client_positions",
        "log_committed",
        "log_offset",
        "log_waiting",
        "master_repl_offset",
        "rdb_changes_since_last_save",
        "repl_backlog_first_byte_offset",
        "repl_backlog_histlen",
        *(f"slave{number}" for number in range(16)),
    }
)
_KEYSPACE_HEADING: Final = b"# Keyspace\r"
# A server that returns one of these errors will answer a later probe.
_TRANSIENT_ERRORS: Final = ("BUSY", "LOADING", "NOAUTH", "ERR Can't execute")


class Probe(NamedTuple):
    """A primary's position at one moment. Redis has no offset while it has no backlog."""

    epoch: int
    offset: int | None
    time: int
    snapshots: int | None = None


class _Replication(NamedTuple):
    """The replication state in a reply to INFO; see `Epoch` for the fields."""

    history: str
    offset: int | None
    parent: str | None
    fork: int | None


def _offset_in(fields: Mapping[str, str]) -> int | None:
    if fields.get("log_history"):
        return number_in(fields, "log_offset")
    has_backlog = fields.get("repl_backlog_active") == "1"
    return number_in(fields, "master_repl_offset") if has_backlog else None


def _replication_in(fields: Mapping[str, str]) -> _Replication | None:
    """Return the replication state of Redis or of the reference MemoryDB; None without one."""
    number, offset = partial(number_in, fields), _offset_in(fields)
    if history := fields.get("log_history"):
        parent = fields.get("log_parent_history")
        return _Replication(history, offset, parent, number("log_fork_offset"))
    # Without a run id, a restart could go unnoticed.
    if not (history := fields.get("master_replid")) or not fields.get("run_id"):
        return None
    # `second_repl_offset` is the first offset that is not shared, or -1 without a parent.
    if not (first_own := number("second_repl_offset")):
        return _Replication(history, offset, None, None)
    return _Replication(history, offset, fields.get("master_replid2"), first_own - 1)


def _is_unwritten(fields: Mapping[str, str]) -> bool:
    """Return whether a complete reply to INFO shows that a node has had no data since its start."""
    return (
        fields.get("loading") == fields.get("rdb_changes_since_last_save") == "0"
        and not number_in(fields, "rdb_saves")  # a save resets the count of changes
        and not number_in(fields, "number_of_libraries")
        and not key_counts(fields)
    )


class EpochLog:
    """Collects the epochs of a run. Times are on the recorder's clock.

    Attributes:
        unmeasured: Why some writes have no position; None while all have one.
        has_log: Whether the server is the reference MemoryDB, which supports INFO positions.
    """

    def __init__(self, shards: Mapping[str, str]) -> None:
        """`shards` has the shard of each node."""
        self.unmeasured: str | None = None
        self.has_log = False
        self.aof = AofLengths()
        self.snapshots = Snapshots()
        self._shards = shards
        self._epochs: list[Epoch] = []
        self._numbers: dict[tuple[str, str, str], int] = {}
        # By epoch, when it was first seen empty, and the last probe before its first write. Only
        # earlier observations count, because FLUSHALL also resets the count of changes.
        self._empty_at: dict[int, int] = {}
        self._written_after: dict[int, int] = {}
        self._replica_at: dict[str, list[int]] = {}  # by node, when it was seen as a replica

    def observe(self, node: str, info: bytes, time: int, run_id: str = "") -> Probe | None:
        """Record a reply to INFO, and return its position; None unless the node is a primary.

        `run_id` is needed if the reply has only the section on replication.
        """
        fields = parse_info_fields(info)
        return self.observe_fields(node, fields, time, run_id, is_full=_KEYSPACE_HEADING in info)

    def observe_progress(self, previous: Probe, fields: Mapping[str, str], time: int) -> Probe:
        """Record a later reply that differs from that of `previous` only in `_PROGRESS_FIELDS`."""
        epoch = self._epochs[previous.epoch]
        if time > epoch.until:
            epoch.until = time
        if previous.snapshots is not None and fields.get("loading") != "1":
            self.snapshots.note_count(epoch.process, previous.snapshots, time)
        if fields.get("aof_enabled") == "1":
            self.aof.observe(epoch.process, fields, time)
        return Probe(previous.epoch, _offset_in(fields), time, previous.snapshots)

    def observe_fields(
        self, node: str, fields: dict[str, str], time: int, run_id: str, *, is_full: bool
    ) -> Probe | None:
        """Record a parsed reply, like `observe`. `is_full` is whether it lists the keyspace."""
        fields.setdefault("run_id", run_id)
        # A replica's parent fields describe when it reconnected, not where the history forked.
        if fields.get("role") == "slave":
            self._replica_at.setdefault(node, []).append(time)
            return None
        if (found := _replication_in(fields)) is None:
            self.unmeasured = f"{node} reports no replication id or no run id in INFO"
            return None
        shard = self._shards.get(node, node)
        # Several names may lead to one process, and one name to several processes.
        key = shard if fields["run_id"] else node, fields["run_id"], found.history
        number = self._numbers.setdefault(key, len(self._epochs))
        if number == len(self._epochs):
            self.has_log = "log_history" in fields
            process, history = fields["run_id"], found.history
            self._epochs.append(
                Epoch(node=node, shard=shard, process=process, history=history, since=time, until=0)
            )
        self.aof.observe(fields["run_id"], fields, time)
        self.snapshots.observe(fields["run_id"], fields, time)
        epoch = self._epochs[number]
        if node != epoch.node and node not in epoch.aliases:
            epoch.aliases += (node,)
        epoch.since, epoch.until = min(epoch.since, time), max(epoch.until, time)
        if epoch.parent is None and found.parent is not None:
            epoch.parent, epoch.fork = found.parent, found.fork
        if not run_id and epoch.process and is_full and _is_unwritten(fields):
            self._empty_at[number] = min(time, self._empty_at.get(number, time))
        return Probe(number, found.offset, time, begun_snapshots(fields))

    def note_write(self, after: Probe, node: str) -> None:
        if after.time < self._written_after.get(after.epoch, math.inf):
            self._written_after[after.epoch] = after.time
            epoch = self._epochs[after.epoch]
            epoch.node, epoch.aliases = node, tuple(name for name in epoch.names if name != node)

    def has_moved(self, node: str, probe: Probe, time: int) -> bool:
        """Return whether a name led to a newer primary by `time` than the one that was probed."""
        own = newest = self._epochs[probe.epoch]
        for each in self._epochs:
            if newest.since < each.since <= time and node in each.names:
                newest = each
        return newest.process != own.process

    def note_refusal(self, node: str, error: str) -> None:
        """Record that a node replied to INFO with an error."""
        if not error.startswith(_TRANSIENT_ERRORS):
            remedy = "; grant the user +info" if error.startswith("NOPERM") else ""
            self.unmeasured = f"{node} refused INFO with {error[:100]}{remedy}"

    def mark_final(self, probe: Probe) -> None:
        self._epochs[probe.epoch].is_final = True

    def in_history_time(self, since: Callable[[int], int]) -> list[Epoch]:
        """Return the epochs. `since` converts a time of the recorder's clock to history time."""
        for number, time in self._empty_at.items():
            self._epochs[number].began_empty = time <= self._written_after.get(number, time)
        latest: dict[str, Epoch] = {}
        for new in sorted(self._epochs, key=lambda epoch: epoch.since):
            old, latest[new.node] = latest.get(new.node, new), new
            if old.process != new.process and not self._may_have_replicated(old, new):
                on_disk = self.aof.loaded_between(new.node, old.since, new.since)
                new.has_whole_aof = self.aof.has_reloaded(old.process, new.process, on_disk)
                restart = Period(old.since, new.since)
                new.snapshot = self.snapshots.loaded(old.process, new.process, new.node, restart)
        return [replace(e, since=since(e.since), until=since(e.until)) for e in self._epochs]

    def _may_have_replicated(self, old: Epoch, new: Epoch) -> bool:
        """Return whether a node may have received another primary's data between two epochs."""
        written = (self._epochs[number] for number in self._written_after)
        times = [each.since for each in written if each.shard == old.shard]
        times += self._replica_at.get(old.node, ())
        return any(old.since < time < new.since for time in times)


class ConnectionProbes:
    """Gives each write on a connection the interval between the probes around it.

    Attributes:
        has_answer: Whether the server has answered a probe.
    """

    def __init__(self, log: EpochLog, node: str) -> None:
        self.has_answer = False
        self._log, self._node = log, node
        self._run_id = ""  # only the connection's first probe reports it
        self._refusal: str | None = None  # it matters only if the connection writes
        self._latest: Probe | None = None
        self._fields: dict[str, str] = {}  # of the latest reply that was not an error
        self._is_full = False  # whether that reply lists the keyspace
        # The writes since the latest probe, each with the time at which MONITOR showed it.
        self._open: list[tuple[RecordedOperation, int | None]] = []
        # By name, the operations of each successful command since the latest probe.
        self._commands: dict[bytes, list[Sequence[RecordedOperation]]] = {}

    def add(
        self, exchange: Exchange, operations: Sequence[RecordedOperation], executed_ns: int | None
    ) -> None:
        """Begin the intervals of the writes among the operations of an answered command."""
        if self._log.has_log and self._latest and exchange.reply and exchange.reply[0] not in b"-!":
            self._commands.setdefault(exchange.name, []).append(operations)
        for op in operations:
            if exchange.name in UNCOUNTED_COMMANDS:
                self._log.snapshots.note_uncounted(self._run_id, Period(op.called, op.returned))
            if op.f == "read":
                # The checker infers the epoch of other reads from their node and time.
                if self._latest and self._log.has_moved(self._node, self._latest, op.returned):
                    op.position = Position(self._latest.epoch)
                continue
            self._log.aof.count_unbounded(self._run_id, +1)
            if self._refusal is not None:
                self._log.note_refusal(self._node, self._refusal)
            if self.has_answer:
                self._open.append((op, executed_ns))
                if self._latest is not None:
                    self._log.note_write(self._latest, self._node)
                    op.position = Position(self._latest.epoch, self._latest.offset)

    def on_reply(self, info: bytes, time: int) -> None:
        """Process the data of a `POSITION` frame, which ends the open intervals."""
        if info[0] in b"-!":
            self._refusal = error_text(info) or ""
            return
        if info.startswith(CHANGES_PREFIX):
            changes = {} if info == CHANGES_PREFIX else parse_info_fields(info)
            self._fields.update(changes)
            is_progress = not self._is_full and _PROGRESS_FIELDS.issuperset(changes)
        else:
            self._fields, self._is_full = parse_info_fields(info), _KEYSPACE_HEADING in info
            is_progress = False
        fields = self._fields
        if is_progress and self._latest is not None:
            probe: Probe | None = self._log.observe_progress(self._latest, fields, time)
        elif self.has_answer or "run_id" in fields or "log_history" in fields:
            probe = self._log.observe_fields(
                self._node, fields, time, self._run_id, is_full=self._is_full
            )
            if not self.has_answer:
                self.has_answer, self._run_id = True, fields["run_id"]
        else:
            return  # CLIENT REPLY suppressed the reply to the first probe, which the proxy repeats
        before, self._latest = self._latest, probe
        for op, executed_ns in self._open:
            if probe is None or before is None or before.epoch != probe.epoch:
                op.position = None  # the node's role changed, so the write may be in either epoch
            elif probe.offset is None:
                snapshots = probe.snapshots if probe.snapshots == before.snapshots else None
                op.position = Position(probe.epoch, executed=executed_ns, snapshots=snapshots)
            else:
                op.position = Position(probe.epoch, before.offset, probe.offset)
        if probe is not None and self._open:
            self._log.aof.count_unbounded(self._run_id, -len(self._open))
        self._open.clear()
        if self._commands:
            self._narrow_intervals(fields.get("client_positions", ""))
            self._commands.clear()

    def _narrow_intervals(self, client_positions: str) -> None:
        """Give the writes the exact positions that the reference MemoryDB has reported.

        That server interleaves pipelines, so the intervals between probes do not order its writes.
        """
        reported: dict[bytes, list[tuple[int, int]]] = {}
        for name, before, after in _CLIENT_POSITION.findall(client_positions):
            reported.setdefault(name.encode(), []).append((int(before), int(after)))
        for name, commands in self._commands.items():
            # A sampled history omits commands, and the others cannot be matched then.
            if len(commands) != len(reported.get(name, ())):
                continue
            for operations, (before, after) in zip(commands, reported[name], strict=True):
                for op in operations:
                    wide = op.position
                    if wide and (wide.before or 0) <= before <= after <= (wide.after or 0):
                        op.position = Position(wide.epoch, before, after)
