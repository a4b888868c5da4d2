"""Decides the violations of expiry that only a clock fault explains.

A key may expire early or late by the injected error, so `ttl` only reports them. Two holders of a
lock harm its clients whatever the cause, so `exclusive` fails.
"""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from harness.checkers.findings import violation_count
from harness.checkers.verdict import Verdict
from harness.history.results import StrictResult
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt, with_exemptions

TRUE_TIME: Final = "true-time"
EXPIRY_CHECKS: Final = ("ttl", "exclusive")  # `true-time` repeats the first that a workload has
_BY_CLOCK_FAULT: Final = "by_clock_fault"


def is_due_to_clock_fault(check: Verdict | None) -> bool:
    """Return whether the error of a clock fault explains every violation of a failed check."""
    return check is not None and check.evidence.get(_BY_CLOCK_FAULT) is True


def with_true_time(checks: Mapping[str, Verdict]) -> dict[str, Verdict]:
    """Add the failure of `true-time` to the check that it repeats, if that check did not fail."""
    name = next((name for name in EXPIRY_CHECKS if name in checks), None)
    true_time = checks.get(TRUE_TIME)
    if name is None or true_time is None:
        return dict(checks)
    check = checks[name]
    if true_time.valid is not False or check.valid is False:
        return dict(checks)
    if name == "exclusive":
        why = f"{true_time.why}; a clock fault ended the lease early"
        evidence = {**true_time.evidence, _BY_CLOCK_FAULT: True}
        return {**checks, name: replace(true_time, judged=check.judged, why=why, evidence=evidence)}
    exemptions = exempt(Excuse.CLOCK_FAULT, "violated", violation_count(true_time), ANOMALY)
    check = replace(
        check,
        why=with_exemptions(check.why, exemptions),
        exemptions=check.exemptions + exemptions,
        strict=StrictResult.of(true_time),
        basis=true_time.basis,
    )
    return {**checks, name: check}
