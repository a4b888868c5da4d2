"""The leases on a key, and how a command changes them. Times are on the recorder's clock."""

import re
from collections.abc import Collection
from typing import Final, NamedTuple

import msgspec

from harness.plugins.applications.recording.locks.effects import FOREVER, Attempt, Change, Request

# A lease is shortened by this much and by 1%, because the servers' clocks differ a little.
CLOCK_MARGIN_NS: Final = 10_000_000
# A holder that gives up after a WAIT sends its release within this time.
PROMPT_NS: Final = 100_000_000
RECONNECT_NS: Final = 2_000_000_000  # the same, if the WAIT failed and the client must reconnect
_TOKEN: Final = re.compile(rb"[\w.:@/+=-]{1,128}")  # unlike text, JSON and other cached data
MIN_IDENTITY_BYTES: Final = 4  # a shorter value, such as `1`, does not identify a leader
MIN_UNIQUE_TOKEN_BYTES: Final = 8  # all holders may share a shorter value, such as `locked`
Key = tuple[int, bytes]  # the database and the name


def earliest_expiry(called: int, ttl: int) -> int:
    """Return the time before which a TTL cannot end, if its command was sent at `called`."""
    return min(FOREVER, called + max(0, ttl - ttl // 100 - CLOCK_MARGIN_NS))


class KeyFamily(msgspec.Struct, gc=False):
    """How the application uses keys that differ only in numbers or identifiers.

    Attributes:
        first: The time of the first attempt to acquire such a key.
        last: The time of the last attempt or release.
        deletions: How many acquisitions their owner ended with a plain DEL.
        polled_deletions: The same, for the acquisitions that followed a GET that found no key.
        renewals: How many acquisitions their owner renewed as a leader does.
        latest: The token and the process of the latest acquisition.
        is_shared: Processes set the same value, or one prolonged a key that it had not set.
        checks_tokens: A command released or extended such a key by its holder's token.
        hidden: A key that a script may have acquired without the recording showing it.
        suspects: The number of stored `Suspect`s.
        truncated: A lease or a suspect was dropped at a size limit.
    """

    first: int
    last: int
    acquisitions: int = 0
    deletions: int = 0
    polled_deletions: int = 0
    renewals: int = 0
    latest: tuple[bytes, str] | None = None
    is_shared: bool = False
    checks_tokens: bool = False
    hidden: bytes | None = None
    suspects: int = 0
    truncated: bool = False

    @property
    def is_lock(self) -> bool:
        """Cache entries and deduplication markers also use SET NX, but are left to expire."""
        released = self.deletions + (0 if self.is_shared else self.renewals)
        return self.checks_tokens or (
            0 < self.acquisitions <= 2 * released
            # The process that filled a cache entry may also invalidate it, but less regularly.
            or 0 < 3 * self.acquisitions <= 4 * (self.deletions + self.polled_deletions)
        )

    def count_acquisition(self, token: bytes, process: str) -> None:
        self.acquisitions += 1
        if self.latest is not None and self.latest[0] == token and self.latest[1] != process:
            self.is_shared = True
        self.latest = token, process


class Unconfirmed(msgspec.Struct, gc=False):
    """A WAIT that did not confirm an acquisition, and the holder's writes before its release.

    Attributes:
        time: When the holder learned the outcome.
        has_count: The holder received a number of replicas, instead of an error or no reply.
        has_written: The acquiring connection wrote another key.
        may_have_written: The process wrote another key, perhaps in an unrelated thread.
    """

    time: int
    has_count: bool = False
    has_written: bool = False
    may_have_written: bool = False


class Lease(msgspec.Struct, eq=False, gc=False):
    """A successful acquisition.

    Attributes:
        until: The earliest time at which the lease can expire.
        may_last_until: The same, if the extensions with an unknown outcome succeeded.
        changed: When the last command that set the TTL returned.
        follows_miss: The acquisition followed a GET that found no key.
        since: When the application received the acknowledgement; `FOREVER` until then.
        ended: When a command was sent that released, deleted or overwrote the key.
        doubtful_from: From when a command with an unknown outcome may have ended the lease.
        released: When the holder sent a release with its token.
        is_closed: The holder has sent a release of any kind.
        reads: How often the holder has read its token with GET.
        is_renewed: The lease counts among its family's `renewals`.
        unconfirmed: Set if a WAIT followed the acquisition and did not confirm it.
    """

    attempt: Attempt
    request: Request
    family: KeyFamily
    until: int
    may_last_until: int
    changed: int
    follows_miss: bool
    since: int = FOREVER
    ended: int = FOREVER
    doubtful_from: int = FOREVER
    released: int | None = None
    is_closed: bool = False
    reads: int = 0
    is_renewed: bool = False
    unconfirmed: Unconfirmed | None = None

    @property
    def is_used(self) -> bool | None:
        """False if the holder gave up after a WAIT; None if the traffic does not show whether."""
        if (wait := self.unconfirmed) is None:
            return True
        is_late = self.ended - wait.time > (PROMPT_NS if wait.has_count else RECONNECT_NS)
        if self.is_closed and (wait.has_written or (is_late and wait.has_count)):
            return True
        # After a connection error, a client may be unable to send its release at all.
        is_retained = is_late and (wait.has_count or self.is_closed)
        return None if is_retained or wait.may_have_written else False

    def may_be_held(self, time: int) -> bool:
        return time < self.ended and time < self.may_last_until

    def is_held(self, time: int) -> bool:
        return time < min(self.ended, self.until, self.doubtful_from)

    def belongs_to(self, change: Change, request: Request) -> bool:
        """Return whether this lease's holder sent a command."""
        if change.tokens or change.overwrites:
            return self.attempt.token in change.tokens
        is_open = self.since <= request.called < self.may_last_until and not self.is_closed
        return is_open and self.request.client.is_same_owner(request.client)

    def apply_own(self, change: Change, request: Request) -> None:
        """Apply a command of this lease's holder."""
        if change.is_conditional:
            self.family.checks_tokens = True
        if change.ttl:
            self._extend(change, request)
            self._count_renewal(change, request)
        elif change.outcome == "maybe" and not change.is_release:
            self.doubtful_from = min(self.doubtful_from, request.called)
        else:
            self.ended = min(self.ended, request.called)
            if change.is_release:
                self.count_release(request, is_own=True)
            if change.tokens and self.released is None:
                self.released = request.called

    def count_release(self, request: Request, *, is_own: bool) -> None:
        family = self.family
        if not self.is_closed and not self.follows_miss:
            family.deletions += 1
        elif not self.is_closed and is_own and self.reads <= 1:  # a holder may verify its token
            family.polled_deletions += _TOKEN.fullmatch(self.attempt.token) is not None
        family.last, self.is_closed = max(family.last, request.called), True

    def _count_renewal(self, change: Change, request: Request) -> None:
        """Recognize a leader, which renews with XX or after it has read its own token."""
        if not self.is_renewed and change.ttl != FOREVER and (change.needs_key or self.reads):
            # A cache with a sliding TTL also sends GET, SET NX, GET and EXPIRE.
            may_be_cache = self.follows_miss and not change.needs_key
            min_bytes = MIN_UNIQUE_TOKEN_BYTES if may_be_cache else MIN_IDENTITY_BYTES
            if len(self.attempt.token) >= min_bytes and _TOKEN.fullmatch(self.attempt.token):
                self.is_renewed = True
                self.family.renewals += 1
        self.family.last = max(self.family.last, request.called)

    def _extend(self, change: Change, request: Request) -> None:
        expiry = earliest_expiry(request.called, change.ttl)
        added = min(FOREVER, self.may_last_until + change.ttl) if change.may_add else expiry
        # A later command may have found the key of the next holder.
        is_in_order = self.changed <= request.called and request.returned < self.until
        if change.outcome == "done" and is_in_order:
            self.until, self.may_last_until = expiry, max(expiry, added)
        else:
            self.until = min(self.until, expiry)
            if request.returned != FOREVER:
                self.may_last_until = max(self.may_last_until, expiry)
        self.changed = max(self.changed, min(request.returned, expiry))

    def apply_foreign(self, change: Change, request: Request, *, is_certain: bool) -> None:
        """Apply a command of another client. `is_certain` means that it did affect this lease."""
        time = effective_time(change, request)
        if is_certain and (change.overwrites or not change.ttl):
            self.ended = min(self.ended, time)
            return
        self.doubtful_from = min(self.doubtful_from, time)
        if change.ttl and not change.overwrites and request.returned != FOREVER:
            self.may_last_until = max(self.may_last_until, time)


def effective_time(change: Change, request: Request) -> int:
    """Return the earliest time at which a command can end the lease of another client."""
    return request.called if change.overwrites else earliest_expiry(request.called, change.ttl)


class Suspect(NamedTuple):
    """Two leases that overlapped at `found`, unless a command that was then in flight ended one."""

    first: Lease
    second: Lease
    found: int

    @property
    def time(self) -> int:
        """When both holders had their acknowledgement."""
        return max(self.first.since, self.second.since)

    @property
    def is_possible(self) -> bool:
        return self.first.may_be_held(self.time) and self.second.may_be_held(self.time)


class Stray(NamedTuple):
    """A slow or unanswered command, which can have ended one lease between two times.

    `tokens` are those of the leases that the command can end; None for any lease.
    """

    since: int
    until: int
    tokens: Collection[bytes] | None
