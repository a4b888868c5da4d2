"""Executes and checks whole runs on real servers, simulated unless a test says otherwise."""

from collections.abc import Sequence
from pathlib import Path

from harness import pipeline
from harness.history.record import Plan, PlannedFault
from harness.judging.checked_run import CheckedRun
from harness.results import plan_run
from harness.spec import Spec

TOPOLOGIES = ("redis", "sentinel", "cluster")


def spec_for(binary: Path, **fields) -> Spec:
    """Return the spec of a short simulated run. `fields` replace its defaults."""
    defaults = {"target": "redis", "environment": "simulated", "workload": "set", "seed": 1}
    return Spec(**{**defaults, "time_limit_s": 2, "rate": 30, **fields}, binary=str(binary))


def run_on(
    binary: Path,
    folder: Path,
    *faults: PlannedFault,
    listeners: Sequence = (),
    trace=False,
    **fields,
) -> CheckedRun:
    spec = spec_for(binary, **fields)
    run = plan_run(folder / "results", spec.directory_name)
    pipeline.execute(
        spec, run, plan=Plan(faults=faults) if faults else None, listeners=listeners, trace=trace
    )
    return pipeline.judge(run)


def fault(name: str, at_s: float, until_s: float, **arguments: object) -> PlannedFault:
    return PlannedFault(fault=name, at_s=at_s, until_s=until_s, arguments=arguments)


def effective_faults(checked: CheckedRun) -> set[str]:
    return {name for name, counts in checked.results.tested.faults.items() if counts.effective}


def failed_checks(checked: CheckedRun) -> set[str]:
    return {name for name, check in checked.results.claims.items() if check.valid is False}
