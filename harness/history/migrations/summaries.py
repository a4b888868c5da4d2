"""Completes the summary in a stored results.json, which listings and comparisons show.

Results are derived data, so their details are not upgraded. Whatever needs the details checks the
run again.
"""

import re
from typing import Final

from harness.history.results import ApplicationResult, Results
from harness.history.schema.reasons import Reason
from harness.spec import APPLICATION
from harness.verdicts import UNKNOWN

# The wording of releases up to 0.5. It is frozen: do not update it when a message changes.
_REASON_PATTERNS: Final = {
    Reason.INCOMPLETE_RUN: r"the run did not complete",
    Reason.OVERLOAD: r"the machine was overloaded",
    Reason.EVICTION: r"under maxmemory-policy",
    Reason.NO_GUARANTEE: r"the target guarantees nothing",
    Reason.BUDGET: r"the checker exceeded its",
    Reason.NOT_RECORDED: r"without a ledger of items",
    Reason.TOO_FEW_OPERATIONS: r"succeeded \(a verdict needs|but --require-ok is",
    Reason.INEFFECTIVE_FAULTS: r"the fault \S+ had no effect|but --require-fault asks",
}
_ALWAYS_FAILED: Final = (
    r"no (?P<f>\S+) operation succeeded \(a verdict needs (?P<needed>\d+)\)[^:;]*: "
    r"(?P<tried>\d[\d,]*) of (?P=tried) attempts ended with: (?P<error>[^;]*)"
)


def upgrade_results(results: Results) -> None:
    """Add what listings and comparisons need, and earlier releases stored otherwise, in place."""
    for name, check in results.claims.items():
        why, evidence = check.why, check.evidence
        if check.valid == UNKNOWN and not check.reasons:
            check.reasons = tuple(r for r, text in _REASON_PATTERNS.items() if re.search(text, why))
            failed = re.search(_ALWAYS_FAILED, why)
            if failed and int(failed["tried"].replace(",", "")) >= int(failed["needed"]):
                evidence["always_failed"] = {"operation": failed["f"], "error": failed["error"]}
        if results.valid is check.valid is False and check.judged and not results.violations:
            check.headline = results.headline or results.why
        if name == "availability" and (began := re.search(r"longest began at (\d+\.\d+) s", why)):
            evidence.setdefault("longest_outage_at_s", float(began[1]))
        if name == "converged" and check.valid is True and "the workload ended" in why:
            evidence.setdefault("after_faults", False)
    tested, exited = results.tested, results.claims.get(APPLICATION)
    if tested is not None and tested.failovers and not tested.writes_at_risk:
        # The counts of several failovers may overlap, so only the largest is certain.
        tested.writes_at_risk = max(each.at_risk for each in tested.failovers)
    if results.application is None and exited is not None and exited.evidence.get("code"):
        results.application = ApplicationResult(
            valid=False,
            result="failed",
            headline=f"The application failed: {exited.why}",
            why=exited.why,
            checks=[APPLICATION],
        )
