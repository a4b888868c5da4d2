"""Keeps the stored result of `kept-writes` if a recheck lacks the values that decided it."""

from msgspec import structs

from harness.checkers import guarantees
from harness.history.results import Results, Verdict
from harness.history.schema.reasons import Reason
from harness.judging.blind_spots import apply_blind_spots
from harness.judging.checked_run import CheckedRun
from harness.judging.principal import with_principal_results
from harness.plugins.applications.history.application import TrafficSeen
from harness.verdicts import worst
from harness.wording.sentences import join_with_and

WITHOUT_VALUES = (
    "because the history lacks the long values that show which lost writes were superseded; repeat "
    "the run with --keep-values to store them"
)


def with_redacted_checks(checked: CheckedRun, stored: Results) -> Results:
    """Return a recheck's results, with the stored results of the checks that it cannot decide."""
    results, recorded = checked.results, checked.recorded
    if not recorded.events.of(TrafficSeen):
        return results
    kept = _decided_with_long_values(stored, checked)
    claims = results.claims | kept
    # A violation that the target's guarantees allow counts only through this separate check.
    if guarantees.CLAIM in stored.claims and not all(check.judged for check in kept.values()):
        claims[guarantees.CLAIM] = stored.claims[guarantees.CLAIM]
    valid = worst(check.valid for check in claims.values() if check.judged)
    if not kept or valid not in (stored.valid, results.valid):
        return results
    warning = f"kept the stored result of {join_with_and([*kept])}, {WITHOUT_VALUES}"
    summary = stored if valid == stored.valid else results
    results = structs.replace(
        results,
        claims=claims,
        warnings=[*results.warnings, warning],
        valid=valid,
        why=summary.why,
        headline=summary.headline,
        violations=summary.violations,
        by_settings=summary.by_settings,
        cause=summary.cause,
        guarantees=summary.guarantees,
        database_headline=summary.database_headline,
        untested=summary.untested,
    )
    return with_principal_results(results, checked.workload, checked.workload.claims(), recorded)


def _decided_with_long_values(stored: Results, checked: CheckedRun) -> dict[str, Verdict]:
    """Return the stored result of `kept-writes` if redaction hides that writes were superseded."""
    old, new = stored.claims.get("kept-writes"), checked.results.claims.get("kept-writes")
    if old is None or new is None or checked.record.spec.keep_values:
        return {}
    if Reason.NOT_RECORDED in new.reasons:
        return {}
    before, now = (each.evidence.get("superseded_writes", 0) for each in (old, new))
    # Redaction turns a write into an unmodelled operation, whose loss always counts.
    if now >= before or not any(pair.invoke.f == "other" for pair in checked.recorded.pairs):
        return {}
    return apply_blind_spots({"kept-writes": old}, checked.workload.claims(), checked.recorded)[0]
