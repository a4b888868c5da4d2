"""Identifies why a check failed without relying on its wording."""

from __future__ import annotations

from harness.checkers.witness import witnesses
from harness.history.results import Verdict


def violation_ids(verdict: Verdict) -> set[str]:
    """Return the violation types of a verdict's findings and counterexamples."""
    diagnosed = {each.diagnosis.id for each in witnesses(verdict.evidence) if each.diagnosis}
    return {*verdict.evidence.get("violations_by_id", ()), *diagnosed}
