"""The two recovery times of a requested failover: "serves again" and "redundancy restored".

Each counts from when the service or the replica was lost, so neither includes the time that the
provider took to act on the request.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.account.intervals import clipped, merged
from harness.account.primaries import Primaries
from harness.account.service import POLL_DELAY_NS, new_primary_at, without_primary
from harness.account.write_outages import WriteOutages
from harness.checkers.deadlines import Deadline, with_late_recovery
from harness.checkers.health.stalls import MAX_STALLED_SHARE, Stalls
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.redundancy import RedundancySeen
from harness.history.recorded import Recorded
from harness.history.results import PrincipalResult
from harness.history.schema.reasons import Reason
from harness.wording.sentences import format_count

OutagesOf = Callable[[Recorded], WriteOutages]

EXAMPLE_LIMIT = "--max-degraded 20m"


class _Gap(NamedTuple):
    """A time without service or without a replica, in ns.

    Attributes:
        since, until: When the gap was observed. `at_least` lies within this interval.
        at_most: None if the gap had not ended.
    """

    since: int
    until: int
    at_least: int
    at_most: int | None


def absent_nodes(recorded: Recorded) -> list[str]:
    """Return the nodes that were still being replaced when the final checks began."""
    return [node for event in recorded.events.of(RedundancySeen) for node in event.what.absent]


def with_service_time(
    verdict: Verdict, recorded: Recorded, deadline: Deadline, outages_of: OutagesOf | None
) -> Verdict:
    """Add the time until the database served again to the verdict on its final recovery.

    Args:
        outages_of: None for an application, whose outages include its own delays. The polls of the
            primary are used instead.
    """
    requests = _completed_requests(recorded)
    if not requests or verdict.valid is not True:
        return verdict
    others = Faults.of(recorded).where(lambda each: not each.is_request)
    gaps = [
        gap
        for gap in _service_gaps(recorded, outages_of)
        for end in [gap.since + gap.at_least]
        if any(r.began <= end and gap.since <= r.possibly_until + POLL_DELAY_NS for r in requests)
    ]
    subject = "writes succeeded" if outages_of else "a primary replied"
    again = "again " if gaps else ""
    why = f"in the requested failover, {subject} {again}{_duration(gaps)}"
    evidence = verdict.evidence | _evidence("serves_again", gaps)
    verdict = replace(verdict, why=why, evidence=evidence)
    own = [_without_faults(gap, others) for gap in gaps]
    if own != gaps:
        why += ", including time under another fault"
    limited = [
        gap
        for gap in own
        if deadline.is_explicit or not _ended_by_itself(gap, deadline, others, recorded)
    ]
    verdict = _apply_limit(verdict, limited, deadline.ns, deadline.explain(why), recorded)
    lasted_ns = max((gap.at_least for gap in own), default=0)
    is_late = verdict.valid is True and lasted_ns > deadline.ns
    return with_late_recovery(verdict, lasted_ns) if is_late else verdict


def _ended_by_itself(gap: _Gap, deadline: Deadline, others: Faults, recorded: Recorded) -> bool:
    """Return whether service resumed, and no other fault intervened after the deadline."""
    has_ended = gap.at_most is not None and gap.until < recorded.ended_at
    return has_ended and not others.possibly_active(gap.since + deadline.ns, gap.until)


def _without_faults(gap: _Gap, others: Faults) -> _Gap:
    """Return the bounds of the part of a gap that the other faults do not explain.

    A fault may block the clients for as long as it is active. It may also prolong the rest of the
    gap, so only the time before it proves that the failover was slow.
    """
    periods = clipped(others.possible_periods(), gap.since, gap.until)
    if not periods:
        return gap
    at_least = max(0, gap.at_least - (gap.until - periods[0][0]))
    active_ns = sum(end - start for start, end in periods)
    at_most = None if gap.at_most is None else gap.at_most - active_ns
    return gap._replace(at_least=at_least, at_most=at_most)


def _completed_requests(recorded: Recorded) -> Faults:
    return Faults.of(recorded).where(lambda each: new_primary_at(each) is not None)


def _service_gaps(recorded: Recorded, outages_of: OutagesOf | None) -> Iterator[_Gap]:
    if outages_of is not None:
        for _, outage in outages_of(recorded).of_database():
            yield _Gap(outage.since, outage.until, outage.proven, outage.possible)
        return
    for since, until in merged(without_primary(Primaries.of(recorded), {})):
        length = min(until, recorded.ended_at) - since
        yield _Gap(since, since + length, max(0, length - POLL_DELAY_NS), length + POLL_DELAY_NS)


class Redundancy:
    """Measures for how long a shard lacked a replica, and applies --max-degraded (`limit_s`)."""

    def __init__(self, limit_s: float | None) -> None:
        self._limit_s = limit_s

    def applies_to(self, recorded: Recorded) -> bool:
        return bool(self._limit_s or _completed_requests(recorded))

    def check(self, recorded: Recorded, /) -> Verdict:
        seen, limit_s = recorded.events.of(RedundancySeen)[-1].what, self._limit_s
        unknown = Verdict(
            valid=UNKNOWN, judged=bool(limit_s), why="", reasons=(Reason.INSUFFICIENT_EVIDENCE,)
        )
        if not _completed_requests(recorded):
            return replace(unknown, why="no requested failover was observed")
        if not seen.replicas:
            why = "redundancy could not be measured, because INFO is missing or lists no replica"
            return replace(unknown, why=why)
        gaps = [
            _Gap(
                each.since,
                each.until,
                each.until - each.since,
                each.restored and each.restored - each.intact,
            )
            for each in seen.periods
        ]
        evidence = {"replicas": seen.replicas, "missing": seen.missing}
        replicas = format_count(seen.replicas, "replica")
        why = f"redundancy was restored {_duration(gaps)}" if gaps else "no poll lacked a replica"
        if seen.missing:
            why = (
                f"redundancy was not yet restored after {_bounds_s(gaps[-1:])[0]:.1f} s, with "
                f"{seen.missing} of {replicas} missing"
            )
        verdict = Verdict(
            valid=True,
            judged=bool(limit_s),
            why=why,
            evidence={**evidence, **_evidence("restored", gaps)},
        )
        if limit_s:
            why += f"; --max-degraded allows {limit_s:g} s"
            return _apply_limit(verdict, gaps, limit_s * 1e9, why, recorded)
        if seen.missing:
            why += f"; to wait for it, pass a limit such as {EXAMPLE_LIMIT}"
            advice = {"wait_with": EXAMPLE_LIMIT}
            return replace(unknown, why=why, evidence=verdict.evidence | advice)
        return verdict


def _apply_limit(
    passed: Verdict, gaps: Sequence[_Gap], limit_ns: float, why: str, recorded: Recorded
) -> Verdict:
    """Return `passed`, or a verdict with the reason `why` if a gap may exceed the limit."""
    if all(gap.at_most is not None and gap.at_most <= limit_ns for gap in gaps):
        return passed
    too_long = [gap for gap in gaps if gap.at_least > limit_ns]
    if not too_long:
        why += ", so the limit may have been exceeded"
        return replace(passed, valid=UNKNOWN, why=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,))
    failed, stalls, verdicts = replace(passed, valid=False, why=why), Stalls(recorded), []
    for since, _, length, at_most in too_long:
        # The run abandons a wait just after the limit, so a brief stall must not excuse that.
        late_ns = max(length - limit_ns, length * MAX_STALLED_SHARE if at_most is None else 0)
        verdicts.append(stalls.excuse(failed, since, since + length, late_ns))
    # One gap that the stalls cannot explain is proof.
    return min(verdicts, key=lambda each: each.valid is not False)


def _bounds_s(gaps: Sequence[_Gap]) -> tuple[float, float | None]:
    """Return the bounds of the longest gap, rounded outwards to a tenth of a second."""
    at_least = max((gap.at_least for gap in gaps), default=0) // 10**8 / 10
    if any(gap.at_most is None for gap in gaps):
        return at_least, None
    return at_least, -(-max((gap.at_most or 0 for gap in gaps), default=0) // 10**8) / 10


def _evidence(name: str, gaps: Sequence[_Gap]) -> dict[str, float | None]:
    return dict(zip((f"{name}_at_least_s", f"{name}_s"), _bounds_s(gaps), strict=True))


def _duration(gaps: Sequence[_Gap]) -> str:
    return _describe(*_bounds_s(gaps))


def _describe(at_least_s: float, at_most_s: float | None) -> str:
    if at_most_s is None:
        return f"not yet after {at_least_s:.1f} s"
    return f"after {at_least_s:.1f} to {at_most_s:.1f} s" if at_most_s else "with no observed gap"


def recovery_results(checks: Mapping[str, Verdict]) -> Iterator[PrincipalResult]:
    """Yield the recovery times that a run measured, for its principal results."""
    for name, field, label in (
        ("recovers", "serves_again", "Serves again"),
        ("redundancy", "restored", "Redundancy restored"),
    ):
        check = checks.get(name)
        if check is not None and f"{field}_at_least_s" in check.evidence:
            text = _describe(check.evidence[f"{field}_at_least_s"], check.evidence[f"{field}_s"])
            if option := check.evidence.get("wait_with"):
                text += f"; {option} waits for it"
            yield PrincipalResult(label=label, text=text, valid=check.valid, checks=[name])
