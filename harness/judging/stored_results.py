"""Keeps the stored results of an application's checks that a recheck cannot decide.

An earlier release may have recorded less than a check needs, and redaction removes long values and
secrets.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from harness.checkers import guarantees
from harness.checkers.coverage import missing_operations
from harness.errors import HarnessError
from harness.history import events
from harness.history.application_events import TrafficSeen
from harness.history.client_activity import NO_LEDGER
from harness.history.reasons import Reason
from harness.history.record import Results, Verdict
from harness.history.recorded import Recorded
from harness.history.sentences import join_with_and
from harness.inputs.known_secrets import conceal_words
from harness.judging.application_result import with_application_result
from harness.judging.blind_spots import apply_blind_spots
from harness.judging.checked_run import CheckedRun
from harness.judging.headline import with_headlines
from harness.judging.principal import with_principal_results
from harness.verdicts import UNKNOWN, worst

# The checks that earlier releases could decide without the positions of an application's writes.
CHECKS_NEEDING_POSITIONS = ("kept-writes", "linearizable", "judged-keys")
WITHOUT_POSITIONS = (
    "which this release cannot decide again: an earlier release recorded the run without the "
    "positions of its writes; repeat the run to measure them"
)
WITHOUT_VALUES = (
    "because the history lacks the long values that show which lost writes were superseded; repeat "
    "the run with --keep-values to store them"
)
WITHOUT_SECRETS = (
    "because the history has digests in place of secrets whose bytes the commands depended on"
)
_NEEDS_SECRETS = "needs_secrets"  # in the evidence of a check


def with_exact_verdicts(concealed: CheckedRun, revealed: CheckedRun) -> CheckedRun:
    """Choose between the results for a history with digests, and for that with its secrets.

    Most commands only store, return or compare a value, so a digest serves as well. Others, such as
    STRLEN or a script, may have to be checked with the secret. Such checks are marked, because a
    later process no longer knows the secret.
    """
    claims = revealed.results.claims
    with_digests = {name: check.valid for name, check in concealed.results.claims.items()}
    differing = {
        name: structs.replace(check, evidence={**check.evidence, _NEEDS_SECRETS: True})
        for name, check in claims.items()
        if check.valid != with_digests.get(name)
    }
    if not differing and claims.keys() == with_digests.keys():
        return concealed
    exact = structs.replace(revealed.results, claims=claims | differing)
    return replace(concealed, results=conceal_words(exact), error=revealed.error)


def with_stored_results(checked: CheckedRun) -> CheckedRun:
    """Return a rechecked run, with the stored results of the checks that lack their evidence."""
    checked = replace(checked, results=_with_stored_client_results(checked))
    return replace(checked, results=_with_stored_database_results(checked))


def _with_stored_client_results(checked: CheckedRun) -> Results:
    """Return a recheck's results, with the stored results of the checks that need a ledger."""
    results, recorded = checked.results, checked.recorded
    names = [
        name
        for name, check in results.claims.items()
        if check.of_application and Reason.NOT_RECORDED in check.reasons
    ]
    if not names or results.application is None:
        return results
    try:
        stored = checked.run.read_results().claims
    except HarnessError:  # the run was never checked
        return results
    kept = {
        name: stored[name]
        for name in names
        if name in stored and Reason.NOT_RECORDED not in stored[name].reasons
    }
    if not kept:
        return results
    kept, _ = apply_blind_spots(kept, checked.workload.claims(), recorded)
    warnings = [each for each in results.warnings if each not in results.application.possible]
    warnings.append(f"did not check {join_with_and([*kept])} again: {NO_LEDGER}")
    results = structs.replace(results, claims=results.claims | kept, warnings=warnings)
    return with_application_result(with_headlines(results, recorded), checked.record.spec)


def _with_stored_database_results(checked: CheckedRun) -> Results:
    """Return a recheck's results, with the stored results of the checks that it cannot decide."""
    results, recorded = checked.results, checked.recorded
    if not _is_complete_recording(recorded):
        return results
    try:
        stored = checked.run.read_results()
    except HarnessError:  # the run was never checked
        return results
    if any(_NEEDS_SECRETS in check.evidence for check in stored.claims.values()):
        warning = f"kept the stored results, {WITHOUT_SECRETS}"
        return structs.replace(stored, warnings=[*dict.fromkeys([*stored.warnings, warning])])
    if any(event.what.epochs is None for event in recorded.events.of(TrafficSeen)):
        kept, reason = _no_longer_decided(stored, checked), WITHOUT_POSITIONS
    else:
        kept, reason = _decided_with_long_values(stored, checked), WITHOUT_VALUES
    claims = results.claims | kept
    # A violation that the target's guarantees allow counts only through this separate check.
    if guarantees.CLAIM in stored.claims and not all(check.judged for check in kept.values()):
        claims[guarantees.CLAIM] = stored.claims[guarantees.CLAIM]
    valid = worst(check.valid for check in claims.values() if check.judged)
    if not kept or valid not in (stored.valid, results.valid):
        return results
    warning = f"kept the stored result of {join_with_and([*kept])}, {reason}"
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


def _is_complete_recording(recorded: Recorded) -> bool:
    """Return whether a history is an application's recording, and lacks no line."""
    return (
        bool(recorded.events.of(TrafficSeen))
        and bool(recorded.events.of(events.Ended))
        and not any(missing_operations(recorded))
    )


def _decided_with_long_values(stored: Results, checked: CheckedRun) -> dict[str, Verdict]:
    """Return the stored result of `kept-writes` if redaction hides that writes were superseded."""
    old, new = stored.claims.get("kept-writes"), checked.results.claims.get("kept-writes")
    if old is None or new is None or checked.record.spec.keep_values:
        return {}
    before, now = (each.evidence.get("superseded_writes", 0) for each in (old, new))
    # Redaction turns a write into an unmodelled operation, whose loss always counts.
    if now >= before or not any(pair.invoke.f == "other" for pair in checked.recorded.pairs):
        return {}
    return apply_blind_spots({"kept-writes": old}, checked.workload.claims(), checked.recorded)[0]


def _no_longer_decided(stored: Results, checked: CheckedRun) -> dict[str, Verdict]:
    """Return the stored results of the checks that are unknown only for lack of positions."""
    now = {name: check.valid for name, check in checked.results.claims.items()}
    undecided = {
        name: check
        for name, check in stored.claims.items()
        if name in CHECKS_NEEDING_POSITIONS and name in now
        # Finding no loss does not refute a stored loss while some writes are undetermined.
        if now[name] == UNKNOWN
        or (now[name] is True and check.valid is False and now.get("judged-keys") == UNKNOWN)
    }
    undecided, _ = apply_blind_spots(undecided, checked.workload.claims(), checked.recorded)
    return {name: check for name, check in undecided.items() if check.valid != UNKNOWN}
