"""Executes and checks runs on real servers."""

from pathlib import Path

import pytest

from harness import pipeline
from harness.history.record import Plan
from harness.history.results import Results
from harness.pipeline import execute
from harness.results import Run, plan_run
from harness.spec import Spec

DURABLE = {"appendonly": "yes", "appendfsync": "always"}


def in_environment(environment: str, *values: object, soak: bool = False):
    """Return the parameters of a test whose servers are `local` or `simulated`, with its marks."""
    kind = pytest.mark.simulated_servers if environment == "simulated" else pytest.mark.real
    return pytest.param(environment, *values, marks=[kind, *[pytest.mark.soak] * soak])


def run_and_check(folder: Path, *, plan: Plan | None = None, **spec_fields) -> tuple[Results, Run]:
    """Execute and check a run with the given `Spec` fields. Return its results and its folder."""
    spec_fields.setdefault("seed", 1)
    spec = Spec(**spec_fields)
    planned_run = plan_run(folder / "results", spec.directory_name)
    execute(spec, planned_run, plan=plan)
    return pipeline.judge(planned_run).results, planned_run
