"""Decides what a run's outputs lead with: the exit code, what set it, and the check that shows why.

The verdict describes the database, whereas the exit code also depends on a gate, a baseline,
`--expect`, `--allow-unknown` and the application. Where the two differ, the exit code leads.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from harness.history.results import EXIT_CODE_CHECK, EXPECTED_INVALID, Results, describe_result
from harness.history.schema.requirements import AppliedRule
from harness.verdicts import (
    CODES,
    FAILED,
    PASSED,
    UNDECIDED,
    UNKNOWN,
    VERDICT_NAMES,
    worst_code,
)

_LABELS: Final = {PASSED: "passed", FAILED: "failed", UNDECIDED: "unknown"}
_TONES: Final = {PASSED: "valid", FAILED: "invalid", UNDECIDED: "unknown"}


class Conclusion(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of a run under the pass rule, and its reason.

    Attributes:
        code: The exit code.
        verdict: `valid`, `invalid` or `unknown`.
        label: The word that leads: the verdict, or else `passed`, `failed`, `unknown` or `error`.
        tone: The verdict whose colour the exit code has.
        qualifier: What decided besides the verdict, such as `the gate failed`; may be empty.
        outcome: The verdict with its qualifier, such as `valid, but the gate failed`.
        check: The check whose counterexample leads; empty if no check failed.
        headline: What that check, or else the run, has found.
        reason: The headline, after the qualifier if the label is not the verdict.
        has_failed_gate: Whether a check that --gate names has failed. The run is then a failure,
            whatever its verdict.
    """

    code: int
    verdict: str
    label: str
    tone: str
    qualifier: str
    outcome: str
    check: str
    headline: str
    reason: str
    has_failed_gate: bool = False

    @property
    def short_outcome(self) -> str:
        """The outcome for readers. A failed gate stands alone, as `valid` would contradict it."""
        is_alone = self.has_failed_gate and self.overrides_verdict
        return self.qualifier if is_alone else self.outcome

    @property
    def overrides_verdict(self) -> bool:
        """Whether the verdict alone would mislead, so that it is shown second."""
        return self.label != self.verdict


def conclude(results: Results, rule: AppliedRule | None = None) -> Conclusion:
    """Return the outcome of a run, given the options that the command applied to its results."""
    rule = rule or AppliedRule()
    results = results.with_gate(rule.gate)
    codes = results.exit_codes(rule.known, allow_unknown=rule.allow_unknown)
    code, verdict = worst_code(codes.values()), VERDICT_NAMES[results.valid]
    cause = deciding_check(results, codes)
    if code == PASSED:
        qualifier = _why_it_passes(results, rule)
    else:
        qualifier = _why_it_does_not_pass(results, rule, cause, code)
    application = results.application
    ignores_application = code == PASSED and application is not None and application.valid is False
    agrees = code == CODES[results.valid] and not ignores_application
    check = _leading_check(results, rule, cause)
    headline = _headline(results, cause, check)
    # The application's own headline already begins with its result.
    is_of_gate = cause in results.gate_codes
    is_stated = bool(cause) and not is_of_gate and results.deciding_checks[cause].of_application
    lead = "" if agrees or is_stated else f"{qualifier[:1].upper()}{qualifier[1:]}. "
    joint = "and" if agrees or (code == PASSED and results.valid is True) else "but"
    return Conclusion(
        code=code,
        verdict=verdict,
        label=verdict if agrees else _LABELS.get(code, "error"),
        tone=_TONES.get(code, "invalid"),
        qualifier=qualifier,
        outcome=f"{verdict}, {joint} {qualifier}" if qualifier else verdict,
        check=check,
        headline=headline,
        reason=lead + headline,
        has_failed_gate=code == FAILED and is_of_gate and cause != EXPECTED_INVALID,
    )


def deciding_check(results: Results, codes: Mapping[str, int]) -> str:
    """Return the check that explains the worst of the exit codes; "" if all are 0."""
    worst = worst_code(codes.values())
    if worst == PASSED:
        return ""
    return _most_severe(results, [name for name, code in codes.items() if code == worst])


def _most_severe(results: Results, names: list[str]) -> str:
    """Choose among checks in the order of the run's headline: violations, then symptoms."""
    ranked = [each.claim for each in results.violations]
    if results.application is not None:
        of_database = [n for n in names if n in results.claims and results.claims[n].judged]
        ranked += [*of_database, *results.application.checks]
    return next((name for name in ranked if name in names), next(iter(names), ""))


def _leading_check(results: Results, rule: AppliedRule, cause: str) -> str:
    """Return the failed check that set the exit code, or else the most severe failed check."""
    checks = results.gated_claims
    if cause in checks and checks[cause].valid is False:
        return cause
    failed = [name for name, check in checks.items() if check.valid is False]
    deciding = [name for name in failed if name in results.gate or name in rule.known]
    counted = [name for name in failed if not checks[name].is_measurement]
    return _most_severe(results, deciding or counted)


def _why_it_does_not_pass(results: Results, rule: AppliedRule, cause: str, code: int) -> str:
    if code not in _LABELS:
        return "a checker raised an exception"
    if cause == EXPECTED_INVALID and code == FAILED:
        finder = "the gate" if results.gate else "it"
        return f"the run fails because {finder} did not find the expected violation"
    if cause in results.gate_codes:
        return "the gate failed" if code == FAILED else "the gate is unknown"
    if results.deciding_checks[cause].of_application and results.application is not None:
        subject = results.application.subject
        return f"the {subject} failed" if code == FAILED else f"the {subject}'s result is unknown"
    requested = results.requirements.requested if results.requirements else {}
    if results.gate and cause in requested:
        return f"{requested[cause]} {'failed' if code == FAILED else 'is unknown'}"
    if rule.known and code == FAILED:
        return f"the baseline does not accept the failure of {cause}"
    if rule.known and results.valid is False:
        return f"the baseline accepts that, and {cause} is unknown"
    return ""


def _why_it_passes(results: Results, rule: AppliedRule) -> str:
    checks, application = results.deciding_checks, results.application
    allowances = []
    if EXPECTED_INVALID in checks and checks[EXPECTED_INVALID].valid is True:
        allowances.append("a violation was expected")
    if rule.known:
        allowances.append(f"the baseline accepts the failure of {', '.join(rule.known)}")
    if any(check.valid == UNKNOWN for check in checks.values()):
        allowances.append("--allow-unknown accepts an unknown result")
    if allowances:
        return f"the run passes because {' and '.join(allowances)}"
    if results.gate:
        return "the gate passed"
    if application is not None and application.valid is False:
        return f"the run passes because the {application.subject}'s failure is not proven"
    return ""


def _headline(results: Results, cause: str, check: str) -> str:
    """Return the run's headline, unless another check than its subject has decided."""
    of_run = results.headline or results.why
    checks, application = results.gated_claims | results.deciding_checks, results.application
    subject = check if cause in ("", EXPECTED_INVALID) else cause
    if cause == EXPECTED_INVALID and results.gate and checks[cause].valid == UNKNOWN:
        return checks[cause].why
    if not subject:
        return of_run
    if subject == (results.violations[0].claim if results.violations else "verdict"):
        return of_run
    result = checks[subject]
    # The application's headline begins with a symptom, but also states the exit code.
    stated = [*application.checks[:1], EXIT_CODE_CHECK] if application is not None else []
    if result.of_application and application is not None and subject in stated:
        return of_run if results.valid is True else application.headline
    if results.valid == result.valid == UNKNOWN and not results.gate and not results.error_code:
        return of_run
    return result.headline or f"{subject}: {result.why}"


def format_result_counts(runs_by_label: Mapping[str, int]) -> str:
    """Return a suffix for the totals of several runs, such as `; application failed in 2`."""
    by_subject: dict[str, list[str]] = {}
    for label, count in sorted(runs_by_label.items()):
        subject, _, result = label.rpartition(" ")
        by_subject.setdefault(subject, []).append(f"{describe_result(result)} in {count:,}")
    return "".join(f"; {subject} {', '.join(counts)}" for subject, counts in by_subject.items())


def side_requirements(results: Results) -> list[str]:
    """Return what the pass rule requires besides the checks of the database."""
    if results.requirements is not None and results.requirements.application:
        return [f"the application's checks ({' '.join(results.requirements.application)})"]
    if EXIT_CODE_CHECK in results.required_checks and not results.gate:
        return ["the application's exit code"]
    return []


def why_failure_is_allowed(results: Results) -> str:
    """Return why a check that is more than a measurement does not decide the exit code."""
    return "not named by --gate" if results.gate else "allowed without --application-must-pass"


def deciding_reason(results: Results, cause: str, *, has_known_failures: bool) -> str:
    """Return the reason for the exit code that the check `cause` decided."""
    if not cause:
        return results.why
    check, application = results.deciding_checks[cause], results.application
    if has_known_failures or results.gate or results.error_code:
        return f"{cause}: {check.why}"
    if application is not None and check.of_application:
        return f"{application.label}: {application.why}"
    return results.why


def full_reason(results: Results) -> str:
    """Return the reason for the verdict, and the application's result if there is one."""
    application = results.application
    if application is None:
        return results.why
    if application.valid is True:
        return f"{results.why}. {application.headline}"
    return f"{application.headline}. The database: {results.why}"
