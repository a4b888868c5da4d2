"""The primary's lease: the time until which it may serve clients.

A lease counts from before its renewal is sent, because the primary cannot know when the log commits
it. Renewals are log entries, so any candidate has seen the last one, and waits longer than its
duration (`election`). docs/design/memorydb-rules.md shows why two leases never overlap.

The lease cannot be renewed while a command blocks the event loop. A renewal thread would let a hung
primary keep its lease forever. Instead, the primary requests a long lease before it starts work
that may be slow.

Slow work is a command that is estimated at 10,000 elements or more (about 40 ms; see the engine's
`cost_estimate`), more than a megabyte of arguments, or a step of a script that cannot pause
(`scripts`). The long lease lasts 6 s; above 500,000 elements it lasts one second per 100,000
elements plus one second, up to 31 s. Renewals are short again 300 ms after the work. These figures
are the defaults of `Thresholds`. Nodes with `engine-version` 1 never request a long lease.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.invariants import InvariantViolation
from targets.memorydb_py.node.settings import Settings

NS_PER_MS = 1_000_000
LONG_LEASES_MIN_VERSION = 2  # the first engine version that can extend leases for slow work


class Lease:
    """Renews the lease and tracks its end.

    Attributes:
        until: When the lease ends, by `Host.lease_ns`; 0 if there is none.
        long_until: The time until which renewals request a long lease, one that outlasts slow work;
            0 if none was needed since this node became the primary.
    """

    def __init__(
        self, host: Host, settings: Settings, renew: Callable[[int], Awaitable[bool]]
    ) -> None:
        """Create the state of a node that holds no lease.

        Args:
            renew: Appends a renewal for a duration in ms, and returns whether it committed.
        """
        self.until = self.long_until = 0
        self._host = host
        self._settings = settings
        self._thresholds = settings.thresholds
        self._renew = renew
        self._loop = asyncio.get_running_loop()
        self._requested_ns = 0  # when the last renewal was requested
        self._latest_requested_end = 0  # the latest end that any renewal has requested
        # The lease ends that the unacknowledged renewals have requested, oldest first.
        self._pending_expiries: deque[int] = deque()
        # Incremented whenever the lease is acquired or given up, to detect stale renewals.
        self._generation = 0
        self._work_ms = 0  # the duration of the slow work that the lease must outlast
        self._work_until = 0  # until this time, shorter work does not lower `_work_ms`
        # Called when a renewal that extends the lease for slow work commits.
        self._long_lease_waiters: list[Callable[[], None]] = []
        # Called when a late renewal is resolved.
        self._late_renewal_waiters: list[Callable[[], None]] = []
        self._task: asyncio.Task[None] | None = None

    def acquire(self, asked: int) -> None:
        """Start the lease of a new primary, counted from when it sent its leadership entry."""
        self._generation += 1
        self._requested_ns = asked
        self._work_ms = self._work_until = self.long_until = 0
        self.until = self._latest_requested_end = asked + self._settings.lease_ms * NS_PER_MS

    def relinquish(self) -> None:
        """Give up the lease immediately, and wake all commands that wait for a renewal."""
        self._generation += 1
        self.until = 0
        self._pending_expiries.clear()
        self._wake_long_lease_waiters()
        self._wake_late_renewal_waiters()

    @property
    def is_past_renewal(self) -> bool:
        """Whether the lease expired so long ago that another node may be the primary."""
        return self._host.lease_ns() - self.until > self._settings.backoff_ms * NS_PER_MS

    @property
    def is_in_doubt(self) -> bool:
        """Whether the lease has expired but can be renewed before another node may campaign."""
        late_ns = self._host.lease_ns() - self.until
        spare_ms = self._settings.backoff_ms - self._settings.lease_ms
        return self.until > 0 and 0 <= late_ns < spare_ms * NS_PER_MS

    def call_when_renewed_or_lost(self, then: Callable[[], None]) -> None:
        """Call `then` once an expired lease has been either renewed or permanently lost."""
        sometimes("a command waited, as the lease had ended and might be renewed")
        self._late_renewal_waiters.append(then)

    def _wake_late_renewal_waiters(self) -> None:
        undecided, self._late_renewal_waiters = self._late_renewal_waiters, []
        for then in undecided:
            then()

    def renew_if_due(self, *, long: bool) -> None:
        """Renew the lease if the renewal interval has passed.

        Args:
            long: Whether to request a long lease, because the log has a large backlog.
        """
        now = self._host.lease_ns()
        if self._late_renewal_waiters and not self.is_in_doubt:
            self._wake_late_renewal_waiters()
        if long:
            self._request_long_leases(now, self._thresholds.long_work_min_ms)
        if now - self._requested_ns >= self._settings.renew_ms * NS_PER_MS:
            self._start_renewal(now)

    def covers_work_or_extend(self, work: int, then: Callable[[], None]) -> bool:
        """Return whether the lease outlasts processing `work` elements, starting now.

        If not, request a long lease, and call `then` when it is committed or the lease has ended.
        """
        if self._settings.engine_version < LONG_LEASES_MIN_VERSION:
            return True  # replicas of that version would not wait for an extended lease to end
        now = self._host.lease_ns()
        min_ms = self._thresholds.long_work_min_ms
        estimate_ms = min_ms * work // self._thresholds.longer_work_elements
        work_ms = min(max(min_ms, estimate_ms), self._thresholds.long_work_max_ms)
        self._request_long_leases(now, work_ms)
        if self.until - now >= work_ms * NS_PER_MS:
            return True
        sometimes("long work waited for a longer lease")
        self._long_lease_waiters.append(then)
        if len(self._long_lease_waiters) == 1:
            self._start_renewal(now)
        return False

    def _request_long_leases(self, now: int, work_ms: int) -> None:
        """Extend the lease for slow work in all renewals of the next `long-renewal-period-ms`."""
        self.long_until = now + self._thresholds.long_renewal_period_ms * NS_PER_MS
        if work_ms >= self._work_ms or (now >= self._work_until and not self._long_lease_waiters):
            self._work_ms, self._work_until = work_ms, self.long_until

    def _start_renewal(self, now: int) -> None:
        self._requested_ns = now
        self._task = self._loop.create_task(self._send_renewal(now))

    async def _send_renewal(self, requested_ns: int) -> None:
        """Append a renewal, which records its duration so that replicas wait long enough.

        A renewal can shorten the lease. The primary adopts the shorter end before sending the
        renewal, because a replica that observes it no longer waits for the longer lease.
        """
        generation = self._generation
        if not self.until:  # the lease was given up before this task started
            sometimes("a renewal was due after the lease had ended")
            self._wake_long_lease_waiters()
            return
        # While slow commands wait for an extended lease, a renewal of normal length would cancel
        # the extension in flight.
        long = requested_ns < self.long_until or len(self._long_lease_waiters) > 0
        long = long and self._settings.engine_version >= LONG_LEASES_MIN_VERSION
        long_ms = self._work_ms + self._thresholds.long_lease_margin_ms
        lease_ms = max(self._settings.lease_ms, long_ms if long else 0)
        end = requested_ns + lease_ms * NS_PER_MS
        self._latest_requested_end = max(self._latest_requested_end, end)
        self._pending_expiries.append(end)
        self.until = min(self.until, end)
        committed = await self._renew(lease_ms)
        if self._generation != generation:
            sometimes("a renewal was answered after the role had changed")
            return
        self._pending_expiries.popleft()
        if committed:
            # A later renewal in flight may be shorter, and replicas may already have observed it.
            self._prolong(min([end, *self._pending_expiries]))
        if long or not committed:
            self._wake_long_lease_waiters()

    def _prolong(self, end: int) -> None:
        """Set the lease's end, checking that some renewal has requested that much time."""
        if not self.until:
            raise InvariantViolation("a lease was extended after it had been given up")
        if end > self._latest_requested_end:
            raise InvariantViolation(
                f"the lease was extended until {end}, "
                f"but was requested only until {self._latest_requested_end}"
            )
        if self._late_renewal_waiters:
            sometimes("a lease was renewed after it had ended")
        self.until = end

    def _wake_long_lease_waiters(self) -> None:
        """Wake the slow commands that wait for an extended lease.

        Renewals keep requesting the extension until those commands start.
        """
        waiting, self._long_lease_waiters = self._long_lease_waiters, []
        if waiting:
            self.long_until = self._work_until = (
                self._host.lease_ns() + self._thresholds.long_renewal_period_ms * NS_PER_MS
            )
        for then in waiting:
            then()
