"""The check `stuck`: a client keeps failing in the same way after the database has recovered."""

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.observations import CONNECTION_ATTEMPTS, HALF_OPEN, BlindSpot
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.symptoms.base import (
    ClientCheck,
    Symptom,
    activity_of,
    secs,
    symptom,
    with_deadline,
)
from harness.plugins.applications.checking.symptoms.recovery import (
    MAX_GRACE_NS,
    MIN_GRACE_NS,
    SECOND_NS,
    Recovery,
)
from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    HANGING_ELSEWHERE,
    NO_REPLY,
    REFUSED,
    ClientActivity,
    ErrorStreak,
)
from harness.wording.sentences import format_count

MIN_REPEATS: Final = 2
# Libraries commonly wait 10 s for a connection, so only a longer wait proves a missing timeout.
MAX_CONNECT_NS: Final = 10_500_000_000
# Failures that mean that the client uses the wrong node.
_WRONG_NODE: Final = frozenset({"ASK", "MOVED", "READONLY", "REDIRECT", REFUSED, CONNECTING})
# Errors about an object that the application may have deleted on purpose, even during a fault.
_MAY_BE_INTENDED: Final = frozenset({"NOGROUP", "Function not found"})
_STALE_RESOLVER: Final = (
    "the program's resolver reads the hosts file only once, because --dns-ttl changes that file; "
    "use the system's resolver"
)


class StuckOnError(ClientCheck):
    """Checks that errors which only the client can end stop when the database has recovered."""

    section = "stuck-on-an-error"
    limited_by = "streaks"

    def could_hide(self, spot: BlindSpot, recorded: Recorded) -> bool:
        """Return whether a blind spot lasted long enough to contain a proof."""
        if spot.observation != CONNECTION_ATTEMPTS:
            return super().could_hide(spot, recorded)
        activity = activity_of(recorded) or ClientActivity()
        recovery, since = Recovery(recorded, activity), spot.since or 0
        if spot.where.endswith(HALF_OPEN):  # a hang is proven only if nothing succeeds afterwards
            silence_ns = recovery.calm_ns(max(since, activity.last_success), recovery.until)
            return spot.until is None and silence_ns >= MAX_GRACE_NS
        if spot.where.endswith(HANGING_ELSEWHERE):
            since = max(since, activity.last_success)
            return recovery.working_ns(since, spot.until or recovery.until) >= MAX_CONNECT_NS
        return recovery.working_ns(since, spot.until or recovery.until) >= MIN_GRACE_NS

    def check(self, recorded: Recorded, /) -> Verdict:
        verdict, activity = super().check(recorded), activity_of(recorded)
        if verdict.valid is True and activity is not None:
            recovery = Recovery(recorded, activity)
            if any(_is_hidden_by_cache(each, activity, recovery) for each in activity.streaks):
                verdict.valid = UNKNOWN
                verdict.why = (
                    "the client was still using the old primary when it ended or the name moved "
                    "back, too soon to exceed --dns-ttl; run it for longer after a single failover"
                )
        return verdict

    def symptoms(self, activity: ClientActivity, recovery: Recovery) -> Iterator[Symptom]:
        if not recovery.faults:
            return
        first_fault = recovery.faults[0].since
        # An error that is going on when the first fault begins is part of normal operation.
        habitual = {
            (each.code, each.node, each.command)
            for each in activity.streaks
            if each.times[0] < first_fault < (each.ended or math.inf) and each.code != NO_REPLY
        }
        worst: dict[tuple[str, str], Symptom] = {}
        for streak in activity.streaks:
            if (streak.code, streak.node, streak.command) in habitual:
                continue
            if streak.code == NO_REPLY:
                found = _hang(streak, recovery, activity.last_success)
            else:
                found = _repeated_error(streak, recovery, discovers=activity.discovers)
            if found is not None:
                has_ended = _has_ended(streak, recovery, activity.last_success)
                found = with_deadline(found, recovery, has_ended=has_ended)
                other = worst.get((streak.code, streak.node), found)
                worst[streak.code, streak.node] = max(found, other, key=lambda each: each.severity)
        yield from worst.values()

    def without_symptoms(self, activity: ClientActivity, recovery: Recovery) -> str:
        return "no client kept failing after the database had recovered"


def _failing_ns(streak: ErrorStreak, recovery: Recovery) -> int:
    """Return for how long the failures went on while the database worked.

    Each working interval counts from its first failure to its last, so that a client which fails
    once after every fault accumulates nothing.
    """
    total = 0
    for start, end in recovery.working:
        if times := [time for time in streak.times if start <= time <= end]:
            total += times[-1] - times[0]
    return total


def _is_ongoing(streak: ErrorStreak, recovery: Recovery) -> bool:
    return streak.ended is None and streak.times[-1] >= recovery.until - 2 * SECOND_NS


def _has_ended(streak: ErrorStreak, recovery: Recovery, last_success: int) -> bool:
    """Return whether the command succeeded again, or the client left the failing connection."""
    if streak.ended is not None or streak.opened is None:
        return streak.ended is not None
    # A pool may still hold the connection, and use it only now and then.
    last, pause = streak.times[-1], max((b - a for a, b in pairwise(streak.times)), default=0)
    return last_success > last and recovery.has_resumed(last + pause)


def _is_hidden_by_cache(streak: ErrorStreak, activity: ClientActivity, recovery: Recovery) -> bool:
    """Return whether the cache time hides if a client would have left the old primary."""
    never_left = activity.writes.keys() == {streak.node}  # the name may have moved back to it
    return (
        streak.code in _WRONG_NODE
        and streak.opened is None
        and (never_left or _is_ongoing(streak, recovery))
        and any(streak.times[-1] < end + MAX_GRACE_NS for _, end in recovery.cached)
    )


def _cached_address(streak: ErrorStreak, recovery: Recovery) -> str:
    """Return a clause if the client connected to an address whose cache time had expired."""
    earlier = [each for each in recovery.promotions if each.time < streak.last_opened]
    moves = [each for each in earlier if streak.node in (each.old, each.new)]
    if recovery.dns_ttl_s is None or not moves or moves[-1].new == streak.node:
        return ""
    age_ns = streak.last_opened - moves[-1].time
    if age_ns < (recovery.dns_ttl_s + 1) * SECOND_NS:  # the name moves after a poll
        return ""
    return (
        f"the client cached the address of {streak.node}, and still opened connections to it "
        f"{secs(age_ns)} after the host name had moved (--dns-ttl {recovery.dns_ttl_s:g}s); "
    )


def _describe_failures(streak: ErrorStreak) -> tuple[str, str]:
    """Return what a client was stuck on, and a clause with the evidence."""
    if streak.code == REFUSED:
        return (
            "refused connections",
            f"{streak.node} refused {format_count(streak.count, 'attempt')}",
        )
    if streak.code == CONNECTING and streak.longest_wait < MIN_GRACE_NS:
        return "connecting", f"{streak.node} answered no attempt"
    if streak.code == CONNECTING:
        return "connecting", (
            f"its connect timeout is missing or at least {secs(streak.longest_wait)}, and it "
            f"waited for {streak.node}"
        )
    where = f"{'one connection to ' if streak.opened is not None else ''}{streak.node}"
    return streak.code, f"{streak.command} failed {format_count(streak.count, 'time')} on {where}"


def _repeated_error(streak: ErrorStreak, recovery: Recovery, *, discovers: bool) -> Symptom | None:
    lasted, since = _failing_ns(streak, recovery), streak.times[0]
    # The run may have ended too soon to prove anything, while the client was still failing.
    if lasted < (SECOND_NS if _is_ongoing(streak, recovery) else MIN_GRACE_NS):
        return None
    if streak.code not in _WRONG_NODE:
        used_to_work = streak.success_node is not None
    elif streak.opened is not None:
        # A connection that was opened to a replica may be meant for a replica.
        if not recovery.was_primary(streak.node, streak.opened):
            return None
        used_to_work = streak.success_node is not None
    else:
        used_to_work = streak.success_node == streak.node
    what, detail = _describe_failures(streak)
    # A client that discovers the topology has addresses that did not come from the name.
    cause = "" if discovers or streak.code not in _WRONG_NODE else _cached_address(streak, recovery)
    end = "" if streak.ended is None else f", and succeeded again at {secs(streak.ended)}"
    sentence = (
        f"{cause}the client was stuck on {what} for {secs(lasted)} after the database had "
        f"recovered: {detail} from {secs(since)} to {secs(streak.times[-1])}{end}"
    )
    if lasted < MIN_GRACE_NS:
        sentence += "; run the application for longer to see whether it recovers"
    # An error that begins between faults has another cause, such as the program's own SCRIPT FLUSH.
    worked = (
        streak.success_time if streak.opened is None else min(streak.success_time, streak.opened)
    )
    is_from_fault = used_to_work and recovery.fault_between(worked, since) is not None
    proven = is_from_fault and streak.repeats >= MIN_REPEATS and streak.code not in _MAY_BE_INTENDED
    if streak.code == CONNECTING and not cause:
        # A client that times out and retries may also be partitioned from its means of discovery.
        proven = proven and streak.longest_wait > MAX_CONNECT_NS
    unless = _STALE_RESOLVER if cause else "the program expects these failures"
    return symptom(sentence, since, lasted, proven=proven and lasted >= MIN_GRACE_NS, unless=unless)


def _hang(streak: ErrorStreak, recovery: Recovery, last_success: int) -> Symptom | None:
    """Return the finding for a command that waited for its reply while the database worked."""
    since, until = streak.times
    lasted = recovery.calm_ns(since, until)
    fault = recovery.fault_between(since, until)
    # If the command succeeded elsewhere, its caller may have given up and left the connection open.
    if lasted < MAX_GRACE_NS or fault is None or streak.ended is not None:
        return None
    sentence = (
        f"the client was stuck waiting for a reply for {secs(lasted)} after the database had "
        f"recovered: {streak.command}, sent to {streak.node} at {secs(since)}, never got one"
    )
    # An application that goes on working may have abandoned the command without closing its socket.
    proven = until >= recovery.until - SECOND_NS and last_success <= since
    unless = "the program abandoned the command on purpose, or has a longer timeout"
    return symptom(sentence, since, lasted, proven=proven, allowed_ns=MAX_GRACE_NS, unless=unless)
