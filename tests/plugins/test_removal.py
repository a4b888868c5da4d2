"""The main jobs work in an installation from which the plug-ins' folders were removed."""

import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from harness.native import _core
from harness.results import Run
from tests.conftest import ROOT, require_server_binary
from tests.support.verdicts import assert_valid_unless_overloaded

PLUGINS = ("applications", "fuzzers")


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An interpreter that finds only a copy of the harness, and so do the processes it starts."""
    venv = tmp_path_factory.mktemp("without-plugins")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    installed = Path(sysconfig.get_path("purelib"))
    own = venv / installed.relative_to(sys.prefix)
    for package in ("consistency_harness", "harness", "targets"):
        shutil.copytree(ROOT / package, own / package)
    shutil.copytree(Path(_core.__file__).parent, own / "harness/native", dirs_exist_ok=True)
    for plugin in PLUGINS:
        shutil.rmtree(own / "harness/plugins" / plugin)
    # This supplies the libraries and the entry points. Python does not process the .pth files in
    # `installed`, so an editable installation cannot supply the removed folders.
    (own / "libraries.pth").write_text(f"{installed}\n")

    python = venv / "bin/python"
    listing = "import harness.plugins as p, pkgutil; print([*pkgutil.iter_modules(p.__path__)])"
    assert subprocess.check_output([python, "-I", "-c", listing], text=True) == "[]\n"
    return python


def harness(
    python: Path, folder: Path, command: str, *paths: Path
) -> subprocess.CompletedProcess[str]:
    """Run a command, with the errors among its output."""
    return subprocess.run(
        [python, "-I", "-m", "harness", *command.split(), *paths],
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@pytest.mark.real
def test_the_main_job_is_valid(python: Path, tmp_path: Path) -> None:
    command = "run --target memorydb --nemesis partition --time-limit 10 --rate 30 --seed 1"
    done = harness(python, tmp_path, f"{command} --overtime 60")
    run = Run(tmp_path / "results/latest")
    assert run.results.exists(), done.stdout
    assert done.returncode == run.read_results().exit_code, done.stdout
    assert_valid_unless_overloaded(run.path)
    assert run.report.exists()


@pytest.mark.simulated_servers
def test_set_wait_get_fails_a_gate_and_is_minimized(python: Path, tmp_path: Path) -> None:
    require_server_binary("redis-7.0")
    command = (
        "run --target redis --env simulated --write-concern wait=2 --gate linearizable "
        "--time-limit 2 --rate 100 --seed 2 --plan"
    )
    done = harness(python, tmp_path, command, ROOT / "docs/plans/unconfirmed-read.json")
    assert done.returncode == 1, done.stdout
    assert "--gate linearizable failed" in done.stdout

    done = harness(python, tmp_path, "shrink results/latest")
    assert done.returncode == 0, done.stdout
    assert re.search(r"after +2 operations", done.stdout), done.stdout


@pytest.mark.real
def test_the_demo_ends_as_expected(python: Path, tmp_path: Path) -> None:
    done = harness(python, tmp_path, "demo --binary", require_server_binary("redis-7.0"))
    assert done.returncode == 0, done.stdout
    assert (tmp_path / "results/demo.html").exists()
