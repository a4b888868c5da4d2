"""The tutorial and the CI instructions work on a fresh Debian system without a compiler."""

from __future__ import annotations

import re
import shutil
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
import yaml

from tests.conftest import ROOT
from tests.repository.pages import blocks
from tests.support.clean_system import CleanSystem, unavailable_reason

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1800)]


@pytest.fixture
def wheel(built: Path) -> Path:
    return next(built.glob("*.whl"))


def make_clean_system(folder: Path, wheel: Path, *packages: str) -> CleanSystem:
    if reason := unavailable_reason():
        pytest.skip(reason)
    clean = CleanSystem(folder, packages)
    clean.provide(wheel)
    assert clean.run("python3 -m venv .venv").returncode == 0
    return clean


def test_the_tour_runs_and_finds_a_violation_on_an_external_redis(
    tmp_path: Path, wheel: Path
) -> None:
    """Runs each command of docs/guides/tour.md verbatim, in one shell."""
    clean = make_clean_system(tmp_path / "system", wheel, "redis-server")
    shutil.copy(wheel, clean.home)
    tour = (ROOT / "docs/guides/tour.md").read_text()
    blocks = re.findall(r"```sh\n(.*?)```", tour, re.DOTALL)
    commands = "".join(blocks).replace("\\\n", " ").splitlines()
    # The comparisons take minutes, and test_commands.py runs them.
    commands = [each for each in commands if not each.startswith("harness matrix ")]
    assert len(commands) == 15
    (orders,) = re.findall(r"```python\n(.*?)```", tour, re.DOTALL)
    (clean.home / "orders.py").write_text(orders)
    (test_file,) = re.findall(r"```toml\n(.*?)```", tour, re.DOTALL)
    (clean.home / "test.toml").write_text(test_file)
    script = "\n".join(f'{each}\necho "exit code $?"' for each in commands)
    result = clean.run(f"set +e\n{script}", alone=True)
    codes = [int(code) for code in re.findall("^exit code (.*)", result.stdout, re.MULTILINE)]
    # Five runs find a violation. The fourth of them tests a Redis that the reader started.
    assert codes == [0, 0, 1, 1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 1], result.stdout + result.stderr
    (external,) = clean.home.glob("results/*-restart-primary/2*/results.json")
    assert "the target's settings allow data loss when a node is killed" in external.read_text()


def test_the_documented_github_workflow_succeeds(tmp_path: Path, wheel: Path) -> None:
    """Run each step verbatim, and emulate the GitHub actions."""
    clean = make_clean_system(tmp_path / "system", wheel, "sudo")
    page = blocks("docs/guides/ci.md")
    (text,) = (block.text for block in page if block.language == "yaml")
    (test_file,) = (block.text for block in page if block.values("file") == ["test.toml"])
    env = {"GITHUB_STEP_SUMMARY": "/root/summary.md"}
    done = []
    for step in yaml.safe_load(text)["jobs"]["consistency"]["steps"]:
        action = step.get("uses", "").partition("@")[0]
        if action == "actions/checkout":
            (clean.home / "test.toml").write_text(test_file)
            (clean.home / "wheels").mkdir()
            shutil.copy(wheel, clean.home / "wheels")
        elif action == "actions/setup-python":
            assert clean.run("which python3").stdout == "/root/.venv/bin/python3\n"
        elif action == "actions/upload-artifact":
            for path in step["with"]["path"].split():
                assert path.startswith("!") or (clean.home / path).exists()
        else:
            ran = clean.run(step["run"], env=env)
            assert ran.returncode == 0, ran.stdout[-3000:] + ran.stderr[-3000:]
        done.append(action or step["run"].split()[0])
    assert done[2:] == ["sudo", "pip", "harness", "actions/upload-artifact"]
    suites = ET.parse(clean.home / "harness.xml").getroot().findall("testsuite")
    assert len(suites) == 2 * 2 * 2
    assert "valid" in (clean.home / "summary.md").read_text()


def test_the_github_action_installs_and_runs_the_harness(tmp_path: Path, wheel: Path) -> None:
    clean = make_clean_system(tmp_path / "system", wheel)
    shutil.copy(wheel, clean.home)
    inputs = {"run": "--target redis --time-limit 2 --option save=''", "package": wheel.name}
    runner = {"RUNNER_TEMP": "/tmp", "GITHUB_PATH": "/root/path", "PATH": "/usr/bin:/bin"}
    for step in yaml.safe_load((ROOT / "action.yml").read_text())["runs"]["steps"]:
        env = {
            name: re.sub(r"\$\{\{ inputs\.(\w+) \}\}", lambda m: inputs[m[1]], value)
            for name, value in step["env"].items()
        }
        ran = clean.run(step["run"], env=runner | env)
        assert ran.returncode == 0, ran.stdout[-3000:] + ran.stderr[-3000:]
        runner["PATH"] = ":".join([*(clean.home / "path").read_text().split(), "/usr/bin:/bin"])
    later = clean.run("harness --version && which python3", env=runner)
    assert later.stdout.endswith("\n/usr/bin/python3\n"), "later steps keep their Python"
    assert ran.stdout.startswith("valid  redis register")
    assert (clean.home / "harness.xml").exists()
