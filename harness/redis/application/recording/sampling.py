"""Selects which operations of a large recording the history stores.

Of the operations that were already verified while the recording was read, only a sample is stored.
All others are stored for the full check. The sample is used for the report's timeline and for
measuring latency and availability. It is uniform, but also includes the operations at the start and
end of each interruption.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from typing import Final, Protocol

from harness.history.application_events import Verified
from harness.redis.application.recording.collector import OperationCollector
from harness.redis.application.recording.command_classes import BLOCKING
from harness.redis.application.recording.reply_matching import Exchange
from harness.redis.application.recording.sessions import SentCommand, Session, Watch

SAMPLE_SIZE: Final = 2_000
# A verified operation is still stored if it takes this long or follows a pause this long, so that
# outages remain visible in the history.
SLOW_NS: Final = 100_000_000
_NULL_REPLIES: Final = b"*-1\r\n", b"$-1\r\n", b"_\r\n"


class StreamingCheck(Protocol):
    """Checks operations while the recording is read; implemented in `checking.streaming`.

    `command` and `transaction` return the kind of the operation if it is provisionally verified, or
    None if the history must store it for the full check.

    Attributes:
        executed_ns: When the next operation was probably executed. The caller sets it.
        gave_up: Whether an operation may involve any key, so that no key can be verified alone.
        in_final_read: Whether the operations belong to the harness's final read. The caller sets
            it.
        observed: Whether a verified reply returned stored data.
        wrote: Whether the last provisionally verified transaction may have written.
    """

    executed_ns: int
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

    def written(self) -> list[tuple[int, bytes]]:
        """Return the (database, key) pairs that the verified operations wrote."""
        ...


class Sampler:
    """Passes recorded operations on to the history, but only a sample of the verified ones.

    Implements the `Listener` of a session.

    Attributes:
        check: Verifies the operations while the recording is read.
        sampled: The file offsets of the verified operations that were forwarded.
    """

    def __init__(self, check: StreamingCheck, collected: OperationCollector, commands: int) -> None:
        """`commands` is the approximate size of the recording, which determines the sampling
        rate."""
        self.check = check
        self.sampled: set[int] = set()
        self._collected = collected
        self._omitted_writes = collected.waits.omitted_writes
        # An odd stride avoids always sampling the same step of a workload that repeats an even
        # number of commands.
        self._stride = commands // SAMPLE_SIZE | 1
        self._counts: defaultdict[str, int] = defaultdict(int)  # faster than a Counter
        self._sampled_counts: Counter[str] = Counter()
        self._acknowledged = self._omitted_final_reads = 0
        # By connection, the numbers of the replies to verified writes that await their delivery.
        self._undelivered: defaultdict[int, list[int]] = defaultdict(list)
        self._ops_until_next_sample = 0
        self._last_sampled_ns = 0
        # The connections that have had a write stored in the history since their last error.
        self._writing_connections: set[int] = set()

    def command(self, session: Session, exchange: Exchange, /) -> None:
        kind = self.check.command(session, exchange)
        if kind == "write" and (reply := exchange.reply) is not None:
            has_timed_out = exchange.name in BLOCKING and reply in _NULL_REPLIES
            if not has_timed_out and reply[0] not in b"-!":
                self._undelivered[session.number].append(exchange.number)
        if self._should_keep(kind, session, exchange):
            self._collected.command(session, exchange)
        elif kind != "read":
            self._omitted_writes[session.number] += 1
        elif self.check.in_final_read:
            self._omitted_final_reads += 1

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
        if kind is not None and self.check.wrote:
            self._undelivered[session.number].append(exchange.number)
        if self._should_keep(kind, session, exchange):
            self._collected.transaction(session, exchange, commands, watches)
        elif self.check.wrote:
            self._omitted_writes[session.number] += 1

    def mark_delivered(self, connection: int, replies: int) -> None:
        """Count the verified writes among a connection's first `replies` as acknowledged."""
        if numbers := self._undelivered.pop(connection, None):
            count = bisect_right(numbers, replies)
            self._acknowledged += count
            if count < len(numbers):
                self._undelivered[connection] = numbers[count:]

    def _should_keep(self, kind: str | None, session: Session, exchange: Exchange) -> bool:
        """Return whether to store an operation in the history.

        `kind` is None if the operation was not verified while it was read.
        """
        if kind is None:
            if exchange.reply is None or exchange.reply[0] in b"-!":
                self._writing_connections.discard(session.number)
            return True
        self._counts[kind] += 1
        self._ops_until_next_sample -= 1
        # A connection's first write after an error marks the end of an interruption, so it is
        # always sampled.
        resumes_writing = kind != "read" and session.number not in self._writing_connections
        if resumes_writing:
            self._writing_connections.add(session.number)
        elif self._ops_until_next_sample > 0:
            slow_cutoff_ns = exchange.returned - SLOW_NS
            if exchange.called > slow_cutoff_ns and self._last_sampled_ns > slow_cutoff_ns:
                return False
            # A deep pipeline makes thousands of operations slow at once, so sample only a few of
            # them.
            if exchange.returned - self._last_sampled_ns < SLOW_NS // 10:
                return False
        if self._ops_until_next_sample <= 0:
            self._ops_until_next_sample = self._stride
        self._last_sampled_ns = exchange.returned
        self._sampled_counts[kind] += 1
        self.sampled.add(exchange.at)
        return True

    def verified(self) -> Verified:
        """Return the totals of the verified operations, including how many were omitted from the
        history."""
        counts = Counter(self._counts)
        return Verified(
            commands=counts.total(),
            writes=self._acknowledged,
            keys=len(self.check.written()),
            observed=self.check.observed,
            omitted=dict(sorted((counts - self._sampled_counts).items())),
            stride=self._stride,
            omitted_final_reads=self._omitted_final_reads,
        )
