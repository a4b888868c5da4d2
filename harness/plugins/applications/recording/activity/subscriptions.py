"""Tracks subscriptions across connections, and counts the published messages that nobody got."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from harness.plugins.applications.history.client_activity import (
    MIN_GRACE_NS,
    GapCause,
    SubscriptionGap,
)
from harness.plugins.applications.recording.activity.queues import name_text
from harness.plugins.applications.recording.activity.sightings import Sample, Search, Sightings
from harness.plugins.applications.recording.activity.spans import Clock
from harness.redis.globs import glob_matcher
from harness.redis.resp import Command

PUBLISH_COMMANDS: Final = frozenset({b"PUBLISH", b"SPUBLISH"})
MAX_SUBSCRIPTIONS: Final = 10_000
MAX_GAPS: Final = 200  # those that missed messages for longest are kept
MAX_SEARCHES: Final = 100  # the missed messages of a gap that are sought in other replies
# A subscriber that receives a message within this time was merely slow.
MIN_SILENCE_NS: Final = 1_000_000_000


class Subscriber:
    """A connection that may subscribe.

    Attributes:
        received: When the client last received a message on the connection.
        held: The (command, channel) of each of its subscriptions.
    """

    __slots__ = ("held", "received")

    def __init__(self) -> None:
        self.received = 0
        self.held: set[tuple[bytes, bytes]] = set()


class _Subscription:
    """A channel or pattern that the application wants, and its current gap, if any."""

    def __init__(self) -> None:
        self.holders: set[Subscriber] = set()
        self.cause: GapCause = "silent"
        self.since = self.missed = self.last_missed = self.last_attempt = 0
        self.sample = Sample()
        self.searches: list[Search] = []


class SubscriptionTracker:
    """Collects the gaps in the application's subscriptions.

    Attributes:
        omitted: The number of subscriptions and gaps that exceeded the size limits.
    """

    def __init__(self, sightings: Sightings) -> None:
        self.omitted = 0
        self._sightings = sightings
        self._wanted: dict[tuple[bytes, bytes], _Subscription] = {}
        self._patterns: dict[bytes, Callable[[bytes], bool]] = {}
        self._gaps: list[tuple[SubscriptionGap, list[Search]]] = []  # on the recorder's clock

    def subscribed(self, subscriber: Subscriber, key: tuple[bytes, bytes], time: int) -> None:
        """Record a confirmed subscription. `key` is (command, channel)."""
        wanted = self._wanted.get(key)
        if wanted is None:
            if len(self._wanted) >= MAX_SUBSCRIPTIONS:
                self.omitted += 1
                return
            wanted = self._wanted[key] = _Subscription()
            if key[0] == b"PSUBSCRIBE":
                self._patterns[key[1]] = glob_matcher(key[1])
        else:
            self._end_gap(key, wanted, time)
        wanted.holders.add(subscriber)
        subscriber.held.add(key)

    def unsubscribed(
        self, subscriber: Subscriber, key: tuple[bytes, bytes], time: int, cause: GapCause | None
    ) -> None:
        """Record the end of a subscription. `cause` is None if the client unsubscribed."""
        subscriber.held.discard(key)
        wanted = self._wanted.get(key)
        if wanted is None:
            return
        was_held = subscriber in wanted.holders
        wanted.holders.discard(subscriber)
        if wanted.holders:
            return
        is_silent = was_held and wanted.missed > 0 and subscriber.received < wanted.since
        is_silent = is_silent and wanted.last_missed - wanted.since >= MIN_SILENCE_NS
        if cause is None:
            if is_silent or not was_held:
                self._end_gap(key, wanted, time)
            self._forget(key)
        elif is_silent:
            wanted.cause = "silent"
        elif was_held:
            wanted.cause, wanted.since = cause, time
            self._clear_missed(wanted)

    def _clear_missed(self, wanted: _Subscription) -> None:
        self._sightings.stop(*wanted.searches)
        wanted.missed, wanted.searches = 0, []

    def _forget(self, key: tuple[bytes, bytes]) -> None:
        self._clear_missed(self._wanted.pop(key))
        if key[0] == b"PSUBSCRIBE":
            del self._patterns[key[1]]

    def attempted(self, key: tuple[bytes, bytes], time: int) -> None:
        """Record an attempt to subscribe that got no reply."""
        if (wanted := self._wanted.get(key)) is not None:
            wanted.last_attempt = max(wanted.last_attempt, time)

    def abandoned(self, key: tuple[bytes, bytes], time: int) -> None:
        """Record that the client tried to unsubscribe on a connection that was already broken."""
        if (wanted := self._wanted.get(key)) is not None and not wanted.holders:
            self._end_gap(key, wanted, time)
            self._forget(key)

    def published(self, command: bytes, words: Command, called: int) -> None:
        """Record a successful PUBLISH or SPUBLISH, which was sent at `called`."""
        if not self._wanted:
            return
        channel, payload = words[1:3]
        keys = [(b"SSUBSCRIBE" if command == b"SPUBLISH" else b"SUBSCRIBE", channel)]
        if command == b"PUBLISH":
            patterns = self._patterns.items()
            keys += [(b"PSUBSCRIBE", text) for text, matches in patterns if matches(channel)]
        matching = [(key, self._wanted[key]) for key in keys if key in self._wanted]
        is_received = False
        for _, wanted in matching:
            if wanted.holders and (not wanted.missed or self._has_received(wanted)):
                # The message counts as missed until a subscriber receives something.
                wanted.since, is_received = called, True
                self._clear_missed(wanted)
        for key, wanted in matching:
            if is_received and not wanted.holders:  # another subscription has taken over
                self._end_gap(key, wanted, called)
                self._forget(key)
            elif not (is_received and wanted.missed):
                self._miss(wanted, payload, called)

    def _miss(self, wanted: _Subscription, payload: bytes, called: int) -> None:
        wanted.missed += 1
        wanted.last_missed = called
        wanted.sample.add(payload)
        if called - wanted.since >= MIN_SILENCE_NS and len(wanted.searches) < MAX_SEARCHES:
            search = self._sightings.start(hash(payload), payload, wanted.sample, None)
            wanted.searches.append(search)

    @staticmethod
    def _has_received(wanted: _Subscription) -> bool:
        return any(holder.received >= wanted.since for holder in wanted.holders)

    def _end_gap(self, key: tuple[bytes, bytes], wanted: _Subscription, time: int | None) -> None:
        if wanted.holders:
            is_gap = wanted.missed > 0 and not self._has_received(wanted)
            is_gap = is_gap and wanted.last_missed - wanted.since >= MIN_SILENCE_NS
        else:
            is_gap = wanted.missed > 0 or (time is None and wanted.cause == "dropped")
        if is_gap:
            gap = SubscriptionGap(
                command=key[0].decode(),
                channel=name_text(key[1]),
                cause=wanted.cause,
                since=wanted.since,
                renewed=time,
                missed=wanted.missed,
                retried=max(0, wanted.last_attempt - wanted.since),
                last_missed=wanted.last_missed if wanted.missed else None,
            )
            self._gaps.append((gap, wanted.searches))
            if _duration(gap) >= MIN_GRACE_NS:  # the searches go on, as the client may catch up
                wanted.searches = []
            if len(self._gaps) > 2 * MAX_GAPS:
                self._keep_largest()
        wanted.cause = "silent"
        self._clear_missed(wanted)

    def _keep_largest(self) -> None:
        self._gaps.sort(key=lambda each: _duration(each[0]), reverse=True)
        for gap, searches in self._gaps[MAX_GAPS:]:
            self.omitted += _duration(gap) >= MIN_GRACE_NS
            self._sightings.stop(*searches)
        del self._gaps[MAX_GAPS:]

    def summary(self, clock: Clock) -> list[SubscriptionGap]:
        """Return the gaps, longest first. Call this once, at the end."""
        for key, wanted in self._wanted.items():
            self._end_gap(key, wanted, None)
        self._keep_largest()
        return [
            replace(
                gap,
                since=clock(gap.since),
                renewed=None if gap.renewed is None else clock(gap.renewed),
                last_missed=None if gap.last_missed is None else clock(gap.last_missed),
                may_recover=2 * sum(each.is_found for each in searches) > len(searches),
            )
            for gap, searches in self._gaps
        ]


def _duration(gap: SubscriptionGap) -> int:
    return (gap.last_missed or gap.since) - gap.since
