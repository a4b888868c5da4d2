"""Which attempts of the clients succeeded, and which failed. Times are in ns."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple, Protocol, runtime_checkable

from harness.account.intervals import Window
from harness.history.recorded import Recorded
from harness.history.table import OperationTable

PROMPT_NS: Final = 10**9  # a client that pauses for longer than this may be idle
_TOGETHER_NS: Final = 50_000_000


class Attempt(NamedTuple):
    """A write, a call to a client library, or an attempt to connect to a primary.

    Attributes:
        began: When the client started to wait for a result that was due.
        ended: When it stopped waiting.
        ok: Whether the attempt succeeded.
        key: A key of the write, which determines its shard; None if there is none.
        shard: The shard whose primary the client failed to connect to.
        caller: Identifies a sequential caller of a client library, whose outages count even while
            other callers succeed.
        connection: Identifies a connection on which the write succeeded or was refused. Continuous
            refusals count even while other connections succeed.
        may_be_read: The attempt comes from the recorder's summary, which includes reads.
        backoff: The longest pause between the failures that this attempt summarizes.
    """

    began: int
    ended: int
    ok: bool
    key: str | None = None
    shard: str = ""
    caller: int | None = None
    connection: int | None = None
    may_be_read: bool = False
    backoff: int = 0


@runtime_checkable
class ReportsAttempts(Protocol):
    """A workload whose clients also make attempts that are not operations of the history."""

    def write_attempts(self, recorded: Recorded, /) -> Sequence[Attempt]:
        """Return all attempts to write, in any order."""
        ...


class Times(NamedTuple):
    """The intervals of attempts, as parallel columns."""

    began: Sequence[int]
    ended: Sequence[int]

    def rows(self, first: int, end: int) -> list[Window]:
        return list(zip(self.began[first:end], self.ended[first:end], strict=True))


class Attempts(NamedTuple):
    """The attempts of a database, a shard or a client, as columns.

    Attributes:
        successes: In order of completion.
        failures: In order of invocation.
        backoffs: `Attempt.backoff` by the end of the attempt, where it is set.
    """

    successes: Times
    failures: Times
    backoffs: dict[int, int]

    @classmethod
    def of(cls, attempts: Iterable[Attempt]) -> Attempts:
        ordered = list(_without_misleading_reads(sorted(attempts, key=lambda each: each.ended)))
        ok = [each for each in ordered if each.ok]
        failed = sorted((each for each in ordered if not each.ok), key=lambda each: each.began)
        return cls(
            Times([each.began for each in ok], [each.ended for each in ok]),
            Times([each.began for each in failed], [each.ended for each in failed]),
            {each.ended: each.backoff for each in failed if each.backoff},
        )

    @classmethod
    def of_table(cls, table: OperationTable, recorded: Recorded) -> Attempts:
        """Return operations as attempts. An operation that a replica served counts as failed."""
        by_success = table.groups(lambda p: p.type == "ok" and recorded.on_primary(p))
        ok = by_success.get(True, table[:0]).sorted_by("ended")
        failed = by_success.get(False, table[:0]).sorted_by("began")
        return cls(
            Times(ok.column("began"), ok.column("ended")),
            Times(failed.column("began"), failed.column("ended")),
            {},
        )

    @property
    def is_empty(self) -> bool:
        return not (self.successes.began or self.failures.began)

    def failed_between(self, since: int, until: int, *, ended_after: int) -> Iterator[Window]:
        """Yield the failures that began between two times, inclusive, and ended after a third.

        Clients can fail thousands of times a second. Of failures that began almost together, only
        those that began or ended first or last affect an outage's bounds, so the rest are omitted.
        """
        began, ended = self.failures
        at, stop = bisect_right(began, ended_after), bisect_right(began, until)
        in_flight = self.failures.rows(bisect_left(began, since), at)
        yield from (each for each in in_flight if each[1] > ended_after)
        while at < stop:
            end = bisect_right(began, began[at] + _TOGETHER_NS, at, stop)
            ends = list(ended[at:end])
            for row in sorted({0, len(ends) - 1, ends.index(min(ends)), ends.index(max(ends))}):
                yield began[at + row], ends[row]
            at = end

    def succeeded_between(self, since: int, until: int) -> list[Window]:
        """Return the successes that completed between two times, inclusive."""
        ended = self.successes.ended
        return self.successes.rows(bisect_left(ended, since), bisect_right(ended, until))


def _without_misleading_reads(attempts: Sequence[Attempt]) -> Iterator[Attempt]:
    """Omit each success that may be a read, if the writes around it show more.

    A read ends an outage of an application that was only reading, but no outage of writes.
    """
    writes = [each for each in attempts if not each.may_be_read]
    for each in attempts:
        if each.ok and each.may_be_read:
            at = bisect_left(writes, each.ended, key=lambda write: write.ended)
            around = writes[max(0, at - 1) : at + 1]
            if any(not w.ok or 0 <= w.ended - each.ended <= PROMPT_NS for w in around):
                continue
        yield each
