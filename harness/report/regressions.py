"""Decides whether the runs of a test are worse than its earlier runs, beyond chance."""

from collections import Counter
from collections.abc import Callable, Sequence

from harness.history.results import CheckState
from harness.report.overview import NO_VERDICT
from harness.report.pooled.sample import Sample
from harness.report.pooled.statistics import SIGNIFICANCE, fisher_p
from harness.results.listing import VERDICTS, Entry
from harness.verdicts import PASSED, UNDECIDED

Runs = Sequence[Entry]
Outcome = Callable[[Entry], bool]


class _Series:
    """The earlier and the later runs of a test."""

    def __init__(self, old: Sequence[Sample], new: Sequence[Sample]) -> None:
        self.old, self.new = [each.run for each in old], [each.run for each in new]
        self._new_samples = new

    def states_now(self, check: str) -> set[CheckState]:
        """Return the states of a check in those later runs that have it."""
        return {state for each in self._new_samples if (state := each.state_of(check))}

    def counts(self, outcome: Outcome) -> tuple[int, int]:
        return sum(map(outcome, self.old)), sum(map(outcome, self.new))

    def change(self, outcome: Outcome) -> int:
        """Return a number whose sign is that of the change in the outcome's share."""
        before, now = self.counts(outcome)
        return now * len(self.old) - before * len(self.new)

    def describe(self, outcome: Outcome) -> str:
        before, now = self.counts(outcome)
        return f"{before} of {len(self.old)} -> {now} of {len(self.new)}"

    def p_value(self, outcome: Outcome) -> float:
        before, now = self.counts(outcome)
        return fisher_p(before, len(self.old), now, len(self.new))

    def is_new(self, outcome: Outcome) -> bool:
        before, now = self.counts(outcome)
        return now > 0 and not before

    def is_now_universal(self, outcome: Outcome) -> bool:
        return self.counts(outcome) == (0, len(self.new))


def differences(old: Sequence[Sample], new: Sequence[Sample]) -> tuple[list[str], bool]:
    """Compare two series of a test. Return the differences, and whether they are a regression.

    A failure or a missing verdict is a regression if it occurs only now, or significantly more
    often. An unknown result is one if it is significantly more frequent, or now ends every run.
    The same applies to the verdicts, to each check, and to the results under the pass rule.
    """
    series = _Series(old, new)
    failures, unknowns = _failures(series.new), _unknowns(series)
    p_value = min(map(series.p_value, [*failures, *unknowns, *_shortfalls(series.new)]))
    is_new = any(map(series.is_new, failures)) or any(map(series.is_now_universal, unknowns))
    required = _never_tested(series.new) - _never_tested(series.old)
    changed = _describe(series)
    changed += [f"{c} is no longer tested" for c in sorted({*required, *_untested_now(series)})]
    if p_value < SIGNIFICANCE:
        changed.append(f"more frequent than chance explains (p = {p_value:.2g})")
    elif not is_new and any(series.change(each) > 0 for each in (*failures, *unknowns)):
        changed.append(f"chance can explain the difference (p = {p_value:.2g})")
    return changed, is_new or p_value < SIGNIFICANCE or bool(required)


def _has_verdict(verdict: str) -> Outcome:
    return lambda run: run.verdict == verdict


def _has_code(code: int) -> Outcome:
    return lambda run: run.exit_code == code


def _fails(check: str, checks_of: Callable[[Entry], Sequence[str]]) -> Outcome:
    return lambda run: check in checks_of(run)


def _failed_checks(run: Entry) -> list[str]:
    """Return the checks that failed the verdict or a gate. An application has its own count."""
    return run.failed + (_failed_by_rule(run) if run.gate == "failed" else [])


def _failed_by_rule(run: Entry) -> list[str]:
    return run.required_checks(CheckState.VIOLATED)


def _requires_application(runs: Runs) -> bool:
    return any(run.application_required for run in runs)


def _failures(new: Runs) -> list[Outcome]:
    """Return the ways in which a later run may have failed."""
    found = [_has_verdict(each) for each in ("invalid", *NO_VERDICT)]
    found += map(_has_code, {run.exit_code or PASSED for run in new} - {PASSED, UNDECIDED})
    for checks_of in (_failed_checks, _failed_by_rule):
        found += [_fails(check, checks_of) for check in {c for run in new for c in checks_of(run)}]
    if _requires_application(new):
        found.append(lambda run: run.application == "failed")
    return found


def _unknowns(series: _Series) -> list[Outcome]:
    """Return the unknown results, except where more runs pass than before."""
    pairs = [
        (_has_verdict("unknown"), _has_verdict("valid")),
        (_has_code(UNDECIDED), _has_code(PASSED)),
    ]
    return [unknown for unknown, passed in pairs if series.change(passed) <= 0]


def _shortfalls(new: Runs) -> list[Outcome]:
    """Return the ways of not passing, which combine failures and unknown results."""
    found: list[Outcome] = [lambda run: run.verdict != "valid", lambda run: bool(run.exit_code)]
    if _requires_application(new):
        found.append(lambda run: run.application in ("failed", "unknown"))
    return found


def _describe(series: _Series) -> list[str]:
    by_verdict, by_rule = _verdict_changes(series), _pass_rule_changes(series)
    if any(run.has_failed_gate for run in (*series.old, *series.new)):
        # A count of valid runs would include those whose gate failed.
        return [*dict.fromkeys(by_rule + _check_changes(series))] or ["the gate still fails"]
    changed = by_verdict + _check_changes(series)
    # Most changes under the pass rule only repeat a change of the verdicts.
    repeats = all(run.passed != bool(run.exit_code) for run in series.new)
    return changed if changed and repeats else [*dict.fromkeys(changed + by_rule)]


def _verdict_changes(series: _Series) -> list[str]:
    if not any(series.change(_has_verdict(each)) for each in VERDICTS):
        return []
    counts = Counter[str](run.verdict for run in series.new)
    more = [v for v in VERDICTS if v != "valid" and series.change(_has_verdict(v)) > 0]
    others = [f"{counts[each]} {NO_VERDICT.get(each, each)}" for each in more]
    return [f"valid {series.describe(_has_verdict('valid'))}", *others]


def _check_changes(series: _Series) -> list[str]:
    old, new = series.old, series.new
    before, now = ({check for run in runs for check in _failed_checks(run)} for runs in (old, new))
    changed = [_added_failure(series, check) for check in sorted(now - before)]
    for check in sorted(now & before):
        if series.p_value(fails := _fails(check, _failed_checks)) < SIGNIFICANCE:
            changed.append(f"{check} failed in {series.describe(fails)}")
    for check in sorted(before - now):
        if series.states_now(check) - {CheckState.NOT_TESTED} == {CheckState.HELD}:
            changed.append(f"{check} now passes")
    if (one := _application_results(old)) != (other := _application_results(new)):
        changed.append(f"application {one} -> {other}")
    return changed


def _application_results(runs: Runs) -> str:
    counts = Counter(run.application for run in runs if run.application)
    return ", ".join(f"{count} {result}" for result, count in sorted(counts.items())) or "none"


def _pass_rule_changes(series: _Series) -> list[str]:
    old, new, changed = series.old, series.new, []
    codes = sorted({run.exit_code for run in (*old, *new) if run.exit_code is not None})
    if any(series.change(_has_code(code)) for code in codes):
        changed.append(f"passed {series.describe(_has_code(PASSED))}")
        changed += [
            f"exit code {code} in {series.counts(_has_code(code))[1]} of {len(new)}"
            for code in codes
            if code != PASSED and series.change(_has_code(code)) > 0
        ]
    before, now = ({c for run in runs for c in _failed_by_rule(run)} for runs in (old, new))
    return changed + [_added_failure(series, check) for check in sorted(now - before)]


def _added_failure(series: _Series, check: str) -> str:
    """Describe a failure that counts only in the later runs, although it may have existed."""
    if not any(run.is_violated(check) for run in series.old):
        return f"{check} now fails"
    before, now = series.counts(_fails(check, _failed_by_rule))
    return f"{check} still fails" + (" and is now required" if now and not before else "")


def _never_tested(runs: Runs) -> set[str]:
    """Return the checks that the options of a test name, and that none of its runs tested."""
    return set.intersection(*(set(run.required_checks(CheckState.NOT_TESTED)) for run in runs))


def _untested_now(series: _Series) -> set[str]:
    """Return the checks that an earlier run is known to have tested, and no later run did."""
    before = {
        name
        for run in series.old
        for name, check in run.checks.items()
        # Early releases did not count occasions, so their checks held even without one.
        if run.is_violated(name) or (check.occasions and check.state is not CheckState.NOT_TESTED)
    }
    return {name for name in before if series.states_now(name) == {CheckState.NOT_TESTED}}


def new_test_problems(runs: Runs) -> list[str]:
    """Return why a test without earlier results is a regression; nothing if it is not one."""
    worst = min((run.verdict for run in runs), key=VERDICTS.index)
    if worst != "valid":
        return [NO_VERDICT.get(worst, worst)]
    return [
        f"exit code {code}" for code in sorted({run.exit_code for run in runs if run.exit_code})
    ]
