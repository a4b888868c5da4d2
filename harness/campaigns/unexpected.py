"""Separates the violations that hunts and shrinking look for from failures by design."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.history.results import Results
from harness.hunting import RunFacts, hunt_config_of
from harness.judging.failures import failures
from harness.judging.restarts import restart_explains
from harness.judging.violations import Violation
from harness.pipeline import CheckedRun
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
    """Return a run's violations, the most severe first, except those of checks that the target
    fails by design under the run's faults and options. An automatic failover counts as a fault.

    The `requested_checks` never fail by design.
    """
    requested = requested_checks(judged.results, fixed)
    found = failures(judged.results, judged.recorded)
    return [each for each in found if each.claim in requested or not is_by_design(each, judged)]


def is_by_design(violation: Violation, judged: CheckedRun) -> bool:
    """Return whether the target's design allows a violation, under the run's faults and options."""
    results, spec = judged.results, judged.record.spec
    hunting = hunt_config_of(spec.target, spec.program)
    failovers = (results.tested.failovers if results.tested else None) or ()
    run = RunFacts(
        spec=spec,
        injections=[(each.fault, each.details) for each in Faults.of(judged.recorded)],
        failovers=[(each.old, each.new) for each in failovers],
        settings=judged.record.target.common_settings,
    )
    lost = violation.rank == "lost"
    # Other violations, such as a wrong total, can appear long after the loss that caused them.
    involved = not lost or restart_explains(violation, judged.recorded)
    return hunting.excuses(violation.claim, replace(run, restart_involved=involved), lost=lost)
