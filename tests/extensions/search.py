"""Minimizes a failing plan: removes its faults for as long as the run still fails."""

from pathlib import Path

import msgspec

from harness import Plan, Spec, plan_run, run


def fails(spec: Spec, plan: Plan, results: Path) -> bool:
    return run(spec, plan_run(results, spec.directory_name), plan=plan).valid is False


def smaller(spec: Spec, plan: Plan, results: Path) -> Plan:
    """Return the plan without the faults that are not needed to make the run fail."""
    at = 0
    while at < len(plan.faults):
        without = msgspec.structs.replace(plan, faults=plan.faults[:at] + plan.faults[at + 1 :])
        if fails(spec, without, results):
            plan = without
        else:
            at += 1
    return plan
