"""The lease of a primary: until when it serves.

A lease begins before its renewal is sent, as nobody knows when the log will have it. Renewals are
entries of the log, so whoever wants to be the next primary has seen the last one, and waits longer
than it says (`election`). docs/memorydb-rules.md has why two leases never overlap.

While one command holds the event loop nothing can renew the lease. A thread could, but then a
primary that hangs for ever would keep its lease for ever. So before work that may take long, the
primary asks for a lease that outlasts it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable

from harness.host import Host
from harness.points import sometimes
from targets.memorydb_py.invariants import Broken
from targets.memorydb_py.node.settings import Settings

MS = 1_000_000
LONG_WORK = 10_000  # elements: the lease must outlast work on so many
WORK_MS = 5000  # what such work may take
ELEMENTS_A_MS = 100  # at least, on a busy machine: more work may take longer
WORK_MS_MAX = 30_000  # what any work may take: so long a shard may lack a primary that hangs in it
SPARE_MS = 1000  # that a lease is longer than the work
KNOWS_LONG_LEASES = 2  # the first engine version that does
LONG_FOR_MS = 300  # how long renewals stay long after it


class Lease:
    """`until`: when it ends, by `Host.lease_ns`; 0 if there is none. `long_until`: until then
    renewals are long; 0 if none was since this node became the primary."""

    def __init__(
        self, host: Host, settings: Settings, renew: Callable[[int], Awaitable[bool]]
    ) -> None:
        """`renew`: appends a renewal for so many ms; returns whether it was committed."""
        self.until = self.long_until = 0
        self._host = host
        self._settings = settings
        self._renew = renew
        self._loop = asyncio.get_running_loop()
        self._asked = 0  # when a renewal was last asked for
        self._latest = 0  # the latest end that one has asked for
        self._ends: deque[int] = deque()  # of the leases whose renewals are not acknowledged
        self._term = 0  # grows with each beginning and end
        self._work_ms = 0  # that a long lease has to outlast
        self._work_until = 0  # as long as no shorter work takes its place
        self._waiting: list[Callable[[], None]] = []  # for a long lease
        self._undecided: list[Callable[[], None]] = []  # whether it is renewed
        self._task: asyncio.Task[None] | None = None

    def begin(self, asked: int) -> None:
        """This node has become the primary, by an entry that it asked for then."""
        self._term += 1
        self._asked = asked
        self._work_ms = self._work_until = self.long_until = 0
        self.until = self._latest = asked + self._settings.lease_ms * MS

    def end(self) -> None:
        """Stop serving at once."""
        self._term += 1
        self.until = 0
        self._ends.clear()
        self._wake()
        self._decide()

    @property
    def is_over(self) -> bool:
        """Whether it ended so long ago that another node may have one."""
        return self._host.lease_ns() - self.until > self._settings.backoff_ms * MS

    @property
    def is_in_doubt(self) -> bool:
        """Whether it has ended, and may still be renewed before another node can have one."""
        late_ns = self._host.lease_ns() - self.until
        spare_ms = self._settings.backoff_ms - self._settings.lease_ms
        return self.until > 0 and 0 <= late_ns < spare_ms * MS

    def when_decided(self, then: Callable[[], None]) -> None:
        """Call `then` when a lease in doubt was renewed, or is in doubt no more."""
        sometimes("a command waited, as the lease had ended and might be renewed")
        self._undecided.append(then)

    def _decide(self) -> None:
        undecided, self._undecided = self._undecided, []
        for then in undecided:
            then()

    def keep(self, *, long: bool) -> None:
        """Renew it if that is due; `long`: for longer, as renewals take long."""
        now = self._host.lease_ns()
        if self._undecided and not self.is_in_doubt:
            self._decide()
        if long:
            self._expect(now, WORK_MS)
        if now - self._asked >= self._settings.renew_ms * MS:
            self._start(now)

    def outlasts(self, work: int, then: Callable[[], None]) -> bool:
        """Return whether the lease outlasts work on so many elements that begins now. If not, renew
        it for that long, and call `then` when that is committed or the lease has ended."""
        if self._settings.engine_version < KNOWS_LONG_LEASES:
            return True  # replicas of that version would not wait for the end of a long lease
        now = self._host.lease_ns()
        work_ms = min(max(WORK_MS, work // ELEMENTS_A_MS), WORK_MS_MAX)
        self._expect(now, work_ms)
        if self.until - now >= work_ms * MS:
            return True
        sometimes("long work waited for a longer lease")
        self._waiting.append(then)
        if len(self._waiting) == 1:
            self._start(now)
        return False

    def _expect(self, now: int, work_ms: int) -> None:
        """Let renewals be long for a while."""
        self.long_until = now + LONG_FOR_MS * MS
        if work_ms >= self._work_ms or (now >= self._work_until and not self._waiting):
            self._work_ms, self._work_until = work_ms, self.long_until

    def _start(self, now: int) -> None:
        self._asked = now
        self._task = self._loop.create_task(self._extend(now))

    async def _extend(self, asked: int) -> None:
        """Renew the lease. The renewal tells for how long, so that a replica waits accordingly. A
        lease may become shorter: the primary keeps to the shorter one before it sends it, as from
        then on a replica may observe it, and wait for no longer one."""
        term = self._term
        if not self.until:  # it has ended meanwhile
            sometimes("a renewal was due after the lease had ended")
            self._wake()
            return
        # A short one would shorten the long one that is asked for, before it is acknowledged.
        long = asked < self.long_until or len(self._waiting) > 0
        long = long and self._settings.engine_version >= KNOWS_LONG_LEASES
        lease_ms = max(self._settings.lease_ms, self._work_ms + SPARE_MS if long else 0)
        end = asked + lease_ms * MS
        self._latest = max(self._latest, end)
        self._ends.append(end)
        self.until = min(self.until, end)
        done = await self._renew(lease_ms)
        if self._term != term:
            sometimes("a renewal was answered after the role had changed")
            return
        self._ends.popleft()
        if done:
            self._prolong(min([end, *self._ends]))
        if long or not done:
            self._wake()

    def _prolong(self, end: int) -> None:
        if end > self._latest:
            raise Broken(
                f"the lease was extended until {end}, but was requested only until {self._latest}"
            )
        if self._undecided:
            sometimes("a lease was renewed after it had ended")
        self.until = end

    def _wake(self) -> None:
        """Call those that wait for a long lease, and keep it until they have begun."""
        waiting, self._waiting = self._waiting, []
        if waiting:
            self.long_until = self._work_until = self._host.lease_ns() + LONG_FOR_MS * MS
        for then in waiting:
            then()
