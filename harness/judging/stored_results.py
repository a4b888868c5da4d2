"""Relates a recheck to a run's stored results.

Redaction removes long values and secrets from a run's files. A check that needed them
keeps its stored result.
"""

from dataclasses import replace

from msgspec import structs

from harness.checkers.coverage import missing_operations
from harness.errors import HarnessError
from harness.history import events
from harness.history.migrations.records import release_of
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.inputs.known_secrets import conceal_words
from harness.judging.checked_run import CheckedRun
from harness.judging.own_result import HasOwnResult
from harness.verdicts import VERDICT_NAMES
from harness.wording.sentences import join_with_and

WITHOUT_SECRETS = "because the checks depended on secrets, which the run's files do not contain"
_NEEDS_SECRETS = "needs_secrets"  # in the evidence of a check


def with_exact_verdicts(concealed: CheckedRun, revealed: CheckedRun) -> CheckedRun:
    """Choose between the results for a run's files, and those for the run with its secrets.

    Most commands only store, return or compare a value, so a digest serves as well, and the results
    then quote no secret. STRLEN, a script or a pattern of --may-lose may need the secret itself.
    Such checks are marked, because a later process no longer knows the secret.
    """
    if _outcome(concealed.results) == _outcome(revealed.results):
        return replace(concealed, revealed=revealed)
    claims = {
        name: structs.replace(check, evidence={**check.evidence, _NEEDS_SECRETS: True})
        for name, check in revealed.results.claims.items()
    }
    exact = conceal_words(structs.replace(revealed.results, claims=claims))
    return replace(concealed, results=exact, error=revealed.error, revealed=revealed)


def _outcome(results: Results) -> object:
    """Return the parts of results that a pass rule or a baseline may read, without their texts."""
    return (
        results.subjects,
        results.exit_code,
        len(results.warnings),
        [each.id for each in results.violations],
        {name: (c.valid, c.judged, c.reasons) for name, c in results.claims.items()},
    )


def changes_since_original(checked: CheckedRun) -> list[str]:
    """Return a warning if a recheck's results differ from those that the run's release stored."""
    try:
        original, results = checked.run.read_original_results(), checked.results
    except HarnessError:  # the run was never checked
        return []
    changes = []
    if original.valid != results.valid:
        changes.append(f"the verdict {VERDICT_NAMES[original.valid]}")
    for before, now in zip(original.side_results, results.side_results, strict=False):
        if before.valid != now.valid:
            changes.append(f"the result {before.label}")
    release = release_of(checked.record) or "unknown"
    return [f"release {release} stored {join_with_and(changes)} for this run"] if changes else []


def with_stored_results(checked: CheckedRun) -> CheckedRun:
    """Return a rechecked run, with the stored results of the checks that redaction prevents."""
    return replace(checked, results=_with_stored_database_results(checked))


def _with_stored_database_results(checked: CheckedRun) -> Results:
    """Return a recheck's results, with the stored results of the checks that it cannot decide."""
    results, recorded = checked.results, checked.recorded
    try:
        stored = checked.run.read_results()
    except HarnessError:  # the run was never checked
        return results
    if any(_NEEDS_SECRETS in check.evidence for check in stored.claims.values()):
        if stored.valid is True and not _is_complete(recorded):  # damaged since the run
            return results
        warning = f"kept the stored results, {WITHOUT_SECRETS}"
        return structs.replace(stored, warnings=[*dict.fromkeys([*stored.warnings, warning])])
    if isinstance(checked.workload, HasOwnResult) and _is_complete(recorded):
        return checked.workload.with_redacted_checks(checked, stored)
    return results


def _is_complete(recorded: Recorded) -> bool:
    """Return whether a history lacks no line."""
    return bool(recorded.events.of(events.Ended)) and not any(missing_operations(recorded))
