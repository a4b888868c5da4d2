"""Checks that a database with automatic failover replaces a primary that is down."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from harness.account.blocked_failovers import BlockedFailover, blocked_failover, describe_stages
from harness.account.faults import Faults, is_automatic_failover
from harness.account.primaries import Failover, Primaries
from harness.account.primary_outages import PrimaryOutage, monitors_reason, primary_outages
from harness.account.promotions import PROMOTION_DETECTION_DELAY_NS
from harness.checkers.deadlines import Deadline, max_recovery_of
from harness.checkers.health.longest_outage import BLOCKED
from harness.checkers.health.stalls import Stalls
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.event_types.elections import FailoverAwaited, FailoverBlocked, FailoverTiming
from harness.history.event_types.observations import ACCESS, BlindSpot
from harness.history.faults import FaultFacts
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.spec import NONE
from harness.wording.sentences import format_count

OVERDUE_FACTOR: Final = 3  # times the expected failover time
RETRIES: Final = 2
# A process that has just restarted may need seconds before it votes, whatever the timeouts are.
MIN_LIMIT_MS: Final = 10_000
_FORBIDDING_SETTINGS: Final = {("replica-priority", "0"), ("cluster-replica-no-failover", "yes")}
MAX_DESCRIBED: Final = 3  # outages in a message; the evidence has all
PERMANENT: Final = "permanent"  # in the evidence: the monitors report that no retry can succeed
_EXCUSES: Final = {
    "no-replica": "no replica was running",
    "no-candidate": "no running replica was in sync or stood for election",
    "no-majority": "no connected majority of the monitors reached a replica",
    "cooldown": "too many monitors had recently been paused, after which they may stay passive",
    "no-process": "a process that a failover may need was stopped or unreachable",
    "unconfirmed": "the monitors did not report that a failover was due",
}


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
        waits = _required_waits([e.what for e in recorded.events.of(FailoverAwaited)], recorded)
        failovers = list(_automatic_failovers(recorded))
        problems = [v for each in waits if (v := _problem(each, failovers, recorded))]
        outages = [(each, _excuse(each, failovers, recorded)) for each in primary_outages(recorded)]
        passed = Verdict(valid=True, why=_summary(outages, failovers))
        verdict = min(problems, key=lambda each: each.valid is not False, default=passed)
        excused = [(outage, excuse) for outage, excuse in outages if excuse]
        excused.sort(key=lambda each: each[0].since - each[0].until)
        clauses = [
            _describe(outage)
            + (" only after healing or on request" if outage.replaced_by else "")
            + f", which is excused because {excuse}"
            + (f" ({reason})" if (reason := _explanation(outage, recorded)) else "")
            for outage, excuse in excused[:MAX_DESCRIBED]
        ]
        if more := len(excused[MAX_DESCRIBED:]):
            clauses.append(
                f"{format_count(more, 'shorter interval is', 'shorter intervals are')} excused"
            )
        rows = [
            {
                "node": each.node,
                "shard": each.shard,
                "from": each.since,
                "to": each.until,
                "replaced_by": each.replaced_by,
                "excused": excuse,
                "server_reason": _server_reason(each),
            }
            for each, excuse in outages
        ]
        is_untested = verdict.valid is True and not failovers
        if is_untested and (blocked := _blocked_by_setting(recorded)):
            verdict, is_untested = _undecided(blocked), False
        advice = _advice(recorded) if is_untested else ""
        return replace(
            verdict,
            why="; ".join(filter(None, [advice, verdict.why, *clauses])),
            occasions=len(failovers),
            evidence={**verdict.evidence, "outages": rows},
            exemptions=exempt(Excuse.NO_FAILOVER_REQUIRED, "unchecked", len(excused), "interval"),
        )


def is_forbidden_by_settings(check: Verdict | None, recorded: Recorded) -> bool:
    """Return whether a setting in force confirms the monitors' reason never to fail over."""
    if check is None or recorded.record is None or not check.evidence.get(PERMANENT):
        return False
    settings = {(each.name, each.value) for each in recorded.record.target.settings}
    obstacles = (o for event in recorded.events.of(FailoverBlocked) for o in event.what.obstacles)
    # Only the Sentinels know how many they are, and so whether the quorum exceeds their majority.
    return bool(settings & _FORBIDDING_SETTINGS) or any(o.condition == "quorum" for o in obstacles)


def _blocked_by_setting(recorded: Recorded) -> BlockedFailover | None:
    """Return a failover that a setting blocked, in a run whose random faults were too short.

    Such a run could not be extended, for example because its application had exited.
    """
    spec = recorded.record.spec if recorded.record else None
    if spec is None or spec.plan is not None or spec.nemesis == NONE:
        return None
    outages = primary_outages(recorded)
    if any(each.replaced_by for each in outages):
        return None
    found = (_blocked(each, recorded) for each in outages if _required_waits(each.waits, recorded))
    return next((each for each in found if each and each.blocks and each.options), None)


def _undecided(blocked: BlockedFailover) -> Verdict:
    why = (
        f"{blocked.explanation}, but the run ended before the failover was overdue; remove "
        "--overtime, or run an application with --for"
    )
    evidence = {BLOCKED: msgspec.to_builtins(blocked)}
    return Verdict(valid=UNKNOWN, why=why, evidence=evidence, reasons=(Reason.NOT_TESTED,))


def failover_deadline(timing: FailoverTiming, max_recovery_s: float | None) -> Deadline:
    """Return how long a failover may take with its retries, if no permanent reason blocks it."""
    retries_ms = OVERDUE_FACTOR * timing.expected_ms + RETRIES * timing.retry_ms
    return Deadline.at_least(max(MIN_LIMIT_MS, retries_ms) / 1000, max_recovery_s)


def _advice(recorded: Recorded) -> str:
    """Return the words that follow "not tested: the run saw no automatic failover"."""
    timings = [event.what.timing for event in recorded.events.of(FailoverAwaited)]
    hold_s = max((math.ceil(OVERDUE_FACTOR * t.expected_ms / 1000) for t in timings), default=0)
    remedy = "--nemesis kill:victim=primary" + (f" --hold {hold_s}s" if hold_s else "")
    return (
        "to cause one, keep the primary down while a replica and most monitors run, as with "
        f"{remedy}"
    )


def _summary(
    outages: Sequence[tuple[PrimaryOutage, str | None]], failovers: Sequence[Failover]
) -> str:
    """Begin the message of a check that passes. The excused outages follow."""
    if not failovers:
        return "" if outages else "no primary was seen to be down or cut off"
    why = "the database replaced a primary automatically"
    if replaced := [outage for outage, excuse in outages if not excuse]:
        longest = max(replaced, key=lambda each: each.until - each.since)
        among = f"in the longest of {len(replaced)} such intervals, " if replaced[1:] else ""
        why += f": {among}{_describe(longest)}"
    return why


def _describe(outage: PrimaryOutage) -> str:
    new = outage.replaced_by
    outcome = f"replaced by {new}" if new else "not replaced in that time"
    state = "cut off" if outage.is_partitioned else "down"
    return (
        f"the primary {outage.node} was {state} from {outage.since / 1e9:.1f} s to "
        f"{outage.until / 1e9:.1f} s and was {outcome}"
    )


def _server_reason(outage: PrimaryOutage) -> str | None:
    return monitors_reason(outage.waits, outage.since, outage.until)


def _blocked(outage: PrimaryOutage, recorded: Recorded) -> BlockedFailover | None:
    return blocked_failover(recorded, outage.since, outage.until, [outage.node])


def _explanation(outage: PrimaryOutage, recorded: Recorded) -> str | None:
    """Return the conditions that delayed a failover, or else quote the monitors."""
    blocked = _blocked(outage, recorded)
    return describe_stages(blocked.stages) if blocked else _server_reason(outage)


def _excuse(outage: PrimaryOutage, failovers: Sequence[Failover], recorded: Recorded) -> str | None:
    """Return why an outage passes without an automatic failover; None if it had one or fails."""
    waits = _required_waits(outage.waits, recorded)
    if any(_problem(each, failovers, recorded) for each in waits):
        return None
    latest = outage.until + PROMOTION_DETECTION_DELAY_NS
    if outage.replaced_by and any(
        f.old == outage.node and outage.since <= f.time <= latest for f in failovers
    ):
        return None
    durations = Counter[str]()
    for each in outage.waits:
        duration = min(each.until, outage.until) - max(each.since, outage.since)
        if each.excused:
            durations[_EXCUSES[each.excused]] += duration
        else:
            durations["a fault may have delayed the failover"] += duration - sum(
                part.until - part.since for part in _required_waits([each], recorded)
            )
    if waits:
        waited, overdue_ms = (
            waits[0].until - waits[0].since,
            OVERDUE_FACTOR * waits[0].timing.expected_ms,
        )
        possible = f"a failover was possible for {waited / 1e9:.1f} s"
        if waited >= overdue_ms * 10**6:
            return f"{possible}, retries remained, and the database failed over at another time"
        durations[f"{possible}, and is overdue only after {overdue_ms / 1000:g} s"] = waited + 1
    default = "the run recorded no time at which a majority could have promoted a replica"
    return max(durations, key=durations.__getitem__, default=default)


def _required_waits(waits: Sequence[FailoverAwaited], recorded: Recorded) -> list[FailoverAwaited]:
    """Return the intervals in which nothing excused a missing failover, longest first."""
    parts = [_undisturbed_part(each, recorded) for each in waits if not each.excused]
    return sorted(parts, key=lambda each: each.since - each.until)


def _problem(
    wait: FailoverAwaited, failovers: Sequence[Failover], recorded: Recorded
) -> Verdict | None:
    timing, status, waited_ms = wait.timing, wait.status, (wait.until - wait.since) / 1e6
    overdue_ms = OVERDUE_FACTOR * timing.expected_ms
    retries_ms = failover_deadline(timing, None).ns / 1e6
    deadline = failover_deadline(timing, max_recovery_of(recorded))
    limit_ms = round(deadline.seconds * 1000)
    own = (each for each in primary_outages(recorded) if each.node == wait.primary)
    outage = next(
        (each for each in own if each.since <= wait.until and wait.since <= each.until),
        PrimaryOutage(wait.primary, "", wait.since, wait.until, None, [wait]),
    )
    blocked = _blocked(outage, recorded)
    # A timeout does not explain an overdue failover, so the monitors' own words say more.
    blocked = blocked if blocked and blocked.blocks else None
    # A headline may end after the first stage, and the usual timeout is part of the expected time.
    reason = describe_stages(e for e in blocked.stages if e.blocks) if blocked else status.reason
    why = (
        f"{_describe(outage)}{' late' if outage.replaced_by else ''}"
        f"{reason and ': '}{reason}; "
        f"a failover should take about {timing.expected_ms / 1000:g} s, and a voting majority and "
        f"a replica were connected for {waited_ms / 1000:.1f} s"
    )
    evidence = {"node": wait.primary, "from": wait.since, "to": wait.until, "limit_ms": limit_ms}
    if blocked:
        why += blocked.remedy and f"; the remedy is to {blocked.remedy}"
        evidence[BLOCKED] = msgspec.to_builtins(blocked)
    verdict = Verdict(valid=False, why=why, evidence=evidence)
    if status.is_permanent and waited_ms >= timing.expected_ms:
        # No deadline would help.
        return replace(verdict, basis="proof", evidence={**evidence, PERMANENT: True})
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
    for each in Faults.of(recorded):
        facts, did = each.facts, each.details
        if wait.status.is_due and facts.is_opaque:
            continue
        end = recorded.ended_at if each.healed is None else each.healed
        injected = end if each.interrupted else each.injected
        is_on_primary = wait.primary in (did.get("nodes") or [did.get("node")])
        if each.error is not None:  # a failed injection is rolled back
            yield each.began, injected
        elif facts.has("clock"):
            yield each.began, end + wait.timing.cooldown_ms * 10**6
        elif facts.has("replaced"):  # the wait itself ends when the replacement runs
            yield each.began, injected
        elif not _is_sampled(facts) or (each.healed is not None and not each.confirmed):
            yield each.began, end
        elif is_on_primary:  # it may be running while it is being stopped or restarted
            yield each.began, injected
            yield end if each.healing is None else each.healing, end


def _is_sampled(facts: FaultFacts) -> bool:
    """Return whether a fault only stops processes or blocks links."""
    return facts.has("stops-or-blocks", "down", "paused", "network-partition")


def _automatic_failovers(recorded: Recorded) -> Iterator[Failover]:
    """Yield the automatic failovers. In a run without faults, every failover is automatic.

    Healing only waits for a pod, so an election counts for as long as the pod is seen to be down.
    """
    faults = Faults.of(recorded).injected()
    waits = [event.what for event in recorded.events.of(FailoverAwaited) if not event.what.excused]
    for failover in Primaries.of(recorded).failovers:
        old, time = failover.old, failover.time
        earliest = time - PROMOTION_DETECTION_DELAY_NS
        is_down = any(w.primary == old and w.since <= time and earliest <= w.until for w in waits)
        still_down = faults.tagged("replaced").possibly_active(time) if is_down else ()
        if not faults or is_automatic_failover(time, faults, still_down):
            yield failover
