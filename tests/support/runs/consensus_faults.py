"""Runs simulations with planned faults against a consensus group."""

from pathlib import Path
from typing import Any

import harness
from harness import pipeline
from harness.history.files import read_history
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.spec import Spec
from tests.nemesis.consensus_model import Group


def make_spec(**fields: Any) -> Spec:
    defaults = {"nodes": 3, "time_limit_s": 5, "rate": 60, "timeout_s": 0.2, "workload": "register"}
    return Spec(target=f"{Group.__module__}:Group", environment="simulated", **defaults | fields)


def simulate(folder: Path, *faults: PlannedFault, **fields: Any) -> tuple[Any, Recorded]:
    run = harness.Run(folder / "run")
    results = pipeline.run(make_spec(**fields), run, plan=Plan(faults=faults) if faults else None)
    assert Group.latest.misuse == []
    return results, Recorded(read_history(run.path / "history.jsonl")[0])


def fault(name: str, victim: str, at_s: float = 1, until_s: float = 3) -> PlannedFault:
    return PlannedFault(at_s=at_s, fault=name, arguments={"victim": victim}, until_s=until_s)
