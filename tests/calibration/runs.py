"""The types of the calibration table, and the function that runs a scenario."""

import io
import json
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from harness.cli import run_command
from harness.running.execution import driving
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
    """Run a scenario with the command line, and keep all files in `folder`.

    The command runs in this process, because starting an interpreter costs as much as a short run.
    """
    changes = scenario.setup, *defects
    options = ["--workload", scenario.workload, "--time-limit", str(scenario.seconds)]
    options += ["--seed", "1", "--results", str(folder)]
    if scenario.plan:
        plan = {"plan": scenario.plan, "operations": scenario.operations}
        (folder / "plan.json").write_text(json.dumps(plan))
        options += ["--plan", str(folder / "plan.json")]
    options += [option for change in changes for option in shlex.split(change.options)]
    with scenario.system(folder, changes) as system, pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [*sys.path])  # the command adds the working directory
        # On a busy machine, a defect needs its whole plan, and a twin needs enough operations.
        if not defects:
            return _execute(["-m", "harness"], ["run", "--overtime=30", *system, *options], folder)
        patch.setattr(driving, "_drive_until_recovered", whole_plan.drive_whole_plan)
        return _execute([whole_plan.__file__], ["run", *system, *options], folder)


def _execute(program: Sequence[str], arguments: list[str], folder: Path) -> Outcome:
    """Run `arguments`. `program` makes Python repeat the run, and only appears in the output."""
    with redirect_stdout(io.StringIO()) as printed, redirect_stderr(printed):
        code = run_command(arguments)
    output = f"{shlex.join([sys.executable, *program, *arguments])}\n{printed.getvalue()}"
    (folder / "output.txt").write_text(output)
    assert code in VERDICT_BY_EXIT_CODE, output
    claims = json.loads((folder / "latest" / "results.json").read_text())["claims"]
    checks = {name: VERDICT_BY_JSON[claim["valid"]] for name, claim in claims.items()}
    reasons = {name: claim["why"] for name, claim in claims.items()}
    return Outcome(VERDICT_BY_EXIT_CODE[code], checks, reasons, output)
