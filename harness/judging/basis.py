"""States what each finding rests on: a proof, a deadline or a heuristic."""

from typing import get_args

from msgspec.structs import replace

from harness.checkers.findings import findings_of
from harness.checkers.verdict import Checker, Verdict
from harness.verdicts import Basis
from harness.violations import TYPES
from harness.violations.checks import definition_of


def with_basis(check_id: str, checker: Checker, verdict: Verdict) -> Verdict:
    """Return a verdict in which each finding has a basis, and the verdict the strongest of them.

    The most specific statement counts: the finding's, its type's, the verdict's, the definition's.
    """
    if verdict.valid is not False and (verdict.strict is None or verdict.strict.valid is not False):
        # A warning lacks the proof, or the missed deadline, that would have made it a failure.
        return replace(verdict, basis=verdict.basis or "heuristic") if verdict.possible else verdict
    definition = definition_of(checker, check_id)
    default = verdict.basis or (definition.basis if definition else None)
    if not findings_of(verdict):
        return replace(verdict, basis=default)
    findings = [
        {**each, "basis": each.get("basis") or _basis_of_type(each.get("id", "")) or default}
        for each in verdict.evidence["findings"]
    ]
    strongest = next((b for b in get_args(Basis) if any(f["basis"] == b for f in findings)), None)
    return replace(verdict, basis=strongest, evidence={**verdict.evidence, "findings": findings})


def shown_basis(verdict: Verdict) -> str:
    """Return the basis of a failure or a warning; empty if the check ended without either."""
    has_finding = verdict.valid is False or verdict.evidence.get("possible")
    return (verdict.basis or "") if has_finding else ""


def _basis_of_type(type_id: str) -> Basis | None:
    return TYPES[type_id].basis if type_id in TYPES else None
