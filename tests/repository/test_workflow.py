"""The GitHub action and the documented workflow work with the wheel.

CI runs their steps on this machine, and `make nightly` also on a fresh Debian without a compiler.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import xml.etree.ElementTree as ET
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from tests.conftest import ROOT
from tests.repository.pages import blocks
from tests.support.clean_system import CleanSystem, unavailable_reason
from tests.support.exploration import soak

pytestmark = [pytest.mark.build, pytest.mark.timeout(1800)]


@dataclass
class Host:
    """Runs scripts as `CleanSystem` does, but in a folder of this machine."""

    home: Path
    programs: Path

    def run(self, script: str, *, env: Mapping[str, str]) -> subprocess.CompletedProcess[str]:
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("GITHUB_")}
        own = {
            "PATH": f"{self.programs}:{os.environ['PATH']}",
            "PIP_CONSTRAINT": (ROOT / "constraints.txt").as_uri(),
            "PIP_COMPILE": "false",
        }
        return subprocess.run(
            ["bash", "-e", "-c", script], cwd=self.home, env={**inherited, **own, **env},
            capture_output=True, text=True, check=False,
        )  # fmt: skip


Runner = Host | CleanSystem


@pytest.fixture(params=["host", soak("clean")])
def runner(request: pytest.FixtureRequest, tmp_path: Path, built: Path, programs: Path) -> Runner:
    """A machine whose working directory has the wheel in `wheels/`."""
    (wheel,) = built.glob("*.whl")
    machine: Runner = Host(tmp_path, programs)
    if request.param == "clean":
        if reason := unavailable_reason():
            pytest.skip(reason)
        machine = CleanSystem(tmp_path / "system", ["sudo"])
        machine.provide(wheel)
        run_step(machine, "python3 -m venv .venv")
    (machine.home / "wheels").mkdir()
    shutil.copy(wheel, machine.home / "wheels")
    return machine


def run_step(runner: Runner, script: str, code: int = 0, **env: str) -> str:
    done = runner.run(script, env=env)
    assert done.returncode == code, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout.strip()


def test_the_documented_github_workflow_succeeds(runner: Runner) -> None:
    """On the host, the matrix is shortened, and the packages are already installed."""
    is_clean = isinstance(runner, CleanSystem)
    page = blocks("docs/guides/ci.md")
    (workflow,) = (block.text for block in page if block.language == "yaml")
    (file,) = (block for block in page if block.values("file") == ["test.toml"])
    shortened = file.apply_replacements(file.text)
    (runner.home / "test.toml").write_text(file.text if is_clean else shortened)
    *steps, upload = yaml.safe_load(workflow)["jobs"]["consistency"]["steps"]
    for script in (step["run"] for step in steps if "run" in step):
        if is_clean or script.startswith("harness "):
            run_step(runner, script, GITHUB_STEP_SUMMARY="summary.md")
    for path in upload["with"]["path"].split():
        assert path.startswith("!") or (runner.home / path).exists()
    suites = ET.parse(runner.home / "harness.xml").findall("testsuite")
    assert len(suites) == (2 * 2 * 2 if is_clean else 1)
    assert "valid" in (runner.home / "summary.md").read_text()


def test_the_github_action_installs_the_harness_and_fails_on_a_violation(runner: Runner) -> None:
    install, run = yaml.safe_load((ROOT / "action.yml").read_text())["runs"]["steps"]
    home, python = run_step(runner, "pwd; command -v python3").splitlines()

    def variables(step: dict, **inputs: str) -> dict[str, str]:
        return {
            name: re.sub(r"\$\{\{ inputs\.(\w+) \}\}", lambda m: inputs[m[1]], value)
            for name, value in step["env"].items()
        }

    package = variables(install, package=run_step(runner, "ls wheels/*"))
    run_step(runner, install["run"], RUNNER_TEMP=home, GITHUB_PATH="path", **package)
    path = ":".join([(runner.home / "path").read_text().strip(), run_step(runner, "echo $PATH")])
    assert run_step(runner, "command -v harness", PATH=path).startswith(f"{home}/harness-venv/")
    assert run_step(runner, "command -v python3", PATH=path) == python, "the job keeps its Python"
    lossy = "--target redis-model --env simulated --workload set --nemesis 'partition,failover'"
    for options, code in (
        ("--target redis --time-limit 1 --overtime 60 --option save=''", 0),
        (f"{lossy} --time-limit 4 --seed 1", 1),
    ):
        run_step(runner, run["run"], code, PATH=path, **variables(run, run=options))
        assert bool(ET.parse(runner.home / "harness.xml").findall(".//failure")) == bool(code)
