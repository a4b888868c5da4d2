"""Decides the suspected overlaps at the end of a recording, when every release is known."""

from collections.abc import Iterator, Sequence
from typing import Final

from harness.inputs.known_secrets import conceal, conceal_words
from harness.plugins.applications.history.lock_usage import Acquisition, Doubt, LockUsage, Overlap
from harness.plugins.applications.recording.activity.spans import Clock
from harness.plugins.applications.recording.locks.commands import MS
from harness.plugins.applications.recording.locks.effects import FOREVER
from harness.plugins.applications.recording.locks.leases import (
    MIN_UNIQUE_TOKEN_BYTES,
    Key,
    Lease,
    Stray,
    Suspect,
)
from harness.plugins.applications.recording.locks.tracker import LockTracker

MAX_OVERLAPS: Final = 500
MAX_SPANS: Final = 100
MAX_KEY_CHARS: Final = 80
MAX_TOKEN_CHARS: Final = 8


def lock_usage(tracker: LockTracker, clock: Clock) -> LockUsage:
    """Return the summary for the history. Call this once, after all connections have ended."""
    locks = [each for each in tracker.families.values() if each.is_lock]
    rest = tracker.untracked
    has_untracked_locks = any(
        (rest.checks_tokens, rest.deletions, rest.polled_deletions, rest.renewals)
    )
    found = [(key, *each) for key in tracker.suspects for each in _decided(tracker, key)]
    found.sort(key=lambda each: (each[2] is not None, each[1].time))
    used = sorted((each for each in locks if each.acquisitions), key=lambda e: e.first - e.last)
    return LockUsage(
        acquisitions=sum(each.acquisitions for each in locks),
        in_use=[(clock(each.first), clock(each.last)) for each in used[:MAX_SPANS]],
        overlaps=[_overlap(*each, clock) for each in found[:MAX_OVERLAPS]],
        truncated=has_untracked_locks
        or len(found) > MAX_OVERLAPS
        or any(each.truncated for each in locks),
        hidden=next((_text(each.hidden, MAX_KEY_CHARS) for each in locks if each.hidden), ""),
    )


def _decided(tracker: LockTracker, key: Key) -> Iterator[tuple[Suspect, Doubt | None]]:
    """Yield one overlap for each acquisition that has any, preferably one without a doubt."""
    strays, excused = tracker.strays.get(key, []), set[Lease]()
    by_lease: dict[Lease, tuple[Suspect, Doubt | None]] = {}
    for suspect in tracker.suspects[key]:
        first, second, time = suspect.first, suspect.second, suspect.time
        if (
            not suspect.is_possible
            or not second.family.is_lock
            or second.family is tracker.untracked
        ):
            continue
        is_same_holder, uses = _is_same_holder(suspect), (first.is_used, second.is_used)
        if is_same_holder or False in uses:
            continue
        doubt: Doubt | None = "same-holder" if is_same_holder is None else None
        is_held = all(uses) and first.is_held(time) and second.is_held(time)
        if not is_held or time >= tracker.strays_dropped_from or _excuse(suspect, strays, excused):
            doubt = "changed"
        if second not in by_lease or doubt is None:
            by_lease[second] = suspect, doubt
    yield from by_lease.values()


def _is_same_holder(suspect: Suspect) -> bool | None:
    """Return whether one holder acquired the lock again; None if the traffic does not show it."""
    first, second = suspect.first, suspect.second
    one, other = first.request.client, second.request.client
    if one.process and other.process and one.process != other.process:
        return False
    if first.attempt.token == second.attempt.token:
        return len(first.attempt.token) >= MIN_UNIQUE_TOKEN_BYTES or None
    if not one.is_same_owner(other) or first.released is not None:
        return False
    # A process that never releases its first token has abandoned it, as after a connection error.
    return second.released is not None or None


def _excuse(suspect: Suspect, strays: list[Stray], excused: set[Lease]) -> bool:
    """Return whether a stray command can have ended one of the leases, and use that command up."""
    victims: Sequence[Lease] = [suspect.first]
    if suspect.second.request.called <= suspect.first.request.returned:  # either may have run first
        victims = suspect.first, suspect.second
    if not excused.isdisjoint(victims):
        return True
    usable = [
        stray
        for stray in strays
        for victim in victims
        if stray.since <= suspect.time and stray.until >= victim.request.called
        if stray.tokens is None or victim.attempt.token in stray.tokens
    ]
    if usable:
        strays.remove(min(usable, key=lambda each: (each.tokens is None, each.until)))
        excused.update(victims)
    return bool(usable)


def _overlap(key: Key, suspect: Suspect, doubt: Doubt | None, clock: Clock) -> Overlap:
    first, second = sorted((suspect.first, suspect.second), key=lambda each: each.since)
    return Overlap(
        key=_text(key[1], MAX_KEY_CHARS),
        database=key[0],
        first=_acquisition(first, clock),
        second=_acquisition(second, clock),
        across_shards=first.request.client.shard != second.request.client.shard,
        unreleased=not first.is_closed,
        doubt=doubt,
    )


def _acquisition(lease: Lease, clock: Clock) -> Acquisition:
    attempt, client = lease.attempt, lease.request.client
    command = f"SET {_text(attempt.key, MAX_KEY_CHARS)} {_text(attempt.token, MAX_TOKEN_CHARS)} NX"
    if attempt.ttl != FOREVER:
        command += f" PX {attempt.ttl // MS}"
    if attempt.script:
        command += f" in {_text(attempt.script.encode(), MAX_KEY_CHARS)}"
    return Acquisition(
        command=command,
        process=client.process,
        connection=client.connection,
        node=client.node,
        sent=clock(lease.request.called),
        acknowledged=clock(lease.since),
    )


def _text(name: bytes, max_chars: int) -> str:
    """Return printable text. Secrets are replaced first, because a part of one would be missed."""
    original = name.decode(errors="backslashreplace")
    text: str = conceal_words(conceal(original))
    if text != original and len(text) > max_chars:
        return "(redacted)"
    text = text if len(text) <= max_chars else f"{text[:max_chars]}…"
    return text if text.isprintable() else repr(text)[1:-1]
