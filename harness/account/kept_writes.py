"""The periods in which no acknowledged write was kept. Times are in ns.

An isolated primary may acknowledge every write and lose them all. Its clients see no error, so a
lost write counts as a failed one. The longest of these periods is the outage that a run prints.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from harness.account.attempts import PROMPT_NS, Attempts
from harness.account.intervals import Window, clipped
from harness.account.outages import RESOLUTION_NS, Outage
from harness.account.service import POLL_DELAY_NS


class KeptWriteGap(NamedTuple):
    """A period in which the writes to a shard failed, waited or were lost.

    Attributes:
        shard: "" if the clients wrote to only one shard, or if the shard is unknown.
        is_open: No write had been kept again when the clients stopped.
        is_abandoned: The workload moved to another shard, so this one may have recovered later.
        lost: The number of writes in the period that are known to be lost.
    """

    shard: str
    since: int
    until: int
    is_open: bool
    is_abandoned: bool
    lost: int = 0

    @property
    def length(self) -> int:
        return self.until - self.since


def gap_around(
    outage: Outage, shard: str, attempts: Attempts, kept: Sequence[int], begin: int, end: int
) -> KeptWriteGap:
    """Extend a shard's outage to the kept writes before its first and after its last failure.

    Those writes may belong to any shard, so the time that a workload spent elsewhere is excluded.

    Args:
        attempts: The shard's attempts, in which lost writes are failures.
        kept: When the kept writes of all shards were acknowledged, in order.
        begin, end: When the clients started and stopped.
    """
    before = bisect_right(kept, outage.since)
    since = kept[before - 1] if before else begin
    failing_until = _last_sign(outage, attempts)
    after = bisect_left(kept, failing_until)
    is_still_failing = outage.recovered is None and end - failing_until <= PROMPT_NS
    if is_still_failing or after == len(kept) or kept[after] > end:
        return KeptWriteGap(shard, since, end, is_open=True, is_abandoned=False)
    is_abandoned = outage.recovered is None or outage.recovered - kept[after] > POLL_DELAY_NS
    return KeptWriteGap(shard, since, kept[after], is_open=False, is_abandoned=is_abandoned)


def gaps_around_downtime(
    down: Sequence[Window], shard: str, kept: Sequence[int], begin: int, end: int
) -> Iterator[KeptWriteGap]:
    """Yield the periods without any kept write that contain a shard's proven downtime.

    If all clients are waiting for reads, no write fails. The arguments are as for `gap_around`.
    """
    for since, until in clipped(down, begin, end):
        before, after = bisect_right(kept, since), bisect_left(kept, until)
        if before == after:
            is_open = after == len(kept) or kept[after] > end
            first, last = kept[before - 1] if before else begin, end if is_open else kept[after]
            yield KeptWriteGap(shard, first, last, is_open=is_open, is_abandoned=False)


def _last_sign(outage: Outage, attempts: Attempts) -> int:
    """Return the last time in an outage at which a write failed or was still waiting."""
    if outage.until != outage.recovered:
        return outage.until
    failures = attempts.failed_between(outage.since, outage.until, ended_after=outage.since)
    failed = min(outage.until, max((ended for _, ended in failures), default=outage.since))
    waiting = attempts.succeeded_between(outage.until, outage.until + RESOLUTION_NS)
    has_waited = any(began <= max(failed, outage.until - RESOLUTION_NS) for began, _ in waiting)
    return outage.until if has_waited else failed
