"""Simulated runs whose faults and operations are scripted, so that no seed has to produce them."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import pipeline
from harness.history.record import Plan, PlannedFault, PlannedOperation
from harness.judging.checked_run import CheckedRun
from harness.results import plan_run
from harness.spec import Spec

NODES = ("n1", "n2", "n3")
AZS = ("az1", "az2", "az3")


def fault(name: str, at_s: float, until_s: float, **arguments: Any) -> PlannedFault:
    return PlannedFault(fault=name, at_s=at_s, until_s=until_s, arguments=arguments)


def partition(
    kind: str, at_s: float, until_s: float, one: str, others: Sequence[str]
) -> PlannedFault:
    """Return a partition that separates `one` from `others` in both directions."""
    grudge = {one: list(others), **{other: [one] for other in others}}
    return fault(f"partition-{kind}", at_s, until_s, kind=kind, grudge=grudge)


def operation(at_s: float, client: int, f: str, value: Any, **more: Any) -> PlannedOperation:
    return PlannedOperation(at_s=at_s, client=client, f=f, value=value, **more)


def simulate(
    folder: Path,
    *faults: PlannedFault,
    operations: Sequence[PlannedOperation] | None = None,
    target: str = "memorydb",
    **options: Any,
) -> CheckedRun:
    """Run scripted faults and operations in the simulator, and check the history.

    Without `operations`, the workload generates them. `options` are fields of `Spec`.
    """
    spec = Spec(target=target, environment="simulated", **options)
    run = plan_run(folder, spec.directory_name)
    plan = Plan(faults=faults, operations=None if operations is None else tuple(operations))
    pipeline.execute(spec, run, plan=plan)
    return pipeline.judge(run)
