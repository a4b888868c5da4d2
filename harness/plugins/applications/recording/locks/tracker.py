"""Applies the effects of all connections to the leases of each key, in bounded memory.

Commands arrive in the order of their replies, but count from when they were sent. A release that
is still in flight therefore withdraws a suspected overlap later, and an acquisition looks up the
changes that completed while it was in flight.
"""

from collections.abc import Collection, Hashable, Iterable
from itertools import takewhile
from typing import Final

from harness.plugins.applications.recording.continuity.state import pattern_of
from harness.plugins.applications.recording.locks.effects import (
    FOREVER,
    MAX_NAME_BYTES,
    Attempt,
    Change,
    Client,
    Request,
)
from harness.plugins.applications.recording.locks.leases import (
    Key,
    KeyFamily,
    Lease,
    Stray,
    Suspect,
    Unconfirmed,
    earliest_expiry,
    effective_time,
)

MAX_KEYS: Final = 20_000  # of each table
MAX_LEASES_PER_KEY: Final = 16
MAX_SUSPECTS_PER_FAMILY: Final = 1_000
MAX_SUSPECTS: Final = 10_000
MAX_TOKENS: Final = 16  # a call with more arguments may concern any token
# A slower command explains one overlap, instead of all those that began while it was in flight.
SLOW_NS: Final = 100_000_000


class RecentTimes:
    """The latest time of each of the most recent `MAX_KEYS` items.

    Attributes:
        forgotten_until: The latest time of any item that was dropped.
    """

    def __init__(self) -> None:
        self.forgotten_until = -1
        self._new: dict[Hashable, int] = {}
        self._old: dict[Hashable, int] = {}

    def add(self, item: Hashable, time: int) -> None:
        self._new[item] = time
        if len(self._new) >= MAX_KEYS:
            self.forgotten_until = max(self._old.values(), default=-1)
            self._old, self._new = self._new, {}

    def get(self, item: Hashable) -> int:
        return self._new.get(item, self._old.get(item, -1))

    def pop(self, item: Hashable) -> int:
        return max(self._old.pop(item, -1), self._new.pop(item, -1))


class LockTracker:
    """The state that all connections of a recording share.

    Attributes:
        leases: The leases that may still be held, or whose release is awaited.
        suspects: In the order in which they were found.
        changes: When each key, or each pair of a key and a token, was last changed.
        misses: When a GET last found each key missing, by key and node.
        strays_dropped_from: From when commands are missing from `strays`.
        flushes: When the last flush of each database returned; None stands for all databases.
        unconfirmed: By process or else connection, the open leases that a WAIT did not confirm.
        untracked: Stands for all families beyond the size limit, so it may mix locks and markers.
    """

    def __init__(self) -> None:
        self.leases: dict[Key, list[Lease]] = {}
        self.suspects: dict[Key, list[Suspect]] = {}
        self.strays: dict[Key, list[Stray]] = {}
        self.families: dict[bytes, KeyFamily] = {}
        self.changes, self.misses = RecentTimes(), RecentTimes()
        self.strays_dropped_from = FOREVER
        self.flushes: dict[int | None, int] = {}
        self.unconfirmed: dict[str | int, list[Lease]] = {}
        self.untracked = KeyFamily(0, 0)
        self._tokens = RecentTimes()  # of the acquisitions, each with its key
        self._suspect_count = self._stray_count = 0

    # --- acquisitions

    def attempt(self, database: int, attempt: Attempt, request: Request) -> Lease | None:
        """Record an attempt; return its lease, which counts once it is `acknowledged`."""
        if max(len(attempt.key), len(attempt.token)) > MAX_NAME_BYTES:
            return None
        key, family = (database, attempt.key), self._family(attempt.key, request.called)
        if watched := self.unconfirmed.get(_owner(request.client)):
            # The owner's next writes belong to its new attempt.
            watched[:] = [each for each in watched if each.attempt.key != attempt.key]
        if attempt.outcome == "done" or request.returned == FOREVER:
            self._tokens.add((key, attempt.token), request.called)
        if attempt.outcome == "maybe":
            family.hidden = attempt.key
        if attempt.outcome != "done":
            return None
        until = earliest_expiry(request.called, attempt.ttl)
        follows_miss = self.misses.pop((key, request.client.node)) >= 0
        lease = Lease(attempt, request, family, until, until, request.returned, follows_miss)
        last_change = max(
            self.changes.get(key),
            self.changes.get((key, attempt.token)),
            self.changes.forgotten_until,
            self.flushes.get(database, -1),
            self.flushes.get(None, -1),
        )
        if last_change >= request.called:
            lease.doubtful_from = 0
        if key not in self.leases and len(self.leases) >= MAX_KEYS:
            self._drop_leases(request.returned)
        leases = [each for each in self.leases.get(key, ()) if self._is_needed(key, each, request)]
        if len(leases) >= MAX_LEASES_PER_KEY:
            family.truncated |= leases.pop(0).may_be_held(request.returned)
        self.leases[key] = [*leases, lease]
        return lease

    def _is_needed(self, key: Key, lease: Lease, now: Request) -> bool:
        if key in self.suspects and not lease.is_closed:  # a later release shows that it was held
            return now.returned < lease.may_last_until
        return lease.may_be_held(now.returned)

    def acknowledged(self, database: int, lease: Lease, time: int) -> None:
        """Record that the application received the reply to an acquisition."""
        key, family = (database, lease.attempt.key), lease.family
        lease.since = time
        family.count_acquisition(lease.attempt.token, lease.request.client.process)
        for other in self.leases.get(key, ()):
            suspect = Suspect(other, lease, time)
            if other is lease or not suspect.is_possible:
                continue
            if family.suspects >= MAX_SUSPECTS_PER_FAMILY or self._suspect_count >= MAX_SUSPECTS:
                family.truncated = True
                return
            self.suspects.setdefault(key, []).append(suspect)
            family.suspects += 1
            self._suspect_count += 1

    def waited(self, database: int, lease: Lease, returned: int, *, is_confirmed: bool) -> None:
        """Record the WAIT that followed an acquisition. The holder cannot work before its end."""
        since = lease.since
        if since != FOREVER:
            lease.since = max(since, returned)
        if not is_confirmed:
            lease.unconfirmed = Unconfirmed(returned)
            self._watch(lease)
        self._withdraw_suspects((database, lease.attempt.key), since)

    def _watch(self, lease: Lease) -> None:
        """Look for the writes of a lease's holder. Beyond the size limits, assume that it wrote."""
        watched = self.unconfirmed.setdefault(_owner(lease.request.client), [])
        watched.append(lease)
        dropped = [watched.pop(0)] if len(watched) > MAX_LEASES_PER_KEY else []
        if len(self.unconfirmed) > MAX_KEYS:
            dropped += self.unconfirmed.pop(next(iter(self.unconfirmed)))
        for each in dropped:
            if each.unconfirmed is not None and not each.is_closed:
                each.unconfirmed.may_have_written = True

    def wrote(self, keys: Collection[bytes], request: Request) -> None:
        """Record a write, which suggests that its sender uses its unconfirmed leases."""
        owner = _owner(request.client)
        held = [e for e in self.unconfirmed.pop(owner, ()) if e.may_be_held(request.called)]
        for lease in held:
            is_other_key = any(key != lease.attempt.key for key in keys)
            if lease.unconfirmed and is_other_key and request.called >= lease.request.called:
                lease.unconfirmed.may_have_written = True
                lease.unconfirmed.has_written |= request.client is lease.request.client
        if held:
            self.unconfirmed[owner] = held

    def _family(self, name: bytes, time: int) -> KeyFamily:
        pattern = pattern_of(name)
        family = self.families.get(pattern)
        if family is None:
            family = self.untracked
            if len(self.families) < MAX_KEYS:
                family = self.families[pattern] = KeyFamily(time, time)
        family.last = max(family.last, time)
        return family

    def _drop_leases(self, now: int) -> None:
        """Halve the table. Leases that have ended go first, then those of keys that are no lock."""

        def priority(key: Key) -> tuple[bool, bool]:
            leases = self.leases[key]
            return any(each.may_be_held(now) for each in leases), leases[0].family.is_lock

        for key in sorted(self.leases, key=priority)[: MAX_KEYS // 2]:
            for lease in self.leases.pop(key):
                lease.family.truncated |= lease.may_be_held(now)

    # --- releases, extensions and other changes

    def change(self, database: int, change: Change, request: Request) -> None:
        if len(change.key) > MAX_NAME_BYTES:
            return
        key = database, change.key
        if change.is_conditional and change.is_release:
            self._family(change.key, request.called).checks_tokens = True
        is_for_any_token = not change.is_conditional or len(change.tokens) > MAX_TOKENS
        if key in self.leases or key in self.suspects:
            is_for_any_token = self._change_leases(key, change, request, is_for_any_token)
        if change.outcome == "refused":
            return
        tokens = (
            None if is_for_any_token else [t for t in change.tokens if len(t) <= MAX_NAME_BYTES]
        )
        if request.returned != FOREVER:
            for item in [key] if tokens is None else [(key, token) for token in tokens]:
                self.changes.add(item, request.returned)
        is_slow = request.returned - request.called >= SLOW_NS
        if request.returned == FOREVER or (is_slow and key in self.suspects):
            self._add_stray(key, Stray(effective_time(change, request), request.returned, tokens))

    def _change_leases(
        self, key: Key, change: Change, request: Request, is_for_any_token: bool
    ) -> bool:
        """Apply a change to a key's leases; return whether it may affect those of any token."""
        current = self.leases.get(key, [])
        suspected = self._suspected_since(key, request.called)
        leases = list(dict.fromkeys([*current, *suspected])) if suspected else current
        own = [each for each in leases if each.belongs_to(change, request)]
        for lease in own:
            lease.apply_own(change, request)
            if lease.is_closed and lease.is_used is False:  # free the space of its suspects
                lease.ended = 0
                self._withdraw_suspects(key, lease.request.returned)
        is_touch = change.ttl and not change.tokens and change.outcome == "done"
        if (
            is_touch
            and current
            and not any(each.request.client.is_same_owner(request.client) for each in current)
        ):
            current[0].family.is_shared = True  # every reader prolongs a sliding TTL
        if not own and not is_for_any_token and change.outcome == "done":
            # If no attempt had the token, the condition of a script that succeeded was misread.
            is_for_any_token = all(self._tokens.get((key, each)) < 0 for each in change.tokens)
        if is_for_any_token and change.outcome != "refused":
            is_certain = change.outcome == "done" and not own and not change.is_conditional
            if request.returned - request.called >= SLOW_NS:  # a `Stray` covers the past overlaps
                leases = [each for each in current if each.may_be_held(request.returned)]
            for lease in leases:
                if lease not in own:
                    lease.apply_foreign(change, request, is_certain=is_certain)
                    # A pool may release on another connection than the one that acquired.
                    if is_certain and change.is_release and not lease.request.client.process:
                        lease.count_release(request, is_own=False)
        if suspected:
            self._withdraw_suspects(key, request.called)
        return is_for_any_token

    def read(self, key: Key, value: bytes | None, request: Request) -> None:
        """Record a GET. A holder that does not get its own token back skips its DEL."""
        for lease in self.leases.get(key, ()):
            is_own = lease.request.client.is_same_owner(request.client)
            if is_own and lease.since <= request.called:
                if value == lease.attempt.token:
                    lease.reads += 1
                else:
                    lease.ended = min(lease.ended, request.called)

    def flush(self, database: int | None, request: Request) -> None:
        """Record a command that may have removed all keys of a database, or of all if None."""
        self.flushes[database] = max(self.flushes.get(database, -1), request.returned)
        for key in [*dict.fromkeys([*self.leases, *self.suspects])]:
            if database in (None, key[0]):
                suspected = self._suspected_since(key, request.called)
                for lease in (*self.leases.pop(key, ()), *suspected):
                    lease.ended = min(lease.ended, request.called)
                self._withdraw_suspects(key, request.called)

    def _latest_suspects(self, key: Key, since: int) -> Iterable[Suspect]:
        return takewhile(lambda each: each.found >= since, reversed(self.suspects.get(key, ())))

    def _suspected_since(self, key: Key, since: int) -> list[Lease]:
        if key not in self.suspects:
            return []
        latest = self._latest_suspects(key, since)
        return [lease for each in latest for lease in (each.first, each.second)]

    def _withdraw_suspects(self, key: Key, since: int) -> None:
        latest = [*self._latest_suspects(key, since)]
        if not latest:
            return
        kept = [each for each in reversed(latest) if each.is_possible]
        self.suspects[key][-len(latest) :] = kept
        for each in latest:
            each.second.family.suspects -= not each.is_possible
        self._suspect_count -= len(latest) - len(kept)
        if not self.suspects[key]:
            del self.suspects[key]

    def _add_stray(self, key: Key, stray: Stray) -> None:
        if self._stray_count >= MAX_KEYS:
            self.strays_dropped_from = min(self.strays_dropped_from, stray.since)
            return
        self._stray_count += 1
        self.strays.setdefault(key, []).append(stray)


def _owner(client: Client) -> str | int:
    return client.process or client.connection
