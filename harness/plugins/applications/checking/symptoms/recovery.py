"""Determines when the database was working, so that a client is blamed only for that time."""

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.service import (
    POLL_DELAY_NS,
    disrupted_until,
    reconnects_at_once,
    without_primary,
)
from harness.checkers.deadlines import max_recovery_of
from harness.history.faults import FaultFacts
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.splits import splits
from harness.plugins.applications.history import client_activity
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.history.client_activity import ClientActivity

SECOND_NS: Final = 1_000_000_000
# How long a client may need to recover while the database works. A client that backs off
# exponentially waits about as long as the outage lasted, so it gets that long, up to the maximum.
MIN_GRACE_NS: Final = client_activity.MIN_GRACE_NS
# A retry loop commonly sleeps for 5 s, which a slow machine prolongs a little.
MAX_GRACE_NS: Final = 5_250_000_000
# A client may first wait for the timeout of a blocking pop, and then sleep before it retries.
CATCH_UP_NS: Final = 2 * MAX_GRACE_NS
# A client that retried for this long has survived the fault, and may then have finished on purpose.
SURVIVED_NS: Final = SECOND_NS // 2
# How long after the end of a fault a connection may still break because of that fault.
AFTERMATH_NS: Final = SECOND_NS
# What a client does this shortly before the application ends may be part of its shutdown.
SHUTDOWN_NS: Final = 2 * SECOND_NS
Interval = tuple[float, float]


class Fault(NamedTuple):
    """An injected fault. The database may not have served clients from `since` to `down_until`."""

    name: str
    since: int
    down_until: float
    healed: float
    facts: FaultFacts


class Recovery:
    """The faults of a run, and the intervals between them in which the database worked.

    Attributes:
        until: The last time at which the application is known to have been running.
        working: The intervals before `until` in which every shard had a primary that clients could
            reach, in order.
        dns_ttl_s: How long a client may cache the endpoint's address; None without a host name.
        cached: The intervals in which a cached address may lead to a former primary. They are
            excluded from `working`.
        max_recovery_s: The value of --max-recovery, if the user passed it.
    """

    def __init__(self, recorded: Recorded, activity: ClientActivity) -> None:
        self.recorded, events = recorded, recorded.events
        self.max_recovery_s = max_recovery_of(recorded)
        self.until = max([activity.until, *(event.time for event in events.of(ApplicationEnded))])
        self.primaries = Primaries.of(recorded)
        self.promotions = self.primaries.failovers
        self.faults = list(self._faults(recorded))
        down: list[Interval] = [(fault.since, fault.down_until) for fault in self.faults]
        down += without_primary(self.primaries, activity.unavailable)
        self.dns_ttl_s = ttl_s = recorded.record.spec.dns_ttl_s if recorded.record else None
        self.cached = [(p.time, p.time + ttl_s * SECOND_NS) for p in self.promotions if ttl_s]
        down += self.cached
        self.working = _complement(down, self.until)
        self._calm = _complement([*down, *((f.since, f.healed) for f in self.faults)], self.until)

    def _faults(self, recorded: Recorded) -> Iterator[Fault]:
        for fault in Faults.of(recorded):
            healed = fault.injected if reconnects_at_once(fault) else fault.possibly_until
            down_until = disrupted_until(fault, self.primaries)
            yield Fault(fault.fault, fault.began, down_until, healed, fault.facts)

    def reachable_at(self, time: int) -> int:
        """Return from when every process of the application could learn of an event at `time`."""
        for split in splits(self.recorded):
            if split.began <= time < split.healed:
                time = min(split.healed, max(time, self.until))
        return time

    def was_primary(self, node: str, time: int) -> bool:
        """Return whether clients were routed to a node at `time`, or shortly before."""
        return any(
            each.since <= time + POLL_DELAY_NS and time < each.until
            for each in self.primaries.routes_to(node)
        )

    def working_ns(self, since: float, until: float) -> int:
        """Return for how long the database worked between two times."""
        return _overlap_ns(self.working, since, until)

    def working_span(self, since: float, working_ns: float) -> tuple[int, int]:
        """Return the first interval after `since` in which the database worked for `working_ns`."""
        spans = [(max(start, since), end) for start, end in self.working if end > since]
        for start, end in spans:
            if working_ns <= end - start:
                return int(spans[0][0]), int(start + working_ns)
            working_ns -= end - start
        return int(spans[0][0] if spans else since), self.until

    def calm_ns(self, since: float, until: float) -> int:
        """Return for how long the database worked between two times, with no fault active.

        Only then is silence evidence: a partition also holds back the client's closing of a
        connection, and the messages for a node that is isolated.
        """
        return _overlap_ns(self._calm, since, until)

    def fault_between(self, since: float, until: float, *, last: bool = False) -> Fault | None:
        """Return the first or last fault that can have broken a connection between two times."""
        for fault in reversed(self.faults) if last else self.faults:
            if fault.since <= until and since <= fault.healed + AFTERMATH_NS:
                return fault
        return None

    def grace_ns(self, since: int) -> int:
        """Return how long a client that was interrupted at `since` may need to recover."""
        starts = [start for start, end in self.working if end - max(start, since) >= SECOND_NS]
        return int(min(MAX_GRACE_NS, max(MIN_GRACE_NS, min(starts, default=since) - since)))

    def data_losses(self) -> Iterator[Interval]:
        """Yield the intervals at whose end the database may lack earlier writes."""
        yield from ((each.time - POLL_DELAY_NS, each.time) for each in self.promotions)
        for fault in self.faults:
            if not fault.facts.keeps_memory or fault.facts.has("hands-over"):
                yield fault.since, fault.down_until
            elif any(fault.since <= each.time <= fault.healed for each in self.promotions):
                yield fault.since, fault.healed + AFTERMATH_NS  # two nodes accepted writes

    def has_resumed(self, resumed: int | None) -> bool:
        """Return whether a client resumed its work, and did not merely clean up before its exit."""
        return resumed is not None and resumed <= self.until - SHUTDOWN_NS

    def has_caught_up(self, since: int, resumed: int | None) -> bool:
        """Return whether a client resumed its work after a delay that a long backoff explains."""
        return self.has_resumed(resumed) and self.working_ns(since, resumed or 0) < CATCH_UP_NS

    def is_overdue(self, interrupted: int, until: int, comeback: int) -> bool:
        """Return whether a client that was interrupted should have tried again by `until`.

        `comeback` is the longest time that the client needed after an earlier interruption.
        """
        has_slept = until - interrupted >= max(MAX_GRACE_NS, 1.5 * comeback)
        return has_slept and self.working_ns(interrupted, until) >= self.grace_ns(interrupted)


def _overlap_ns(intervals: Sequence[Interval], since: float, until: float) -> int:
    return int(sum(max(0, min(end, until) - max(start, since)) for start, end in intervals))


def _complement(intervals: Sequence[Interval], until: int) -> list[Interval]:
    """Return the parts of the time from 0 to `until` that no interval covers."""
    free: list[Interval] = []
    start = 0.0
    for since, end in sorted([*intervals, (until, math.inf)]):
        if start < min(since, until):
            free.append((start, min(since, until)))
        start = max(start, end)
    return free
