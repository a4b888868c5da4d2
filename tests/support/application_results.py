"""Builds the results of runs with an application, without running one."""

from typing import Any

from harness.history import History
from harness.history.events import operations
from harness.history.recorded import Recorded
from harness.history.results import Results, Verdict
from harness.plugins.applications.checking.exit_code import ExitCode
from harness.plugins.applications.checking.result import with_application_result
from harness.plugins.applications.history.application import ApplicationEnded
from harness.spec import Spec
from harness.verdicts import Valid

GUIDE = "docs/reference/results.md#exit-codes"


def exit_check(repeat_s: float | None = None, **ended: Any) -> Verdict:
    """Return the check `application` for the fields of an `ApplicationEnded` event."""
    history = History(operations(ApplicationEnded(**ended), None, 0, 0))
    return ExitCode(repeat_s).check(Recorded(history))


def client_check(valid: Valid, why: str = "a finding", *possible: str) -> Verdict:
    evidence = {"guide": GUIDE, "possible": list(possible)}
    return Verdict(valid=valid, why=why, evidence=evidence, judged=False, of_application=True)


def results_of(spec: Spec, verdict: Valid, **checks: Verdict) -> Results:
    """Return results whose check `kept-writes` has the verdict, and that also have `checks`."""
    claims = {
        "kept-writes": Verdict(valid=verdict, why="about the database"),
        "coverage": Verdict(valid=True, why="enough was tested"),
        **checks,
    }
    results = Results(
        valid=verdict,
        why="kept-writes: about the database",
        expect=spec.expect,
        claims=claims,
        headline="About the database",
        database_headline="About the database",
    )
    return with_application_result(results, spec)
