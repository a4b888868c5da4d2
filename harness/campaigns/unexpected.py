"""Separates the violations that hunts and shrinking look for from failures by design."""

from __future__ import annotations

from harness.hunting import hunt_config_of
from harness.judging.violations import Violation, violations
from harness.pipeline import CheckedRun


def unexpected_violations(judged: CheckedRun) -> list[Violation]:
    """Return a run's violations, the most severe first, except those of checks that the target
    fails by design under the run's faults and options. An automatic failover counts as a fault."""
    results, spec = judged.results, judged.record.spec
    hunting = hunt_config_of(spec.target, spec.program)
    failed_over = results.tested is not None and results.tested.failovers
    faults = [*judged.record.faults, *(["failover"] if failed_over else [])]
    found = violations(results, judged.recorded)
    return [each for each in found if not hunting.fails_by_design(each.claim, faults, spec.options)]
