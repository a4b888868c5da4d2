"""Checks that a database with automatic failover replaces a primary that is down."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.account.primaries import Primaries
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.elections import FailoverAwaited
from harness.history.faults import definition, has_tag
from harness.history.observations import ACCESS, BlindSpot
from harness.history.reasons import Reason
from harness.history.recorded import Recorded

OVERDUE_FACTOR: Final = 3  # times the expected failover time
RETRIES: Final = 2
# A process that has just restarted may need seconds before it votes, whatever the timeouts are.
MIN_LIMIT_MS: Final = 10_000
_MANUAL_FAILOVERS: Final = frozenset({"failover", "server-failover", "takeover"})
_OTHER_SAMPLED_FAULTS: Final = frozenset({"disconnect", "cut-and-kill", "pause-and-kill"})


class _Failover(NamedTuple):
    old: str | None
    time: int


class FailsOver:
    """Checks each interval in which a primary was down, and no fault could prevent a failover.

    An overdue failover is unknown, unless the database failed over at another time. It is a
    violation once the retries have passed too, or if the monitors report a permanent reason.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        if not Primaries.of(recorded).is_recorded:
            return Verdict(
                valid=UNKNOWN,
                why="the run ended before its failovers were recorded",
                reasons=(Reason.INCOMPLETE_RUN,),
            )
        waits = [_undisturbed_part(e.what, recorded) for e in recorded.events.of(FailoverAwaited)]
        waits.sort(key=lambda each: each.since - each.until)
        failovers = list(_automatic_failovers(recorded))
        problems = [v for each in waits if (v := _problem(each, failovers, recorded))]
        why = "no primary was down for long enough to require a failover"
        if failovers:
            why = "the database replaced a primary automatically"
        elif waits and (down_s := (waits[0].until - waits[0].since) / 1e9):
            why = (
                f"failover was not tested: {waits[0].primary} was down for {down_s:.1f} s and was "
                "not replaced, but a failover is overdue only after "
                f"{OVERDUE_FACTOR * waits[0].timing.expected_ms / 1000:g} s"
            )
        passed = Verdict(valid=True, why=why)
        return min(problems, key=lambda each: each.valid is not False, default=passed)


def _problem(
    wait: FailoverAwaited, failovers: Sequence[_Failover], recorded: Recorded
) -> Verdict | None:
    timing, status, waited_ms = wait.timing, wait.status, (wait.until - wait.since) / 1e6
    overdue_ms = OVERDUE_FACTOR * timing.expected_ms
    retries_ms = max(MIN_LIMIT_MS, overdue_ms + RETRIES * timing.retry_ms)
    deadline = Deadline.at_least(retries_ms / 1000, max_recovery_of(recorded))
    limit_ms = round(deadline.seconds * 1000)
    why = (
        f"the primary {wait.primary} was down from {wait.since / 1e9:.1f} s to "
        f"{wait.until / 1e9:.1f} s and was not replaced{status.reason and ': '}{status.reason}; "
        f"a failover should take about {timing.expected_ms / 1000:g} s, and a voting majority and "
        "a replica were connected"
    )
    evidence = {"node": wait.primary, "from": wait.since, "to": wait.until, "limit_ms": limit_ms}
    verdict = Verdict(valid=False, why=why, evidence=evidence)
    if status.is_permanent and waited_ms >= timing.expected_ms:
        return replace(verdict, basis="proof")  # no deadline would help
    outcome: Valid = UNKNOWN
    if waited_ms >= retries_ms:
        # A primary that returns because the fault is healed has not been replaced.
        latest = wait.until + 2 * PROMOTION_DETECTION_DELAY_NS
        has_ended = any(f.old == wait.primary and wait.since <= f.time <= latest for f in failovers)
        outcome = deadline.outcome(wait.until - wait.since, has_ended=has_ended)
    elif waited_ms < overdue_ms or failovers:
        outcome = True
    if outcome is True:
        return None
    verdict = Stalls(recorded).excuse(deadline.apply(verdict), wait.since, wait.until)
    if outcome is False:
        return verdict
    advice = f"to rule out a successful retry, keep the primary down for over {limit_ms / 1000:g} s"
    return replace(verdict, valid=UNKNOWN, why=f"{verdict.why}; {advice}")


def _undisturbed_part(wait: FailoverAwaited, recorded: Recorded) -> FailoverAwaited:
    """Return the longest part of a wait in which no further fault may have delayed the failover."""
    parts, since = [replace(wait, until=wait.since)], wait.since
    for start, end in sorted([*_disturbances(wait, recorded), (wait.until, wait.until)]):
        parts.append(replace(wait, since=since, until=min(start, wait.until)))
        since = max(since, end)
    return max(parts, key=lambda each: each.until - each.since)


def _disturbances(wait: FailoverAwaited, recorded: Recorded) -> Iterator[tuple[int, int]]:
    """Yield the intervals in which the sampled processes and links do not describe the faults."""
    for spot in (event.what for event in recorded.events.of(BlindSpot)):
        if spot.observation == ACCESS and spot.until is not None:
            yield spot.since or 0, spot.until
    for began, healed in recorded.events.faults():
        fault, did = began.what.kind, began.what.did
        if began.what.skipped or (wait.status.is_due and definition(fault) is None):
            continue
        end = (healed.ended or healed.time) if healed else recorded.ended_at
        injected = end if began.ended is None else began.ended
        is_on_primary = wait.primary in (did.get("nodes") or [did.get("node")])
        if began.error is not None:  # a failed injection is rolled back
            yield began.time, injected
        elif has_tag(fault, "clock"):
            yield began.time, end + wait.timing.cooldown_ms * 10**6
        elif has_tag(fault, "replaced"):  # the wait itself ends when the replacement runs
            yield began.time, injected
        elif not _is_sampled(fault) or (healed and not healed.what.effective):
            yield began.time, end
        elif is_on_primary:  # it may be running while it is being stopped or restarted
            yield began.time, injected
            yield healed.time if healed else end, end


def _is_sampled(fault: str) -> bool:
    """Return whether a fault only stops processes or blocks links."""
    stops = has_tag(fault, "down") or has_tag(fault, "paused")
    return stops or fault.startswith("partition") or fault in _OTHER_SAMPLED_FAULTS


def _automatic_failovers(recorded: Recorded) -> Iterator[_Failover]:
    """Yield the replacements of a primary during a fault, without a request from the harness.

    An election after healing proves nothing, because it may have needed the old primary. Healing
    only waits for a pod, so an election counts for as long as the pod is seen to be down.
    """
    faults = [(began, end) for began, end in recorded.events.faults() if began.happened]
    replacements = [each for each in recorded.faults if has_tag(each.kind, "replaced")]
    waits = [event.what for event in recorded.events.of(FailoverAwaited)]
    for terms in Primaries.of(recorded).terms.values():
        for (_, old), (time, _) in pairwise(terms):
            active = {b.what.fault for b, e in faults if b.time <= time <= (e.time if e else time)}
            earliest = time - PROMOTION_DETECTION_DELAY_NS
            if any(w.primary == old and w.since <= time and earliest <= w.until for w in waits):
                active |= {each.fault for each in replacements if each.overlaps(time, time)}
            if (active or not faults) and not active & _MANUAL_FAILOVERS:
                yield _Failover(old, time)
