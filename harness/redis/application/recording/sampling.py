"""Keeps a sample of the operations that a streaming check verifies, and all other operations.

The sample serves the report's timeline and the measurements of latency and availability. It is
uniform, and also has the operations that delimit an interruption.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from typing import Final, Protocol

from harness.history.application_events import Verified
from harness.redis.application.recording.collector import OperationCollector
from harness.redis.application.recording.reply_matching import Exchange
from harness.redis.application.recording.sessions import SentCommand, Session, Watch

SAMPLE_SIZE: Final = 2_000
# The sample includes operations that take this long or follow a gap this long, so that outages
# remain visible.
SLOW_NS: Final = 100_000_000


class StreamingCheck(Protocol):
    """Checks operations as they are read, see `checking.streaming`.

    `command` and `transaction` return the kind of an operation that is verified as far as is known
    now, or None if the history must keep the operation.

    Attributes:
        executed_ns: When the next operation was probably executed. The caller sets it.
        gave_up: Whether an operation may involve any key, so that no key can be verified alone.
        in_final_read: Whether the operations are the harness's own. The caller sets it.
        observed: Whether a verified reply returned stored data.
    """

    executed_ns: int
    gave_up: bool
    in_final_read: bool
    observed: bool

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
        """Leave all operations on some keys to the full check."""
        ...

    def is_due(self) -> bool:
        """Return whether enough operations wait for `execute_until`."""
        ...

    def execute_until(self, time_ns: int) -> None:
        """Check the waiting operations that were executed before a time."""
        ...

    def finish(self) -> bool:
        """Check the remaining operations, and return whether the recording must be read again.

        A second pass is needed if a key was left to the full check after some of its operations had
        been accepted. That pass only selects the operations to keep.
        """
        ...

    def written(self) -> list[tuple[int, bytes]]:
        """Return the keys that accepted operations wrote, each with its database."""
        ...


class Sampler:
    """A `Listener` that passes operations on to `collected`, except most of the verified ones.

    Attributes:
        sampled: The file positions of the verified operations that were passed on.
    """

    def __init__(self, check: StreamingCheck, collected: OperationCollector, commands: int) -> None:
        """`commands`: the approximate size of the recording."""
        self.check = check
        self.sampled: set[int] = set()
        self._collected = collected
        # An odd stride avoids always sampling the same step of a workload that repeats an even
        # number of commands.
        self._stride = commands // SAMPLE_SIZE | 1
        self._counts: defaultdict[str, int] = defaultdict(int)  # faster than a Counter
        self._kept: Counter[str] = Counter()
        self._until_next = 0
        self._kept_ns = 0
        self._writing: set[int] = set()  # connections with a kept write since their last error

    def command(self, session: Session, exchange: Exchange, /) -> None:
        kind = self.check.command(session, exchange)
        if self._should_keep(kind, session, exchange):
            self._collected.command(session, exchange)

    def watch(self, session: Session, exchange: Exchange, /) -> Watch:
        self.check.reject(session.database, exchange.words[1:])
        return self._collected.watch(session, exchange)

    def transaction(
        self, session: Session, exchange: Exchange, commands: Sequence[SentCommand],
        watches: Sequence[Watch], /,
    ) -> None:  # fmt: skip
        kind = self.check.transaction(session, exchange, commands, watched=bool(watches))
        if self._should_keep(kind, session, exchange):
            self._collected.transaction(session, exchange, commands, watches)

    def _should_keep(self, kind: str | None, session: Session, exchange: Exchange) -> bool:
        if kind is None:
            if exchange.reply is None or exchange.reply[0] in b"-!":
                self._writing.discard(session.number)
            return True
        self._counts[kind] += 1
        self._until_next -= 1
        resumes_writing = kind != "read" and session.number not in self._writing
        if resumes_writing:
            self._writing.add(session.number)
        elif self._until_next > 0:
            slow_cutoff_ns = exchange.returned - SLOW_NS
            if exchange.called > slow_cutoff_ns and self._kept_ns > slow_cutoff_ns:
                return False
            # A deep pipeline makes thousands of operations slow at once; one represents them.
            if exchange.returned - self._kept_ns < SLOW_NS // 10:
                return False
        if self._until_next <= 0:
            self._until_next = self._stride
        self._kept_ns = exchange.returned
        self._kept[kind] += 1
        self.sampled.add(exchange.at)
        return True

    def verified(self) -> Verified:
        counts = Counter(self._counts)
        return Verified(
            commands=counts.total(),
            writes=counts.total() - counts["read"],
            keys=len(self.check.written()),
            observed=self.check.observed,
            omitted=dict(sorted((counts - self._kept).items())),
            stride=self._stride,
        )
