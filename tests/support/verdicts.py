"""Identifies why a check failed or is unknown, without relying on its wording."""

from pathlib import Path

from harness.checkers.witness import witnesses
from harness.history.results import Verdict
from harness.history.schema.reasons import Reason
from harness.results import Run


def violation_ids(verdict: Verdict) -> set[str]:
    """Return the violation types of a verdict's findings and counterexamples."""
    diagnosed = {each.diagnosis.id for each in witnesses(verdict.evidence) if each.diagnosis}
    return {*verdict.evidence.get("violations_by_id", ()), *diagnosed}


def assert_valid_unless_overloaded(folder: Path) -> None:
    """Assert that a run in real time is valid, or unknown only because the machine was too busy."""
    results = Run(folder).read_results()
    for name, check in results.deciding_checks.items():
        is_overloaded = check.valid == "unknown" and {*check.reasons} == {Reason.OVERLOAD}
        assert check.valid is True or is_overloaded, f"{name}: {check.why}"
