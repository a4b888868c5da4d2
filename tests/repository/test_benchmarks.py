"""Runs a shortened version of each benchmark that benchmarks/README.md lists."""

import importlib.util
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import NO_PUBLIC_HISTORIES, ROOT, SHARED_HISTORIES, skip_unless_available
from tests.support.exploration import soak

TEST_DATA = SHARED_HISTORIES / "porcupine" / "test_data"
# The arguments that shorten each benchmark.
QUICK_ARGUMENTS = {
    "accounting.py": ["--programs", "stream", "--targets", "redis", "--seeds", "1"],
    "anomalies.py": ["--most", "1000"],
    "bars.py": ["--quick", "--rounds", "1"],
    "bug_reports.py": ["--report", "redis-py-1210"],
    "bulk_load.py": ["--keys", "2000", "--loads", "1", "--busy-loops", "0", "--report-only"],
    "client_processes.py": ["--seconds", "1", "--most", "1"],
    "command_costs.py": ["--size", "300"],
    "command_errors.py": ["--runs", "1", "--seconds", "1"],
    "drivers.py": ["--driver", "redis-py", "--target", "redis", "--fault", "reset"],
    "files.py": ["--operations", "10000", "--rounds", "1"],
    "grid.py": ["--longest", "1000"],
    "growth.py": ["--longest", "1000", "--out"],
    "isolation.py": ["--most", "1000", "--only", "append s"],
    "judging.py": ["--clients", "10", "--workload", "set"],
    "linearizable.py": ["--quick", "--rounds", "1", "--only", "queue"],
    "logs.py": ["--operations", "500"],
    "long_runs.py": ["--operations", "1000", "--rounds", "1"],
    "main_job.py": ["--bugs", "checked-before-written"],
    "memorydb.py": ["--rounds", "1", "--seconds", "0.2"],
    "moves.py": ["--keys", "500"],
    "porcupine_data.py": ["--rounds", "1", str(TEST_DATA)],
    "supervisor.py": ["--rounds", "1", "--requests", "20"],
    "preload.py": ["--rounds", "1", "--requests", "500"],
    "python_model.py": ["--operations", "2000", "--rounds", "1"],
    "reach.py": ["--runs", "1"],
    "recording.py": ["--rounds", "1", "--seconds", "0.2"],
    "recovery.py": ["2000"],
    "report.py": ["--operations", "1000", "--no-browser"],
    "resume.py": ["--rounds", "2"],
    "shards.py": ["--rounds", "1", "--requests", "500"],
    "applications.py": ["--commands", "30000", "--connections", "8"],
    "simulation.py": ["--rounds", "1", "--seconds", "3"],
    "startup.py": [str(Path(sys.executable).with_name("harness")), "--rounds", "1"],
    "throughput.py": ["--rounds", "1", "--seconds", "0.5"],
    "unordered.py": ["--seeds", "1", "--only", "Viper, Cheng RM"],
}
# `make test-all` runs one benchmark, and `make nightly` runs the others.
SAMPLE = ("isolation.py",)
REQUIRED_PROGRAMS = {
    "bars.py": "redis-benchmark",
    "memorydb.py": "redis-benchmark",
    "supervisor.py": "etcd",
    "preload.py": "redis-benchmark",
    "recording.py": "redis-benchmark",
    "shards.py": "redis-benchmark",
}
NEED_NUMPY = {
    "bars.py",
    "files.py",
    "grid.py",
    "growth.py",
    "linearizable.py",
    "long_runs.py",
    "python_model.py",
}
# Runs each script with --help. They share one process, so that common imports happen only once.
RUN_HELP_SCRIPT = """
import runpy, sys
sys.path.insert(0, sys.argv.pop(1))
for script in sys.argv[1:]:
    sys.argv = [script, "--help"]
    try:
        runpy.run_path(f"{sys.path[0]}/{script}", run_name="__main__")
    except SystemExit as end:
        assert not end.code, script
"""


def documented_scripts() -> list[str]:
    """Return the file names of the scripts that benchmarks/README.md lists."""
    page = (ROOT / "benchmarks" / "README.md").read_text()
    return re.findall(r"^\| `python benchmarks/(\w+\.py)", page, re.MULTILINE)


def test_every_benchmark_is_documented_and_tested() -> None:
    scripts = {
        path.name
        for path in (ROOT / "benchmarks").glob("*.py")
        if "__main__" in path.read_text(encoding="utf-8")
    }
    assert sorted(documented_scripts()) == sorted(QUICK_ARGUMENTS) == sorted(scripts)


@pytest.mark.soak
@pytest.mark.system
def test_every_benchmark_starts() -> None:
    """Catches broken imports in the scripts that only `make nightly` runs."""
    has_numpy = importlib.util.find_spec("numpy") and importlib.util.find_spec("matplotlib")
    scripts = [script for script in documented_scripts() if has_numpy or script not in NEED_NUMPY]
    done = subprocess.run(
        [sys.executable, "-c", RUN_HELP_SCRIPT, ROOT / "benchmarks", *scripts],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.count("usage: ") == len(scripts)


@pytest.mark.real
@pytest.mark.parametrize(
    "script", [each if each in SAMPLE else soak(each) for each in documented_scripts()]
)
def test_a_benchmark_prints_its_figures(script: str, nothing_left: Path) -> None:
    skip_unless_available(
        shutil.which(REQUIRED_PROGRAMS.get(script, "sh")),
        f"no {REQUIRED_PROGRAMS.get(script)} on PATH",
    )
    if script in NEED_NUMPY:
        skip_unless_available(
            importlib.util.find_spec("numpy"), "numpy is not installed: pip install -e .[bench]"
        )
    if script == "growth.py":
        skip_unless_available(importlib.util.find_spec("matplotlib"), "matplotlib is not installed")
    if script == "porcupine_data.py" and not TEST_DATA.exists():
        pytest.skip(NO_PUBLIC_HISTORIES)
    more = [str(nothing_left / "growth.svg")] if script == "growth.py" else []
    done = subprocess.run(
        [sys.executable, ROOT / "benchmarks" / script, *QUICK_ARGUMENTS[script], *more],
        cwd=nothing_left,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert re.search(r"\d([.,]| of )?\d", done.stdout), done.stdout
