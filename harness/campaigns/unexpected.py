"""Separates the violations that hunts and shrinking look for from failures by design."""

from collections.abc import Collection

from harness.account.primary_changes import PrimaryChanges
from harness.history.results import Design, Results
from harness.hunting import hunt_config_of
from harness.judging.attribution import attribute
from harness.judging.checked_run import CheckedRun
from harness.judging.clock_exemptions import is_due_to_clock_fault
from harness.judging.failures import failures
from harness.judging.violations import Violation
from harness.spec import FLAGS


def requested_checks(results: Results, fixed: Collection[str] | None) -> set[str]:
    """Return the checks that the user's options require, as opposed to generated options.

    `fixed` names the fields of the spec that the user chose; None means all.
    """
    requested = results.requirements.requested if results.requirements else {}
    generated = {f"--{FLAGS[name]}" for name in FLAGS if fixed is not None and name not in fixed}
    return {name for name, options in requested.items() if generated.isdisjoint(options.split())}


def unexpected_violations(
    judged: CheckedRun, fixed: Collection[str] | None = None
) -> list[Violation]:
    """Return a run's violations, the most severe first, except those that the target's design
    allows or may allow.

    The `requested_checks` never fail by design.
    """
    requested = requested_checks(judged.results, fixed)
    found = failures(judged.results, judged.recorded)
    if not _declares_design(judged):
        by_clock = {n for n, check in judged.results.claims.items() if is_due_to_clock_fault(check)}
        return [each for each in found if each.claim not in by_clock - requested]
    return [
        each for each in found if each.claim in requested or design_of(each, judged) is Design.BUG
    ]


def unjudged_violations(judged: CheckedRun) -> list[Violation]:
    """Return the violations whose cause may be an event that excuses them, or one that does not."""
    found = failures(judged.results, judged.recorded) if _declares_design(judged) else []
    return [each for each in found if design_of(each, judged) is Design.UNDECIDED]


def count_judged_changes(judged: CheckedRun) -> int:
    """Return the number of a run's promotions, if its target's design is applied to each."""
    spec = judged.record.spec
    if not any(each.per_event for each in hunt_config_of(spec.target, spec.program).weaknesses):
        return 0
    return sum(each.new is not None for each in PrimaryChanges.of(judged.recorded).changes)


def design_of(violation: Violation, judged: CheckedRun) -> Design:
    """Return what the target's design says about a violation."""
    return attribute(violation, judged.results, judged.recorded, judged.workload).design


def _declares_design(judged: CheckedRun) -> bool:
    """Return False for a target without weaknesses, to which no rule of attribution applies."""
    spec = judged.record.spec
    return bool(hunt_config_of(spec.target, spec.program).weaknesses)
