"""The types of the calibration table, and the function that runs a scenario."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from tests.calibration.systems import Change, System, store
from tests.environments import whole_plan

VALID, INVALID, UNKNOWN = "valid", "invalid", "unknown"
VERDICT_BY_EXIT_CODE = {0: VALID, 1: INVALID, 2: UNKNOWN}
VERDICT_BY_JSON = {True: VALID, False: INVALID, "unknown": UNKNOWN}


@dataclass(frozen=True)
class Scenario:
    """A test of a correct system, and so the twin of each row that uses it.

    Attributes:
        seconds: The time limit.
        setup: Changes that leave the system correct.
        operations: Replace the generated operations in a scenario with a plan.
    """

    name: str
    workload: str
    seconds: float
    plan: Sequence[Mapping[str, Any]] = ()
    setup: Change = field(default_factory=Change)
    system: System = store
    operations: Sequence[Mapping[str, Any]] | None = None


class Row(NamedTuple):
    """A defect, with the verdict that both the run and the named check must have."""

    name: str
    scenario: Scenario
    defect: Change
    verdict: str
    check: str


class Outcome(NamedTuple):
    """The verdicts of a run and of its checks. `output` begins with the command."""

    verdict: str
    checks: Mapping[str, str]
    reasons: Mapping[str, str]
    output: str


def run(folder: Path, scenario: Scenario, *defects: Change) -> Outcome:
    """Run a scenario with the command line, and keep all files in `folder`."""
    changes = scenario.setup, *defects
    # On a busy machine, a defect needs its whole plan, and a twin needs enough operations.
    command = [whole_plan.__file__, "run"] if defects else ["-m", "harness", "run", "--overtime=30"]
    options = ["--workload", scenario.workload, "--time-limit", str(scenario.seconds)]
    options += ["--seed", "1", "--results", str(folder)]
    if scenario.plan:
        plan = {"plan": scenario.plan, "operations": scenario.operations}
        (folder / "plan.json").write_text(json.dumps(plan))
        options += ["--plan", str(folder / "plan.json")]
    options += [option for change in changes for option in shlex.split(change.options)]
    with scenario.system(folder, changes) as system:
        return _execute([sys.executable, *command, *system, *options], folder)


def _execute(argv: Sequence[str], folder: Path) -> Outcome:
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"  # for `python3`
    done = subprocess.run(
        argv, env={**os.environ, "PATH": path}, capture_output=True, text=True, check=False
    )
    output = f"{shlex.join(argv)}\n{done.stdout}{done.stderr}"
    (folder / "output.txt").write_text(output)
    assert done.returncode in VERDICT_BY_EXIT_CODE, output
    claims = json.loads((folder / "latest" / "results.json").read_text())["claims"]
    checks = {name: VERDICT_BY_JSON[claim["valid"]] for name, claim in claims.items()}
    reasons = {name: claim["why"] for name, claim in claims.items()}
    return Outcome(VERDICT_BY_EXIT_CODE[done.returncode], checks, reasons, output)
