"""The GitHub action and the documented workflow work with the wheel.

CI runs their steps on this machine, and `make nightly` also on a fresh Debian without a compiler.
"""

import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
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
            ["bash", "-e", "-c", script],
            cwd=self.home,
            env={**inherited, **own, **env},
            capture_output=True,
            text=True,
            check=False,
        )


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


# Stands in for the compilation: the action's source "builds" the wheel that the session has.
BUILD_BACKEND = """
import pathlib, shutil

def build_wheel(wheel_directory, config_settings=None, metadata_directory=None):
    with open("../builds", "a") as log:
        print("built", file=log)
    (wheel,) = pathlib.Path("../wheels").iterdir()
    shutil.copy(wheel, wheel_directory)
    return wheel.name
"""
BUILD_SYSTEM = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'


class Job:
    """Executes steps of `action.yml` as GitHub does. The folder `cache` is the Actions cache."""

    def __init__(self, runner: Runner, name: str, package: str = "") -> None:
        self.runner = runner
        self.context = {"inputs.package": package}
        home = run_step(runner, f"mkdir -p cache {name}; pwd")
        self.env = {
            "RUNNER_TEMP": f"{home}/{name}",
            "GITHUB_ACTION_PATH": f"{home}/action",
            "GITHUB_OUTPUT": "output",
            "GITHUB_PATH": "path",
        }

    def execute(self, *steps: dict, code: int = 0) -> None:
        for step in steps:
            if self._holds(step.get("if", "")):
                outputs = self._use_cache(step) if "uses" in step else self._run(step, code)
                for name, value in outputs.items():
                    self.context[f"steps.{step['id']}.outputs.{name}"] = value

    def _holds(self, condition: str) -> bool:
        for term in filter(None, condition.split(" && ")):
            name, operator, value = shlex.split(term)
            if (self.context.get(name, "") == value) != {"==": True, "!=": False}[operator]:
                return False
        return True

    def _expand(self, values: Mapping[str, str]) -> dict[str, str]:
        return {
            name: re.sub(r"\$\{\{ (\S+) \}\}", lambda m: self.context.get(m[1], ""), value)
            for name, value in values.items()
        }

    def _run(self, step: dict, code: int) -> dict[str, str]:
        output = self.runner.home / "output"
        output.unlink(missing_ok=True)
        run_step(self.runner, step["run"], code, **self.env, **self._expand(step.get("env", {})))
        lines = output.read_text().splitlines() if output.exists() else []
        return dict(line.split("=", 1) for line in lines)

    def _use_cache(self, step: dict) -> dict[str, str]:
        script = {
            "actions/cache/restore@v6": '! [ -d "cache/$key" ] || cp -rv "cache/$key" "$path"',
            "actions/cache/save@v6": 'cp -r "$path" "cache/$key"',
        }[step["uses"]]
        restored = run_step(self.runner, script, **self._expand(step["with"]))
        return {"cache-hit": "true"} if restored else {}


def action_steps() -> list[dict]:
    return yaml.safe_load((ROOT / "action.yml").read_text())["runs"]["steps"]


@pytest.mark.soak
def test_the_github_action_builds_once_and_fails_on_a_violation(runner: Runner) -> None:
    *prepare, install, run = action_steps()
    home, python = run_step(runner, "pwd; command -v python3").splitlines()
    run_step(runner, "mkdir action")
    (runner.home / "action/pyproject.toml").write_text(BUILD_SYSTEM)
    (runner.home / "action/backend.py").write_text(BUILD_BACKEND)

    Job(runner, "first").execute(*prepare)
    builds = (runner.home / "builds").read_text()
    job = Job(runner, "second")
    # The first job installed only pip, and a copy is cheaper than installing pip again.
    run_step(runner, "cp -a first/harness-venv second")
    job.execute(*prepare, install)
    # A further use in the same job, with a package. Its virtual environment exists already.
    with_package = Job(runner, "second", package=run_step(runner, "ls wheels/*"))
    with_package.execute(*prepare[1:], install)
    assert list(with_package.context) == ["inputs.package"], "a package bypasses the cache"
    assert (runner.home / "builds").read_text() == builds, "only the first job builds"

    (added,) = set((runner.home / "path").read_text().splitlines())
    job.env["PATH"] = path = f"{added}:{run_step(runner, 'echo $PATH')}"
    command = run_step(runner, "command -v harness", PATH=path)
    assert command.startswith(f"{home}/second/harness-venv/")
    assert run_step(runner, "command -v python3", PATH=path) == python, "the job keeps its Python"
    lossy = "--target redis-model --env simulated --workload 'set'"
    (runner.home / "lossy.toml").write_text("[matrix]\nnemesis = ['partition,failover']")
    for options, code in (
        ("--target redis --time-limit 1 --overtime 60 --option save=''", 0),
        (f"lossy.toml {lossy} --time-limit 4 --seed 1", 1),
    ):
        job.context["inputs.run"] = options
        job.execute(run, code=code)
        assert bool(ET.parse(runner.home / "harness.xml").findall(".//failure")) == bool(code)


def test_the_cache_key_of_the_github_action_follows_the_sources(tmp_path: Path) -> None:
    (step,) = (each for each in action_steps() if each.get("id") == "wheel")
    job = Job(Host(tmp_path, Path(sys.executable).parent), "job")

    def key_after_writing(name: str, text: str = "") -> str:
        (tmp_path / "action" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "action" / name).write_text(text)
        job.execute(step)
        return job.context["steps.wheel.outputs.key"]

    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = project["tool"]["scikit-build"]["wheel"]["packages"]
    sources = ["pyproject.toml", "CMakeLists.txt", "harness/native/module.cpp", "docs/index.md"]
    sources += [f"{package}/__init__.py" for package in packages]
    keys = [key_after_writing(name, text) for name in sources for text in ("old", "new")]
    assert len(set(keys)) == len(keys)
    for name in ("tests/test_new.py", "harness/__pycache__/new.pyc"):
        assert key_after_writing(name) == keys[-1]
    assert f"-{sysconfig.get_platform()}-{platform.python_version()}-" in keys[-1]
