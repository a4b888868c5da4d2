"""The wheel works in any folder, because local files never shadow the modules of the harness."""

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.conftest import list_source_tree_files
from tests.support.exploration import soak

pytestmark = [pytest.mark.build, pytest.mark.timeout(900)]

# Modules that the harness imports. A user's project may have files or folders with these names.
SHADOWED_MODULES = ("redis", "click", "msgspec", "docker", "networkx")
TARGET = """
from targets.mine import NAME
from targets.replicated.redis_model.target import RedisModel


class Mine(RedisModel):
    \"\"\"A target that imports ours and a module of the user's from `targets`.\"\"\"


class Wrong(Mine):
    \"\"\"A target with a mistake.\"\"\"

    def spec(self, node):
        return {}["port"]
"""
TESTS = """
import pytest
from mydb import Mine
from targets import WHOSE
from targets.mine import NAME

SHORT = {"env": "simulated", "time_limit": 1, "seed": 1}


def test_of_his():
    assert (WHOSE, NAME) == ("his", "mine")


@pytest.mark.harness(target="memorydb", **SHORT)
def test_a_run():
    pass


@pytest.mark.harness_target(target="redis-model")
def test_a_database(harness_database):
    with harness_database.fault("failover") as told:
        assert harness_database.primary() == told["new"]
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A user's project whose files have the names of modules that the harness imports."""
    for name in ("targets", "tests", "docker"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("WHOSE = 'his'\n")
    (tmp_path / "targets" / "mine.py").write_text("NAME = 'mine'\n")
    (tmp_path / "mydb.py").write_text(TARGET)
    for name in SHADOWED_MODULES:
        (tmp_path / f"{name}.py").write_text(f"raise SystemExit('his {name} was imported')\n")
    return tmp_path


def run_program(programs: Path, folder: Path, *arguments: str, **env: str) -> tuple[int, str]:
    argv = [programs / arguments[0], *arguments[1:]]
    env = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", **env}  # compile each module once
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False, env=env)
    return done.returncode, done.stdout + done.stderr


SHORT = ("--env", "simulated", "--time-limit", "1", "--rate", "200", "--seed", "1")
COMMANDS: Sequence[Sequence[str]] = (
    ("harness", "run", *SHORT, "--target", "memorydb"),
    ("harness", "run", "--target", "memorydb", "--time-limit", "2"),
    ("harness", "run", *SHORT, "--target", "mydb:Mine"),
    ("harness", "matrix", "--target", "redis-model", "--target", "mydb:Mine", "--", *SHORT[:-2]),
    ("python", "-m", "harness", "run", *SHORT, "--target", "mydb:Mine"),
)


@pytest.mark.parametrize("path", [soak(""), "."])
def test_local_files_do_not_shadow_harness_modules(programs: Path, folder: Path, path: str) -> None:
    for command in COMMANDS:
        code, output = run_program(programs, folder, *command, PYTHONPATH=path)
        assert code == 0, (command, output)
    assert "valid" in output
    code, output = run_program(
        programs, folder, "harness", "replay", "results/latest", PYTHONPATH=path
    )
    assert (code, output.split()[0]) == (0, "identical")


def test_a_file_named_harness_does_not_shadow_the_package(
    programs: Path, with_pytest: Path, folder: Path
) -> None:
    """This also holds if the file's folder is first on `sys.path`, as with `python -m pytest`."""
    for name in SHADOWED_MODULES:
        (folder / f"{name}.py").unlink()
    (folder / "harness.py").write_text("WHOSE = 'his'\n")
    code, output = run_program(programs, folder, *COMMANDS[0], PYTHONPATH=".")
    assert code == 0, output
    tests = """
import harness
import pytest

@pytest.mark.harness(target="memorydb", env="simulated", time_limit=1, seed=1)
def test_his():
    assert harness.WHOSE == "his"

def test_both(harness_database): ...
"""
    (folder / "test_his.py").write_text(tests)
    code, output = run_program(with_pytest, folder, "python", "-m", "pytest", "test_his.py")
    assert "1 passed, 1 error" in output, output
    assert f"harness_database: rename {folder}/harness.py: " in output
    assert "During handling" not in output

    (folder / "harness.py").write_text("raise SystemExit('his script ran')\n")
    (folder / "test_his.py").write_text("def test_both(harness_database): ...\n")
    code, output = run_program(with_pytest, folder, "python", "-m", "pytest", "test_his.py")
    assert f"harness_database: rename {folder}/harness.py: " in output
    assert "his script ran" not in output


def test_an_error_in_a_custom_target_is_one_line_with_its_source_location(
    programs: Path, folder: Path
) -> None:
    code, output = run_program(programs, folder, "harness", "run", *SHORT, "--target", "mydb:Wrong")
    assert (code, output) == (254, "harness: mydb.py:14, in spec: KeyError: 'port'\n")


@pytest.mark.parametrize("start", [soak(["pytest"]), ["python", "-m", "pytest"]], ids=" ".join)
def test_user_tests_can_import_their_own_targets_package_with_the_plugin_loaded(
    with_pytest: Path, folder: Path, start: list[str]
) -> None:
    for name in SHADOWED_MODULES:
        (folder / f"{name}.py").unlink()
    (folder / "mydb.py").write_text("class Mine: ...\n")
    (folder / "tests" / "test_his.py").write_text(TESTS)
    before = list_source_tree_files(folder)
    code, output = run_program(with_pytest, folder, *start, "-p", "no:cacheprovider")
    assert code == 0, output
    assert re.search(r"3 passed", output)
    assert {name.split("/")[0] for name in list_source_tree_files(folder) - before} == {"results"}
