"""Finds the intervals in which callers tried to use a shard and failed."""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    NO_REPLY,
    REFUSED,
    CallerOutage,
    Span,
)
from harness.plugins.applications.recording.activity.spans import Clock, Spans

RESOLUTION_NS: Final = 50_000_000
MAX_SPANS: Final = 10_000  # of successes, and of each kind of failure, in one shard
MAX_OUTAGES: Final = 500  # the longest are stored
# A longer pause ends a stored interval. The checks decide whether it ended the outage.
MAX_RETRY_PAUSE_NS: Final = 5_000_000_000


class _Failure(NamedTuple):
    """Failed attempts between two successes. `recovered` is the time of the second success."""

    since: int
    until: int
    recovered: float
    cause: str
    is_one_wait: bool = False


class OutageTracker:
    """Collects the times of successful and failed attempts, in any order."""

    def __init__(self) -> None:
        spans = partial(Spans, RESOLUTION_NS, MAX_SPANS)
        # By (shard, only writes), and by (shard, only writes, cause).
        self._successes: defaultdict[tuple[str, bool], Spans] = defaultdict(spans)
        self._failures: defaultdict[tuple[str, bool, str], Spans] = defaultdict(spans)
        # The waits for a reply, by the keys of `_failures`, then by their start at `RESOLUTION_NS`.
        self._waits: defaultdict[tuple[str, bool, str], dict[int, Span]] = defaultdict(dict)

    def succeeded(self, shard: str, time: int, *, write: bool) -> None:
        self._successes[shard, False].add(time, time)
        if write:
            self._successes[shard, True].add(time, time)

    def failed(self, shard: str, since: int, until: int, cause: str, *, write: bool) -> None:
        waits, bucket = self._waits[shard, write, cause], since // RESOLUTION_NS
        is_late_error = cause not in (REFUSED, CONNECTING) and until - since > RESOLUTION_NS
        if (cause == NO_REPLY or is_late_error) and (bucket in waits or len(waits) < MAX_SPANS):
            other = waits.get(bucket, (since, until))
            waits[bucket] = max(since, other[0]), max(until, other[1])
        else:
            self._failures[shard, write, cause].add(since, until)

    def next_writes(self, shard: str, times: Sequence[int]) -> Iterator[int | None]:
        """Yield when a write next succeeded after each time, ignoring writes then in flight."""
        successes = self._successes[shard, True].sorted()
        for time in times:
            index = bisect_right(successes, time + RESOLUTION_NS, key=lambda span: span[1])
            yield max(time, successes[index][0]) if index < len(successes) else None

    def summary(self, clock: Clock) -> list[CallerOutage]:
        """Return the outages in order of their start."""
        by_shard: defaultdict[str, list[_Failure]] = defaultdict(list)
        for (shard, write, cause), failures in self._failures.items():
            successes = self._successes[shard, write].sorted()
            by_shard[shard] += _between_successes(failures.sorted(), successes, cause)
        for (shard, write, cause), waits in self._waits.items():
            successes = self._successes[shard, write].sorted()
            # A command may wait on while others succeed. The pauses between those are no outages.
            for wait in waits.values():
                first = islice(_between_successes([wait], successes, cause), 1)
                by_shard[shard] += (each._replace(is_one_wait=True) for each in first)
        outages = [
            _outage(shard, group, clock)
            for shard, failures in by_shard.items()
            for group in _groups(sorted(failures))
        ]
        outages.sort(key=lambda each: each.since - each.until)
        return sorted(outages[:MAX_OUTAGES], key=lambda each: each.since)


def _between_successes(
    failures: Sequence[Span], successes: Sequence[Span], cause: str
) -> Iterator[_Failure]:
    """Yield the parts of the failures during which nothing succeeded."""
    for since, until in failures:
        index = bisect_right(successes, since, key=lambda span: span[0])
        start = max(since, successes[index - 1][1]) if index else since
        while start <= until:
            if index == len(successes):
                if start < until or start == since:
                    yield _Failure(start, until, math.inf, cause)
                break
            recovered, next_start = successes[index]
            if start < until or start == since:
                yield _Failure(start, min(until, recovered), recovered, cause)
            start, index = next_start, index + 1


def _groups(failures: Sequence[_Failure]) -> Iterator[list[_Failure]]:
    """Split sorted failures wherever a success or an idle period separates them."""
    group: list[_Failure] = []
    until, recovered = 0, 0.0
    for failure in failures:
        if group and (failure.since >= recovered or failure.since > until + MAX_RETRY_PAUSE_NS):
            yield group
            group = []
        until = max(until, failure.until) if group else failure.until
        recovered = max(recovered, failure.recovered) if group else failure.recovered
        group.append(failure)
    if group:
        yield group


def _outage(shard: str, failures: Sequence[_Failure], clock: Clock) -> CallerOutage:
    until, idle = failures[0].until, 0
    last_attempt, around_idle = failures[0].since, None
    weights: Counter[str] = Counter()
    for failure in failures:
        if failure.since - until > idle:
            idle, around_idle = failure.since - until, (clock(last_attempt), clock(failure.since))
        last_attempt = max(last_attempt, failure.since if failure.is_one_wait else failure.until)
        until = max(until, failure.until)
        weights[failure.cause] += failure.until - failure.since + RESOLUTION_NS
    recovered = max(failure.recovered for failure in failures)
    return CallerOutage(
        shard=shard,
        since=clock(failures[0].since),
        until=clock(until),
        recovered=None if recovered == math.inf else clock(int(recovered)),
        idle=idle,
        around_idle=around_idle,
        cause=weights.most_common(1)[0][0],
        last_attempt=clock(last_attempt),
    )
