"""Reports the violations that the checks of expiry allow only because of clock faults."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from harness.checkers.findings import violation_count
from harness.checkers.verdict import Verdict
from harness.history.results import StrictResult
from harness.history.schema.exemptions import ANOMALY, Excuse, exempt, with_exemptions

TRUE_TIME: Final = "true-time"
EXPIRY_CHECKS: Final = ("ttl", "exclusive")  # `true-time` repeats the first that a workload has


def with_clock_exemptions(checks: Mapping[str, Verdict]) -> dict[str, Verdict]:
    """Add the failure of `true-time` to the check that it repeats, if that check did not fail."""
    name = next((name for name in EXPIRY_CHECKS if name in checks), None)
    true_time = checks.get(TRUE_TIME)
    if name is None or true_time is None:
        return dict(checks)
    check = checks[name]
    if true_time.valid is not False or check.valid is False:
        return dict(checks)
    exemptions = exempt(Excuse.CLOCK_FAULT, "violated", violation_count(true_time), ANOMALY)
    check = replace(
        check,
        why=with_exemptions(check.why, exemptions),
        exemptions=check.exemptions + exemptions,
        strict=StrictResult.of(true_time),
        basis=true_time.basis,
    )
    return {**checks, name: check}
