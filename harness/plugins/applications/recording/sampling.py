"""Selects which operations of a large recording the history stores.

Of the operations that were already verified while the recording was read, only a sample is stored.
Each check declares in checks.toml what the sample must keep for it (`CheckDefinition.sample`):

- `unverified`: every operation on a key that the streaming check could not verify.
- `unanswered`: every operation on the keys of a write whose reply the application never received.
  That includes each retry and each earlier use of the same command, on any connection.
- `errors`: every error reply, and the next successful write of the connection and of the key.
- `timeline`: the first operation of each kind on each node, and then one every `RESOLUTION_NS`.
  Also each connection's slow operations, its first and last write, and its writes on either side of
  an interruption.

A uniform sample is added for the report's plots and for measuring latency.
"""

import math
import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from harness.plugins.applications.history.application import Verified
from harness.plugins.applications.recording.collector import OperationCollector
from harness.plugins.applications.recording.command_classes import BLOCKING
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.sessions import SentCommand, Session, Watch

SAMPLE_SIZE: Final = 2_000
# The sample locates each end of an outage within this time. A longer operation counts as slow.
RESOLUTION_NS: Final = 100_000_000
_NULL_REPLIES: Final = frozenset({b"*-1\r\n", b"$-1\r\n", b"_\r\n"})
_EMPTY_REPLIES: Final = _NULL_REPLIES | {b":0\r\n", b"*0\r\n"}
# An error among a transaction's results. A value that matches only makes the sample larger.
_NESTED_ERROR: Final = re.compile(rb"\r\n[-!][A-Z]")


class StreamingCheck(Protocol):
    """Checks operations while the recording is read; implemented in `checking.streaming`.

    `command` and `transaction` return the kind of the operation if it is provisionally verified, or
    None if the history must store it for the full check.

    Attributes:
        executed_ns: When the next operation was probably executed. The caller sets it.
        pipelined_ns: When a reply last arrived while a later command of its connection was in
            flight. The caller sets it.
        gave_up: Whether an operation may involve any key, so that no key can be verified alone.
        in_final_read: Whether the operations belong to the harness's final read. The caller sets
            it.
        observed: Whether a verified reply returned stored data.
        wrote: Whether the last provisionally verified transaction may have written.
    """

    executed_ns: int
    pipelined_ns: int
    gave_up: bool
    in_final_read: bool
    observed: bool
    wrote: bool

    def command(self, session: Session, exchange: Exchange, /) -> str | None: ...

    def transaction(
        self,
        session: Session,
        exchange: Exchange,
        commands: Sequence[SentCommand],
        /,
        *,
        watched: bool,
    ) -> str | None: ...

    def reject(self, database: int, keys: Collection[bytes]) -> None:
        """Stop verifying `keys` here, so that the full check gets all their operations later."""
        ...

    def is_due(self) -> bool:
        """Return whether enough operations are queued that `execute_until` should be called."""
        ...

    def execute_until(self, time_ns: int) -> None:
        """Check the queued operations that the server executed before `time_ns`."""
        ...

    def finish(self) -> bool:
        """Check the remaining operations, and return whether the recording must be read again.

        A second pass is needed if a key was left to the full check after some of its operations had
        been accepted. That pass only selects the operations to keep.
        """
        ...

    def count_changed_keys(self) -> int:
        """Return the number of verified keys that a write has changed."""
        ...

    def written(self) -> list[tuple[int, bytes]]:
        """Return the (database, key) pairs that the verified operations wrote."""
        ...


# A verified write: its exchange, its database, whether its connection had sent READONLY, and the
# commands of a transaction. It is a plain tuple because one is built for every write.
_Write = tuple[Exchange, int, bool, Sequence[SentCommand] | None]


@dataclass(slots=True)
class _Connection:
    """The sampler's state for one connection.

    Attributes:
        undelivered: The verified writes whose replies await their delivery.
        unacknowledged: The reply numbers of those writes that count as acknowledged on delivery.
        omitted: The latest verified write, if the history omits it.
        is_writing: Whether a verified write has succeeded since the last error.
        read_ns, write_ns: When the latest sampled read and write returned.
    """

    undelivered: list[_Write] = field(default_factory=list)
    unacknowledged: list[int] = field(default_factory=list)
    omitted: _Write | None = None
    is_writing: bool = False
    read_ns: int = 0
    write_ns: int = 0


class Sampler:
    """Passes recorded operations on to the history, but only a sample of the verified ones.

    Implements the `Listener` of a session.

    Attributes:
        check: Verifies the operations while the recording is read.
        sampled: The file offsets of the verified operations that were forwarded.
        restored: Those of the writes that were omitted at first, and that `WaitLog` has counted.
        first_final_connection: The connections from this number on belong to the final read.
    """

    def __init__(
        self,
        check: StreamingCheck,
        collected: OperationCollector,
        commands: int,
        *,
        has_concern: bool,
    ) -> None:
        """`commands` is the approximate size of the recording, which determines the sampling rate.

        Only a write concern needs the time of each omitted write.
        """
        self.check = check
        self.sampled: set[int] = set()
        self.restored: set[int] = set()
        self.first_final_connection: float = math.inf
        self._collected = collected
        self._omitted_writes = collected.waits.omitted_writes if has_concern else None
        # An odd stride avoids always sampling the same step of a workload that repeats an even
        # number of commands.
        self._stride = commands // SAMPLE_SIZE | 1
        self._omitted: defaultdict[str, int] = defaultdict(int)  # faster than a Counter
        self._acknowledged = self._omitted_final_reads = self._omitted_polls = 0
        self._ops_until_next_sample = 0
        self._connections: defaultdict[int, _Connection] = defaultdict(_Connection)
        # When the next sample is due, by node, command and whether the reply is empty.
        self._due_ns: dict[Hashable, int] = {}
        # When a command on each key last failed, until a later write to the key succeeds.
        self._failed_ns: dict[bytes, int] = {}
        self._to_restore: list[tuple[Session, _Write]] = []

    def command(self, session: Session, exchange: Exchange, /) -> None:
        kind, reply = self.check.command(session, exchange), exchange.reply
        if kind is None or reply is None:
            self._note_unverified(session, exchange, None)
            self._collected.command(session, exchange)
            return
        connection, is_error = self._connections[session.number], reply[0] in b"-!"
        if kind == "read":
            if self._samples_read(connection, session, exchange) or is_error:
                self.sampled.add(exchange.at)
                self._collected.command(session, exchange)
            else:
                self._omitted[kind] += 1
                self._omitted_final_reads += session.number >= self.first_final_connection
            return
        is_null = reply in _NULL_REPLIES
        if kind == "write" and not is_error and not (is_null and exchange.name in BLOCKING):
            connection.unacknowledged.append(exchange.number)
        write = exchange, session.database, session.readonly, None
        if self._samples_write(connection, session, write, exchange.name, is_error):
            self._collected.command(session, exchange)
        else:
            self._omitted[kind] += 1
            self._omitted_polls += is_null
            if self._omitted_writes is not None:
                self._omitted_writes[session.number].append(exchange.returned)

    def watch(self, session: Session, exchange: Exchange, /) -> Watch:
        self.check.reject(session.database, exchange.words[1:])
        return self._collected.watch(session, exchange)

    def transaction(
        self,
        session: Session,
        exchange: Exchange,
        commands: Sequence[SentCommand],
        watches: Sequence[Watch],
        /,
    ) -> None:
        kind = self.check.transaction(session, exchange, commands, watched=bool(watches))
        if kind is None or exchange.reply is None:
            self._note_unverified(session, exchange, commands)
            self._collected.transaction(session, exchange, commands, watches)
            return
        connection = self._connections[session.number]
        if self.check.wrote:
            connection.unacknowledged.append(exchange.number)
        names = tuple(dict.fromkeys(each.words[0].upper() for each in commands))
        # The collector learns the text of a script from SCRIPT LOAD.
        is_needed = b"SCRIPT" in names or _NESTED_ERROR.search(exchange.reply) is not None
        write = exchange, session.database, session.readonly, commands
        if self._samples_write(connection, session, write, names, is_needed):
            self._collected.transaction(session, exchange, commands, watches)
        else:
            self._omitted[kind] += 1
            if self._omitted_writes is not None and self.check.wrote:
                self._omitted_writes[session.number].append(exchange.returned)

    def mark_delivered(self, number: int, replies: int) -> None:
        """Count the verified writes among a connection's first `replies` as acknowledged."""
        connection = self._connections[number]
        if undelivered := connection.undelivered:
            if undelivered[-1][0].number <= replies:
                undelivered.clear()
            else:
                del undelivered[: bisect_right(undelivered, replies, key=lambda w: w[0].number)]
            count = bisect_right(connection.unacknowledged, replies)
            self._acknowledged += count
            del connection.unacknowledged[:count]

    def on_closed(self, session: Session) -> None:
        """Keep a connection's last write, and the keys of its undelivered writes."""
        connection = self._connections.pop(session.number, None) or _Connection()
        self._restore_omitted(connection, session)
        for exchange, database, _, commands in connection.undelivered:
            # An argument that is not a key only makes the history larger.
            for sent in commands or [SentCommand(database, exchange.words, exchange.at)]:
                self.check.reject(sent.database, sent.words[1:])

    def finish(self) -> None:
        """Add the writes that turned out to be needed after they had been omitted."""
        collected = self._collected
        for session, (exchange, database, readonly, commands) in self._to_restore:
            earlier = Session(session.number, session.node, collected)
            earlier.database, earlier.readonly = database, readonly
            if commands is None:
                collected.command(earlier, exchange)
                self._omitted_polls -= exchange.reply in _NULL_REPLIES
            else:
                collected.transaction(earlier, exchange, commands, ())
            self._omitted[collected.operations[-1].f] -= 1
            self.restored.add(exchange.at)
        self.sampled |= self.restored
        self._to_restore.clear()

    def _restore_omitted(self, connection: _Connection, session: Session) -> None:
        if connection.omitted is not None:
            self._to_restore.append((session, connection.omitted))
            connection.omitted = None

    def _note_unverified(
        self, session: Session, exchange: Exchange, commands: Sequence[SentCommand] | None
    ) -> None:
        """Keep the verified writes around an operation if it failed or was slow."""
        if exchange.reply is None or exchange.reply[0] in b"-!":
            connection = self._connections[session.number]
            connection.is_writing = False
            self._restore_omitted(connection, session)
            for key in _first_arguments(exchange, commands):
                self._failed_ns[key] = exchange.called
        elif exchange.returned - exchange.called >= RESOLUTION_NS:
            self._restore_omitted(self._connections[session.number], session)

    def _samples_read(self, connection: _Connection, session: Session, exchange: Exchange) -> bool:
        """Return whether to store a verified read."""
        returned = exchange.returned
        kind = session.node, exchange.name, exchange.reply in _EMPTY_REPLIES
        self._ops_until_next_sample -= 1
        if self._ops_until_next_sample <= 0:
            self._ops_until_next_sample = self._stride
        elif returned < self._due_ns.get(kind, 0):
            slow_ns = returned - RESOLUTION_NS
            if exchange.called > slow_ns or connection.read_ns > slow_ns:
                return False
        self._due_ns[kind], connection.read_ns = returned + RESOLUTION_NS, returned
        return True

    def _samples_write(
        self,
        connection: _Connection,
        session: Session,
        write: _Write,
        name: Hashable,
        is_needed: bool,
    ) -> bool:
        """Track a verified write or transaction, and return whether to store it."""
        exchange = write[0]
        connection.undelivered.append(write)
        returned, slow_ns = exchange.returned, exchange.returned - RESOLUTION_NS
        # A deep pipeline makes thousands of operations slow at once, so only the first is kept.
        if exchange.called <= slow_ns and connection.write_ns <= slow_ns:
            self._restore_omitted(connection, session)
            is_needed = True
        if self._failed_ns:
            for key in _first_arguments(exchange, write[3]):
                if self._failed_ns.get(key, returned) < exchange.called:
                    del self._failed_ns[key]
                    is_needed = True
        # A write with an empty reply may have changed nothing, so it cannot stand for the others.
        kind = session.node, name, exchange.reply in _EMPTY_REPLIES
        self._ops_until_next_sample -= 1
        if self._ops_until_next_sample <= 0:
            self._ops_until_next_sample = self._stride
        elif connection.is_writing and not is_needed and returned < self._due_ns.get(kind, 0):
            connection.omitted = write
            return False
        self._due_ns[kind], connection.write_ns = returned + RESOLUTION_NS, returned
        connection.is_writing, connection.omitted = True, None
        self.sampled.add(exchange.at)
        return True

    def verified(self) -> Verified:
        """Return the totals of the verified operations, including how many were omitted from the
        history."""
        return Verified(
            commands=len(self.sampled) + sum(self._omitted.values()),
            writes=self._acknowledged,
            keys=self.check.count_changed_keys(),
            observed=self.check.observed,
            omitted={kind: count for kind, count in sorted(self._omitted.items()) if count},
            stride=self._stride,
            omitted_final_reads=self._omitted_final_reads,
            omitted_polls=self._omitted_polls,
        )


def _first_arguments(exchange: Exchange, commands: Sequence[SentCommand] | None) -> Sequence[bytes]:
    """Return the first argument of each command, which is a key in nearly all writes."""
    if commands is None:
        return exchange.words[1:2]
    return [each.words[1] for each in commands if len(each.words) > 1]
