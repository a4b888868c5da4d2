"""A hunt stored by a release (see `make_runs.py`) can be resumed and reproduced."""

import json
import shlex
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from harness.campaigns.hunt.campaign import STATE
from harness.cli import run_command
from harness.results import Run
from tests.support.exploration import soak

pytestmark = pytest.mark.system


@pytest.fixture(
    params=[
        *("c9740fa9", "f63831ef", "eff13469", "02fa604a"),
        *(soak("0c0fb45c"), soak("9d3ae770"), soak("e2cb4307d"), "4810e0437"),
    ]
)
def hunt(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    with tarfile.open(Path(__file__).with_name(f"hunt-{request.param}.tar.xz")) as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)
    (folder,) = tmp_path.glob("results/hunt/*Z")
    for run in folder.glob("*/*/test.json"):  # the archive omits the reports, which are large
        Run(run.parent).report.touch()
    return folder


def test_a_resumed_hunt_adds_its_failure_to_the_stored_group(hunt: Path) -> None:
    (before,) = STATE.read(hunt).groups
    runs = (hunt / "runs.jsonl").read_text()
    assert run_command(["hunt", "--resume", str(hunt), "--runs", "3", "--at-once", "1"]) == 1
    (after,) = STATE.read(hunt).groups
    assert (before.times, after.times) == (2, 3)
    assert (after.folder, after.command) == (before.folder, before.command)
    assert json.loads((hunt / "runs.jsonl").read_text().removeprefix(runs))["number"] == 2


@pytest.mark.parametrize("hunt", [soak("e2cb4307d"), "4810e0437"], indirect=True)
def test_the_stored_regression_test_still_finds_its_violation(hunt: Path) -> None:
    (test,) = hunt.glob("*/test_*.py")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", test], capture_output=True, text=True, check=False
    )
    assert "the violation replica-diverged of the check copies still occurs" in done.stdout


def test_the_stored_failure_is_invalid_and_its_command_reproduces_it(hunt: Path) -> None:
    (group,) = STATE.read(hunt).groups
    for name in ("found", "shrunk"):
        assert run_command(["check", str(hunt / group.folder / name)]) == 1
    assert run_command(shlex.split(group.command)[1:]) == 1
    assert Run(Path("results/latest")).read_results().claims[group.claim].valid is False
