"""Executes and checks runs on real servers."""

from __future__ import annotations

from pathlib import Path

from harness import pipeline
from harness.history.record import Plan, Results
from harness.pipeline import execute
from harness.results import Run, plan_run
from harness.spec import Spec

DURABLE = {"appendonly": "yes", "appendfsync": "always"}


def run_and_check(folder: Path, *, plan: Plan | None = None, **spec_fields) -> tuple[Results, Run]:
    """Execute and check a run with the given `Spec` fields. Return its results and its folder."""
    spec_fields.setdefault("seed", 1)
    spec = Spec(**spec_fields)
    planned_run = plan_run(folder / "results", spec.directory_name)
    execute(spec, planned_run, plan=plan)
    return pipeline.judge(planned_run).results, planned_run
