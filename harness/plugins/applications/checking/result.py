"""Derives the result of an application or a client library from the checks of its behavior.

This result is separate from the database's verdict. A test suite may fail because the database was
unavailable, and may pass although the database lost its writes.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.history.results import (
    POSSIBLE_LABEL,
    ApplicationResult,
    Results,
    Verdict,
    missing_check,
    result_name,
)
from harness.history.schema.reasons import Reason
from harness.judging.headline import MAX_HEADLINE_CHARS
from harness.spec import APPLICATION, Spec
from harness.verdicts import UNKNOWN, worst
from harness.violations.checks import is_also_of_library
from harness.wording.sentences import format_count

# The key in a check's evidence of the reason why this run could not have produced its warning.
UNTESTED: Final = "untested"


def with_application_result(results: Results, spec: Spec) -> Results:
    """Return the results with the application's result added, also to the headline and warnings."""
    checks = {
        name: _fail_on_warnings(name, check) if name in spec.fail_on else check
        for name, check in results.claims.items()
        if check.of_application or (spec.driver is not None and is_also_of_library(name))
    }
    checks |= {
        name: replace(missing_check(f"--fail-on {name}"), judged=False, of_application=True)
        for name in spec.fail_on
        if name not in checks
    }
    if not checks and not spec.application_must_pass:
        return results
    result = _result_of(checks, spec)
    # A shared check may already be the subject of the verdict's headline.
    is_repeated = any(checks[name].judged for name in result.checks[:1]) and results.headline
    sentence = _outcome_clause(result.subject, result.result) if is_repeated else result.headline
    return replace(
        results,
        claims=results.claims | checks,
        application=result,
        headline=_join_headlines(results, result, sentence),
        warnings=[*results.warnings, *result.possible],
    )


def _fail_on_warnings(name: str, check: Verdict) -> Verdict:
    """Return a check as failed if it has findings without proof, or unknown if it is untested."""
    findings = [text.removeprefix(POSSIBLE_LABEL) for text in check.possible]
    check = check.as_required(needs_test=not findings)
    if not findings and check.valid is True and UNTESTED in check.evidence:
        why = f"--fail-on {name} could not be checked: {check.evidence[UNTESTED]}"
        return replace(
            check, valid=UNKNOWN, why=why, headline=why, reasons=(Reason.INSUFFICIENT_EVIDENCE,)
        )
    if not findings or check.valid is False:
        return check
    why = f"{'; '.join(findings)} (a warning that fails because of --fail-on {name})"
    evidence = {key: value for key, value in check.evidence.items() if key != "possible"}
    return replace(check, valid=False, why=why, headline=findings[0], evidence=evidence)


def _join_headlines(results: Results, application: ApplicationResult, sentence: str) -> str:
    """Join the sentences on the database and the application, the worse result first."""
    database = (results.headline or results.why).removesuffix(".")
    if worst([results.valid, application.valid]) == results.valid:
        return f"{database}. {sentence}"
    if results.valid is True:
        database = f"The database is valid: {_continue_sentence(database)}"
    return f"{sentence}. {database}"


def _result_of(checks: Mapping[str, Verdict], spec: Spec) -> ApplicationResult:
    subject = "application" if spec.driver is None else "client library"
    valid = worst(check.valid for check in checks.values())
    decisive = [] if valid is True else [name for name in checks if checks[name].valid == valid]
    # A client-side check names the symptom, so it explains more than the exit code does.
    decisive.sort(key=lambda name: name == APPLICATION)
    possible = [
        check.warning_text(name, text) for name, check in checks.items() for text in check.possible
    ]
    was_stopped = APPLICATION in checks and checks[APPLICATION].evidence.get("unfinished", False)
    result = result_name(valid, was_stopped=was_stopped)
    start = _outcome_clause(subject, result)
    if decisive:
        why = "; ".join(f"{name}: {checks[name].why}" for name in decisive)
        headline = _fit_headline(start, [_short_reason(checks[name]) for name in decisive])
    elif checks:
        why = f"no check of the {subject} failed"
        problems = format_count(len(possible), "possible problem")
        headline = f"{start}, with {problems}" if possible else start
    else:
        why = f"the recording has no data for any check of the {subject}"
        headline = f"{start}: {why}"
    return ApplicationResult(
        valid=valid,
        result=result,
        subject=subject,
        headline=headline,
        why=why,
        required=spec.application_must_pass,
        checks=decisive,
        possible=possible,
    )


def _outcome_clause(subject: str, result: str) -> str:
    if result == UNKNOWN:
        return f"The {subject}'s result is unknown"
    if result == "stopped":
        return f"The {subject} passed every check and ran until --for ended"
    return f"The {subject} {result}"


def _short_reason(check: Verdict) -> str:
    reason = (check.why if check.judged else check.headline or check.why).removesuffix(".")
    return _continue_sentence(reason)


def _continue_sentence(text: str) -> str:
    """Lowercase the first letter, unless the first word is in capitals, such as READONLY."""
    return text[:1].lower() + text[1:] if text.partition(" ")[0].istitle() else text


def _fit_headline(start: str, reasons: Sequence[str]) -> str:
    """Append as many reasons as fit into a headline. The first is truncated if it is too long."""
    for count in range(len(reasons), 0, -1):
        headline = f"{start}: {'; '.join(reasons[:count])}"
        if len(headline) < MAX_HEADLINE_CHARS:
            return headline
    return f"{start}: {reasons[0][: MAX_HEADLINE_CHARS - len(start) - 4]}…"
