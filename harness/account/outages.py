"""The definition of an outage: attempts that failed or waited, with no success between them.

An attempt observes the database at one unknown moment of its interval, so an outage has two bounds.
Only the attempts inside gaps between successes are decoded. Times are in ns.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, Literal, NamedTuple

from harness.account.attempts import PROMPT_NS, Attempts
from harness.account.intervals import Window, clipped, long_gaps, merged, uncovered_share
from harness.account.service import POLL_DELAY_NS, ServiceState
from harness.history.columns import OPEN

MIN_OUTAGE_NS: Final = 500_000_000  # a shorter wait for a reply may be ordinary latency
RESOLUTION_NS: Final = 100_000_000  # shorter gaps are searched only if no longer gap has an outage
# With exponential backoff and jitter, a pause is at most this multiple of the pause before it.
MAX_BACKOFF_RATIO: Final = 2.5
_RECENT_SUCCESSES: Final = 16  # the sample from which the usual latency is taken
_PERSISTENT_RETRIES: Final = 3  # fewer failures may only show a pool that discards old connections

# Whose attempts are examined, which determines what a pause between two attempts means:
#   steady      built-in clients, which never stop trying
#   shard       built-in clients in one of several shards, in which they may have nothing to write
#   program     an application or a library, which may be idle, and whose timeouts are under test
#   connection  one connection of a program, which may use other connections during any pause
Clients = Literal["steady", "shard", "program", "connection"]


class Outage(NamedTuple):
    """An outage of a database, a shard or a client.

    Attributes:
        since: When the first failed or slow attempt began.
        until: The next success; if the clients went idle before it, the last sign of the outage.
        recovered: The time of the next success; None if there was none.
        at_least: The time from the first to the last failure, extended by known downtime.
        at_most: The time between the surrounding successes; None if the outage is open.
        proven: `at_least`, or how long clients waited for replies if that is longer. The outage
            exceeds every lower limit.
        possible: `at_most`, without the time in which the database is known to have worked. The
            outage is within every limit of this length or more.
        is_wait: No attempt failed; the clients only waited for slow successes.
    """

    since: int
    until: int
    recovered: int | None
    at_least: int
    at_most: int | None
    proven: int
    possible: int | None
    is_wait: bool = False

    @property
    def window(self) -> Window:
        return self.since, self.until

    @property
    def observed(self) -> int:
        return self.until - self.since


class Downtime(NamedTuple):
    """The periods in which no attempt succeeded, in time order.

    Attributes:
        failing: The periods with a failed attempt, however short.
        waiting: The periods in which the clients only waited for slow successes.
    """

    failing: list[Window]
    waiting: list[Window]


class _Gap(NamedTuple):
    """The time between two successes.

    Attributes:
        served: The latest time at which the database is known to have served before the gap.
        since, until: When the two successes completed, or when the clients started and stopped.
        latency: How long a request usually took before the gap.
    """

    served: int
    since: int
    until: int
    is_closed: bool
    latency: int


class _Miss(NamedTuple):
    """The part of a failed attempt, or of a slow success, that lies in a gap."""

    began: int
    ended: int
    is_slow_success: bool


@dataclass(frozen=True, kw_only=True)
class OutageFinder:
    """Finds the outages in a series of attempts.

    Attributes:
        begin, end: When the clients started and stopped.
        slow_ns: A success counts as an outage if it waited this long while nothing succeeded.
        settled: When the harness's own write succeeded after the clients had stopped, if it did.
        locked_out: When the clients could not log in. The outages that this explains are omitted.
    """

    clients: Clients
    end: int
    begin: int = 0
    state: ServiceState = field(default_factory=ServiceState)
    slow_ns: int = MIN_OUTAGE_NS
    settled: int | None = None
    locked_out: Sequence[Window] = ()

    def find(self, attempts: Attempts) -> list[Outage]:
        """Return the outages in time order, including the longest one, however short."""
        min_ns = max(1, min(RESOLUTION_NS, self.slow_ns // 2))
        while not (found := self._in_gaps(attempts, min_ns)):
            if min_ns == 1 or not attempts.failures.began:
                break
            min_ns = max(1, min_ns // 4)
        return found

    def downtime(self, attempts: Attempts) -> Downtime:
        """Return the periods behind a share of available time.

        Blocked clients send no new attempts. So an outage begins at the last success if an older
        attempt hung from then until the first failure.
        """
        found = Downtime(list(self._brief_outages(attempts)), [])
        times, resumed = attempts.successes.ended, 0
        for outage in self._in_gaps(attempts, RESOLUTION_NS):
            since, until = outage.window
            last = times[at - 1] if (at := bisect_right(times, since)) else since
            in_flight = attempts.failed_between(resumed, last, ended_after=last)
            start = last if any(ended >= since for _, ended in in_flight) else since
            (found.waiting if outage.is_wait else found.failing).append((start, until))
            if until - start >= MIN_OUTAGE_NS:  # an attempt from then hangs because of that outage
                resumed = until
        found.failing.sort()
        return found

    def _brief_outages(self, attempts: Attempts) -> Iterator[Window]:
        """Yield the outages in the gaps that are shorter than `RESOLUTION_NS`.

        A run with one failing client has thousands of these, and no poll resolves them. Each simply
        lasts from its first failed attempt to the next success.
        """
        times, failures, at = attempts.successes.ended, attempts.failures.began, 0
        while at < len(failures) and (since := failures[at]) < self.end:
            following = bisect_right(times, since)
            if following == len(times) or (until := times[following]) > self.end:
                return  # `_in_gaps` examines the last gap, whatever its length
            if until - (times[following - 1] if following else self.begin) < RESOLUTION_NS:
                yield since, until
            at = bisect_left(failures, until, at + 1)

    def _in_gaps(self, attempts: Attempts, min_ns: int) -> list[Outage]:
        times = attempts.successes.ended
        count = bisect_right(times, self.end)
        last = times[count - 1] if count else self.begin
        spans = [(*each, True) for each in long_gaps(times, self.begin, last, min_ns)]
        found = []
        for since, until, is_closed in (*spans, (last, self.end, False)):
            at = bisect_right(times, since)
            recent = attempts.successes.rows(max(0, at - _RECENT_SUCCESSES), at)
            served = max(recent)[0] if recent else self.begin
            gap = _Gap(served, since, until, is_closed, _usual_latency(recent))
            groups = list(self._split(self._misses(attempts, gap), gap))
            for group in groups:
                backoff = max(attempts.backoffs.get(each.ended, 0) for each in group)
                invoked = min(attempts.invoked.get(each.began, OPEN) for each in group)
                is_last = group is groups[-1]
                found.append(self._measure(group, gap, backoff, invoked, is_last=is_last))
        return [each for each in found if not self._is_lockout(each)]

    def _is_lockout(self, outage: Outage) -> bool:
        if not self.locked_out or outage.observed <= 0:
            return False
        share = uncovered_share(self.locked_out, *outage.window)
        return share < 1 / 2 and share * outage.observed < MIN_OUTAGE_NS

    def _misses(self, attempts: Attempts, gap: _Gap) -> list[_Miss]:
        # A failure says nothing about the gap if a later request had already succeeded.
        misses = [
            _Miss(max(began, gap.since), min(ended, gap.until), False)
            for began, ended in attempts.failed_between(
                gap.served, gap.until, ended_after=gap.since
            )
        ]
        if gap.until - gap.since >= self.slow_ns:
            # A server that resumes replies to the waiting requests in any order.
            latest = gap.until + RESOLUTION_NS if gap.is_closed else OPEN
            # An immediate retry that waits continues the outage, even if it is not slow by itself.
            retried = max((each.ended + RESOLUTION_NS for each in misses), default=-1)
            brief_ns = min(self.slow_ns, RESOLUTION_NS)
            misses += [
                _Miss(max(began, gap.since), gap.until, True)
                for began, _ in attempts.succeeded_between(gap.until, latest)
                if gap.until - began >= (brief_ns if began <= retried else self.slow_ns)
                and began >= gap.served - RESOLUTION_NS
            ]
        return sorted(misses)

    def _split(self, misses: Sequence[_Miss], gap: _Gap) -> Iterator[Sequence[_Miss]]:
        """Group the failures of a gap into outages."""
        bursts = merged(((each.began, each.ended) for each in misses), POLL_DELAY_NS)
        first = start = while_working = 0
        for at, (since, until) in enumerate(bursts):
            while_working += self._follows_recovery(since, until)
            end = bisect_right(misses, until, key=lambda each: each.began)
            if at + 1 < len(bursts):
                if self.clients == "connection":
                    is_over = bursts[at + 1][0] - until > PROMPT_NS
                else:  # the database's state does not excuse a client that fails regardless
                    so_far = bursts[first][0], until
                    is_over = while_working < _PERSISTENT_RETRIES and self._served(
                        so_far, misses[end - 1].began, bursts[at + 1 : at + 3], gap
                    )
                if not is_over:
                    continue
            yield misses[start:end]
            first, start, while_working = at + 1, end, 0

    def _follows_recovery(self, since: int, until: int) -> bool:
        """Return whether the database, after an earlier disruption, worked during an interval."""
        period = self.state.working_throughout(since, until)
        return period is not None and period[0] > 0

    def _served(self, failing: Window, sent: int, later: Sequence[Window], gap: _Gap) -> bool:
        """Return whether the database may have served between some failures and `later` ones.

        The last failed request was `sent` at some time, and may have hung beyond the recovery.
        """
        resumed, disrupted = self.state.resumed_after(failing[1])
        began, ended = later[0]
        failed = min(ended, began + RESOLUTION_NS)  # a fault may hit a request that is in flight
        if disrupted <= failed or failing[1] < self.state.resumed_after(sent)[1] <= failed:
            return True
        # No attempt tested the lull. That splits the lower bound, and leaves the upper bound alone.
        if any(sent <= a and failing[1] < b <= failed for a, b in self.state.lulls):
            return True
        if self.clients == "steady" or began - resumed <= PROMPT_NS or self._refused(began, ended):
            return False
        # The client failed again after the database had recovered. Either it keeps failing, or it
        # had been idle and found its connection broken.
        if gap.is_closed and gap.until - began <= PROMPT_NS:
            return True
        next_pause = later[1][0] - ended if later[1:] else 0
        return began - failing[1] > MAX_BACKOFF_RATIO * max(failing[1] - failing[0], next_pause)

    def _refused(self, since: int, until: int) -> bool:
        return any(a <= until and since <= b for a, b in self.state.refusing)

    def _measure(
        self, misses: Sequence[_Miss], gap: _Gap, backoff: int, invoked: int, *, is_last: bool
    ) -> Outage:
        """Return an outage's bounds. It may have begun during a deliberate wait since `invoked`."""
        since, ended = misses[0].began, max(each.ended for each in misses)
        slow = [each.ended - each.began for each in misses if each.is_slow_success]
        # The first request may have been in flight when the outage began. The last request may have
        # been dropped at once, so its timeout proves nothing about the database.
        first = min(since + gap.latency, *(each.ended for each in misses))
        last = max(misses[-1].began, gap.until - gap.latency if slow else 0)
        # Downtime is proven a little after it begins. After a lull, it belongs to the next fault.
        reach = min([ended + POLL_DELAY_NS, *(a for a, b in self.state.lulls if b > ended)])
        for a, b in clipped(self.state.down, gap.since, gap.until):
            if a <= reach and since <= b:
                first, last = min(first, a), max(last, b)
        at_least, until = max(0, last - first), max(ended, last)
        waited = max(slow, default=0) if self.clients in ("steady", "shard") else ended - since
        proven = max(at_least, waited)

        earliest = min(first, self._earliest_start(misses, gap), max(invoked, gap.since))
        latest = self._latest_end(misses, gap, until, is_last=is_last)
        closed = gap.until if gap.is_closed else latest
        backoff = max([backoff, *(b.began - a.ended for a, b in pairwise(misses))])
        next_pause = MAX_BACKOFF_RATIO * backoff if self.clients == "program" else 0
        is_retry = gap.until - ended <= max(PROMPT_NS, next_pause)
        # Slow successes in a row are separate outages, each of which ends with its reply.
        served = (
            max(gap.served, gap.since - gap.latency) if len(slow) == len(misses) else gap.served
        )
        # One failure of a working database, such as a conflict, says nothing about the next pause.
        is_brief = len(misses) == 1 and ended - since < RESOLUTION_NS
        is_isolated = is_brief and self.state.working_throughout(since, gap.until)
        lasts = not is_isolated if self.clients == "steady" else gap.is_closed and is_retry
        if is_last and lasts:
            until = gap.until
        return Outage(
            since=since,
            until=until,
            recovered=gap.until if gap.is_closed else None,
            at_least=at_least,
            at_most=None if closed is None else closed - served,
            proven=proven,
            possible=None if latest is None else max(proven, latest - earliest),
            is_wait=len(slow) == len(misses),
        )

    @property
    def _trusts_state(self) -> bool:
        """Steady clients are better evidence than the mere absence of faults."""
        return self.clients != "steady" or self.state.is_polled

    def _earliest_start(self, misses: Sequence[_Miss], gap: _Gap) -> int:
        """Return the earliest start of an outage that the other evidence allows."""
        since = misses[0].began
        if all(each.is_slow_success for each in misses):
            return since
        if not self._trusts_state:
            return gap.served
        period = self.state.working_throughout(since, misses[0].ended)
        is_prompt = gap.is_closed and gap.until - since <= PROMPT_NS
        # A redirection after idle time is no outage, but a program may also wake up late in one.
        if self.clients != "steady" and is_prompt and self._may_be_stale_route(misses[0]):
            return since
        if period is None:
            ends = [b for a, b in self.state.working if a < since]
            return max(gap.served, min(since, max(ends, default=0)))
        return since if self._is_clients_own(since, misses[0].ended, period) else gap.served

    def _may_be_stale_route(self, miss: _Miss) -> bool:
        """Return whether a client may have failed only because it had not used the database."""
        worked = self.state.working_throughout(miss.began, miss.began) is not None
        return self.clients == "shard" or (worked and not self._refused(miss.began, miss.ended))

    def _is_clients_own(self, since: int, until: int, working: Window) -> bool:
        """Return whether a brief failure casts no doubt on the working period around it.

        A program finds a connection that an earlier fault broke. Built-in clients also have
        conflicts, after which they may leave the shard.
        """
        if self.clients == "steady" or until - since > PROMPT_NS or self._refused(since, until):
            return False
        return self.clients == "shard" or working[0] > 0

    def _latest_end(
        self, misses: Sequence[_Miss], gap: _Gap, until: int, *, is_last: bool
    ) -> int | None:
        """Return the latest end of an outage that the other evidence allows; None if it is open."""
        since, final = misses[0].began, misses[-1]
        ends, is_idle = [gap.until] if gap.is_closed else [], gap.until - until > PROMPT_NS
        period = self.state.working_throughout(final.began, final.ended)
        if self._trusts_state and (period is None or not is_last):
            resumed = self.state.resumed_after(final.began)[0] + self.state.reconnect_ns
            # A server that is loading or lacks replicas reports its role, but may go on refusing.
            may_refuse = is_last and self._refused(final.began, final.ended)
            if max(resumed, until) < gap.until and not may_refuse:
                ends.append(max(resumed, until))
        elif period and is_idle and self._is_clients_own(since, until, period):
            ends.append(until)
        # The harness's own write does not vouch for clients that keep failing without a fault.
        if self.settled is not None and (period is None or until - since <= PROMPT_NS):
            ends.append(max(self.settled, gap.until))
        return min(ends, default=None)


def _usual_latency(successes: Sequence[Window]) -> int:
    """Return the longest latency, without the outliers that an earlier outage caused."""
    latencies = sorted(b - a for a, b in successes if b - a < MIN_OUTAGE_NS)
    return min(latencies[-1], 3 * latencies[len(latencies) // 2]) if latencies else 0
