"""Builds the headline of a run or a check: its result in a sentence of at most two lines.

A headline names the most severe violation: the anomaly, the key, and the fault or promotion that
preceded it. After data loss, the run's headline adds the size of the loss and the number of
failovers. A valid run's headline ends with the run's main limit. Every headline is shorter than
`MAX_HEADLINE_CHARS`, however long its keys and values are.

tests/judging/test_headline_accuracy.py verifies each statement of a headline against random invalid
histories.
"""

import re
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.history.schema.exemptions import ANOMALY, LOST_WRITE, Excuse
from harness.judging.impact import lost_of_acknowledged
from harness.judging.limits import limits
from harness.judging.origins import FAILED_RECOVERY
from harness.judging.story import story_of
from harness.judging.story_wording import circumstance_clause, origin_clause, stale_primary_clause
from harness.judging.violations import Violation, violations, with_diagnoses
from harness.verdicts import UNKNOWN
from harness.violations.wording import subject
from harness.wording.details import label_faults
from harness.wording.names import key_label, use_naming
from harness.wording.sentences import format_count, join_with_and

MAX_HEADLINE_CHARS: Final = 200
INCONCLUSIVE: Final = "Inconclusive"
# the most kinds of fault that the one-sentence summary of a valid run names
MAX_FAULT_KINDS: Final = 3
# Where a long headline may end, best first, with the least length that keeps enough of the reason.
# A cut before "but" would state the expected value without the wrong one.
_CLAUSE_ENDS: Final = (("; ", 0), (r": |, (?!but )(?=[a-z]{2})| \([^()]*\)$", 100))
# By reason and unit, the tolerated losses that `accepted_losses` does not take from the evidence.
_OTHER_EXCUSED_LOSSES: Final = (
    (Excuse.EVICTION, LOST_WRITE),
    (Excuse.NO_EFFECT, LOST_WRITE),
    (Excuse.WRITE_CONCERN, ANOMALY),
)


class _Cause(NamedTuple):
    """The likely cause of a violation.

    Attributes:
        clause: Continues a heading, such as ` after n2 was promoted`; empty if no cause is known.
        at_stale_primary: The violation occurred at a primary that had been replaced.
    """

    clause: str = ""
    at_stale_primary: bool = False


class _Wording(NamedTuple):
    """The parts from which the longer and shorter headlines of a violation are composed.

    Attributes:
        anomaly: The shortest statement, such as `A lost write on key 4`.
        with_cause: The anomaly with its likely cause, if any.
        detail: The counterexample.
        keeps_cause: If the headline is too long, the cause says more than the end of `detail`.
    """

    anomaly: str
    with_cause: str
    detail: str
    keeps_cause: bool = False

    def headline(self) -> str:
        whole, without_cause = f"{self.with_cause}: {self.detail}", f"{self.anomaly}: {self.detail}"
        if _fits(whole):
            return whole
        if _fits(without_cause) and not self.keeps_cause:
            return without_cause
        if _fits(self.with_cause):
            return _abbreviate(whole, beyond=len(self.with_cause))
        return self.anomaly if _fits(self.anomaly) else _abbreviate(whole)


def with_headlines(results: Results, recorded: Recorded) -> Results:
    """Return the results with their violations and one-sentence summaries (headlines) added.

    The run gets a headline, and so does each check that failed, and each required check whose
    verdict is unknown.
    """
    # A limit that the user set, and that the run could not reach, matters more than any other gap.
    untested = [each.summary for each in results.unreached_limits]
    untested += [each.value for each in limits(results, recorded.record)]
    results = replace(results, untested=untested)
    claims = dict(results.claims)
    headlines: dict[str, str] = {}
    found = violations(results, recorded)
    for violation in found:
        if violation.claim not in headlines:
            headlines[violation.claim] = violation_headline(violation, recorded)
    for name, headline in headlines.items():
        check_violations = [each for each in found if each.claim == name]
        claims[name] = replace(with_diagnoses(claims[name], check_violations), headline=headline)
    for name, claim in claims.items():
        if claim.judged and claim.valid == UNKNOWN:
            headline = _abbreviate(f"{INCONCLUSIVE}: {claim.why}", beyond=len(INCONCLUSIVE))
            claims[name] = replace(claim, headline=headline)
    for name in claims.keys() - headlines.keys():
        claims[name] = _with_headline_if_required(name, claims[name], results, recorded)
    first = next(iter(headlines.values()), "")
    if found and found[0].rank == "lost":
        first = _with_size_of_loss(_wording(found[0], recorded), results)
    headline = _run_headline(results, first, claims, recorded.record)
    records = [each.record() for each in found]
    results = replace(results, claims=claims, headline=headline, violations=records)
    return replace(results, database_headline=results.headline)


def _with_headline_if_required(
    name: str, check: Verdict, results: Results, recorded: Recorded
) -> Verdict:
    """Add the headlines of failures that do not affect the verdict, but that --gate can require."""
    if check.strict is not None and check.strict.valid is False:
        headline = _failure_headline(name, check.as_required(), results, recorded)
        check = replace(check, strict=replace(check.strict, headline=headline))
    if check.valid is False and check.headline is None:
        check = replace(check, headline=_failure_headline(name, check, results, recorded))
    return check


def _failure_headline(name: str, check: Verdict, results: Results, recorded: Recorded) -> str:
    """Return the headline that a failed check would have if it decided the verdict."""
    if not check.of_application:
        alone = replace(results, claims={name: replace(check, judged=True)})
        return violation_headline(violations(alone, recorded)[0], recorded)
    return _abbreviate(check.why)


def _with_size_of_loss(worst: _Wording, results: Results) -> str:
    """Append the number of lost writes to a run's summary, if a check counted them.

    If the result is too long, the details of the counterexample are dropped.
    """
    headline = worst.headline()
    counts = lost_of_acknowledged(results)
    if counts is None:
        return headline
    lost_count, total = counts
    failovers = len(results.tested.failovers or ()) if results.tested else 0
    had = f"had {format_count(failovers, 'failover')} and " if failovers else ""
    size = f"The run {had}lost {lost_count:,} of {format_count(total, 'acknowledged write')}"
    options = (f"{start}. {size}" for start in (headline, worst.with_cause, worst.anomaly))
    return next(filter(_fits, options), headline)


def _run_headline(
    results: Results, worst_headline: str, claims: dict[str, Verdict], record: RunRecord | None
) -> str:
    """Return a run's result in one sentence.

    `worst_headline` describes its most severe violation, if any.
    """
    if results.valid is False:
        with_caveat = f"{worst_headline}; the persistence settings may explain this"
        return with_caveat if results.by_settings and _fits(with_caveat) else worst_headline
    if results.valid == UNKNOWN:
        # The check `coverage` and blind spots name causes. Other checks often report symptoms.
        names = [name for name, check in claims.items() if check.judged and check.valid == UNKNOWN]
        names.sort(key=lambda n: (n != "coverage", "blind_spots" not in claims[n].evidence))
        return next(filter(None, (claims[name].headline for name in names)), INCONCLUSIVE)
    return _valid_run_headline(results, record)


def accepted_losses(results: Results) -> str:
    """Describe the lost writes and excused violations of a valid run; "" without any."""
    passed = {n: v.evidence for n, v in results.claims.items() if v.judged and v.valid is True}
    recorded = passed.get("kept-writes", {})
    # The check `loss` passes despite lost writes only if --max-loss tolerates all of them.
    tolerated = recorded.get("tolerated") or passed.get("loss", {}).get("lost")
    unconfirmed = recorded.get("lost_unconfirmed")
    parts = [
        f"{format_count(count, noun)} {'was' if count == 1 else 'were'} {outcome}"
        for count, noun, outcome in (
            (tolerated, "lost write", "tolerated"),
            (unconfirmed, "unconfirmed write", "lost"),
        )
        if count
    ]
    exemptions = [each for check in results.claims.values() for each in check.exemptions]
    parts += [
        f"{each.amount} {each.circumstance} (not guaranteed)"
        for each in exemptions
        if each.lacks_only_guarantee
    ]
    parts += [
        f"{each.amount} {each.circumstance}"
        for each in exemptions
        if each.is_violation and (each.reason, each.unit) in _OTHER_EXCUSED_LOSSES
    ]
    # If the check `loss` only measures, a valid run may have lost any number of writes.
    loss = results.claims.get("loss")
    measured = loss.evidence.get("lost") if loss and loss.valid is False else None
    if results.valid is True and isinstance(measured, int) and measured:
        parts.insert(0, f"{format_count(measured, LOST_WRITE)} (not guaranteed)")
    return " and ".join(parts)


def _valid_run_headline(results: Results, record: RunRecord | None) -> str:
    """Return a headline such as `No violations in 14,587 operations under 8 network partitions`.

    If it is too long, the description of the run is shortened. The finding and the limit stay.
    """
    claims = results.claims
    losses = accepted_losses(results)
    finding = f"{losses}; no other violations" if losses else "No violations"
    claimed = claims["consistency"].evidence if "consistency" in claims else {}
    if claimed.get("level"):
        finding += f" of {claimed['level']}"
    elif "model" in claimed:
        finding += f" of {claimed['model']} consistency"
    remarks = [""]
    # If writes are acknowledged with WAIT or WAITAOF, linearizability is only measured, unless the
    # user requires it. In that case, its violation makes the run invalid.
    if {"acknowledged", "linearizable"} <= claims.keys() and claims["linearizable"].valid is False:
        remark = ". The history is not linearizable"
        remarks = [f"{remark}, which WAIT does not guarantee", remark]
    limit = f"; {results.untested[0]}" if results.untested else ""
    extents = _extents(results, record)
    options = [f"{finding}{extent}{remark}{limit}" for remark in remarks for extent in extents]
    shortest = _abbreviate(finding, room=MAX_HEADLINE_CHARS - len(remarks[-1] + limit))
    return next(filter(_fits, options), f"{shortest}{remarks[-1]}{limit}")


def _extents(results: Results, record: RunRecord | None) -> list[str]:
    """Return the clauses that describe a run's operations and faults, the longest first."""
    tested = results.tested
    if tested is None:
        return [" found"]
    # An operation of the workload `differential` is a whole batch, so its commands are counted.
    execution = results.claims.get("execution")
    if execution is not None and execution.evidence.get("commands"):
        load = f" in {format_count(execution.evidence['commands'], 'command')}"
    else:
        load = f" in {format_count(sum(tested.operations.values()), 'operation')}"
    kinds = [name for name, each in tested.faults.items() if each.effective]
    if not kinds:
        return [load]
    are_partitions = all(facts_of(kind, record).has("network-partition") for kind in kinds)
    noun = "network partition" if are_partitions else "injected fault"
    count = sum(each.effective for each in tested.faults.values())
    under_faults = f"{load} under {format_count(count, noun)}"
    if kinds != noun.split()[-1:]:  # a name that only repeats the noun is omitted
        names = join_with_and([label_faults(kind, tested) for kind in kinds], MAX_FAULT_KINDS)
        return [f"{under_faults}: {names}", under_faults, load]
    if tested.faults[kinds[0]].only_clients:
        return [f"{under_faults} between clients and servers only", load]
    return [under_faults, load]


def violation_headline(violation: Violation, recorded: Recorded) -> str:
    """Return a one-sentence summary of a violation and its likely cause."""
    return _wording(violation, recorded).headline()


def _wording(violation: Violation, recorded: Recorded) -> _Wording:
    cause = _cause_of(violation, recorded)
    if not violation.heading:
        with use_naming(recorded.naming):
            return _wording_from_sentence(violation, cause)
    is_outage = violation.id == "availability"
    summary = violation.summary or violation.sentence
    if is_outage:
        summary = summary.partition("; ")[0]  # the first clause describes the longest outage
    return _Wording(
        anomaly=violation.heading,
        with_cause=f"{violation.heading}{cause.clause}",
        detail=summary,
        keeps_cause=is_outage or cause.at_stale_primary or violation.id == FAILED_RECOVERY,
    )


def _cause_of(violation: Violation, recorded: Recorded) -> _Cause:
    if violation.id == FAILED_RECOVERY:
        return _Cause(origin_clause(story_of(violation, recorded)))
    if violation.start_ns is None or violation.end_ns is None:
        return _Cause()
    story = story_of(violation, recorded)
    if (replaced := story.found.replacement) is not None:
        return _Cause(stale_primary_clause(story, replaced), at_stale_primary=True)
    return _Cause(circumstance_clause(story, (violation.start_ns, violation.end_ns)))


def _wording_from_sentence(violation: Violation, cause: _Cause) -> _Wording:
    """Summarize a violation whose type has no predefined heading, using the checker's message.

    Example: `On key 4, an element was read that was never added: …`.
    """
    type = violation.type
    if not type.one:  # a user-defined check
        failed = f"The check {violation.claim} failed"
        return _Wording(anomaly=failed, with_cause=failed, detail=violation.sentence)
    anomaly = f"{'an' if type.one[0] in 'aeiou' else 'a'} {type.one}"
    rest = violation.sentence.removeprefix(f"{type.noun} {key_label(violation.key)}: ")
    if rest != violation.sentence:
        where, starts = subject(type.noun, violation.keys), type.one.startswith(type.noun)
        anomaly = type.one.replace(type.noun, where, 1) if starts else f"on {where}, {anomaly}"
    # The cause goes first: at the end, it would seem to belong to the last clause.
    with_cause = f"{cause.clause.strip()}, {anomaly}" if cause.clause else anomaly
    anomaly, with_cause = (each[0].upper() + each[1:] for each in (anomaly, with_cause))
    return _Wording(anomaly=anomaly, with_cause=with_cause, detail=rest, keeps_cause=True)


def _fits(headline: str) -> bool:
    return len(headline) < MAX_HEADLINE_CHARS


def _abbreviate(text: str, *, beyond: int = 0, room: int = MAX_HEADLINE_CHARS) -> str:
    """Truncate a text to less than `room` characters, if possible at the end of a clause.

    The clause must end after the first `beyond` characters, so that a headline keeps a reason.
    """
    if len(text) < room:
        return text
    for pattern, least in _CLAUSE_ENDS:
        for found in reversed([*re.finditer(pattern, text)]):
            start = text[: found.start()]
            if max(least, beyond) < len(start) < room and all(
                start.count(left) == start.count(right) for left, right in ("[]", "()", "{}")
            ):
                return start
    return f"{text[: room - 2].rpartition(' ')[0].rstrip(',:')}…"
