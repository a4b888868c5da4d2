"""Compares the start-up cost of this installation with that of another installation.

    python benchmarks/startup.py OTHER/.venv/bin/harness [--rounds 7] [--only TEXT]
    python benchmarks/startup.py OTHER/.venv/bin/harness --only build --source OTHER --rounds 1

The installations alternate. Each figure is the median CPU time of a command with all its child
processes. An unmeasured first round fills the bytecode caches. `markers` is a pytest session
of twenty short simulated runs, and needs pytest in both installations. `--source` adds a build of
both source trees from scratch, which takes minutes and needs cmake and nanobind.
"""

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

HISTORIES: dict[str, list[tuple[str, Any]]] = {
    "register.jsonl": [("write", 1), ("read", 1)],
    "transactions.jsonl": [("txn", [["w", "x", 1]]), ("txn", [["r", "x", 1]])],
}
COMMANDS = (
    "check --model register register.jsonl",
    "check --model causal transactions.jsonl",
    "run --help",
    "list",
    "run --target memorydb --time-limit 2 --seed 1",
)
MARKERS = """
import pytest

RUNS = [
    pytest.mark.harness(
        target="memorydb", workload=workload, nemesis="partition", env="simulated",
        time_limit=4, rate=100, seed=seed, allow_unknown=True,
    )
    for workload in ("register", "set")
    for seed in range(10)
]

@pytest.mark.parametrize("run", [pytest.param(None, marks=each) for each in RUNS])
def test_run(run): ...
"""


def write_histories(folder: Path) -> None:
    """Write the tiny history files that `COMMANDS` check."""
    for name, operations in HISTORIES.items():
        events = (
            {"process": process, "type": kind, "f": f, "value": value}
            for process, (f, value) in enumerate(operations)
            for kind in ("invoke", "ok")
        )
        (folder / name).write_text("".join(f"{json.dumps(event)}\n" for event in events))


def cpu_seconds(command: Sequence[str | Path], folder: Path) -> float:
    """Run a command, and return its CPU time, including that of the children that it waited for."""
    environment = {k: v for k, v in os.environ.items() if k != "PYTHONDONTWRITEBYTECODE"}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
    if done.returncode:
        raise SystemExit(f"{command[0]} failed:\n{done.stdout}{done.stderr}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def build_seconds(source: Path) -> float:
    """Return the CPU time to configure and compile a source tree, as an installation does."""
    nanobind = subprocess.check_output([sys.executable, "-m", "nanobind", "--cmake_dir"], text=True)
    options = [
        "-DCMAKE_BUILD_TYPE=Release",
        f"-DPython_EXECUTABLE={sys.executable}",
        f"-Dnanobind_DIR={nanobind.strip()}",
    ]
    with tempfile.TemporaryDirectory() as folder:
        configuring = cpu_seconds(["cmake", source, *options], Path(folder))
        return configuring + cpu_seconds(["cmake", "--build", "."], Path(folder))


def compare(name: str, measures: Sequence[Callable[[], float]], rounds: int) -> None:
    """Alternate between our measurement and the other installation's, and print the medians."""
    times = [[measure() for measure in measures] for _ in range(rounds)]
    ours, other = (statistics.median(each) for each in zip(*times, strict=True))
    print(f"{name:48} {ours:7.2f} s {other:7.2f} s {ours / other:6.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("other", type=Path, help="the other installation's `harness` program")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--only", default="", metavar="TEXT", help="only names that contain TEXT")
    parser.add_argument("--source", type=Path, help="the other installation's source tree")
    given = parser.parse_args()
    programs = Path(sys.executable).with_name("harness"), given.other.absolute()
    print(f"{'':48} {'this':>9} {'other':>9}  ratio")
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        write_histories(folder)
        (folder / "test_markers.py").write_text(MARKERS)
        commands = {name: [[each, *name.split()] for each in programs] for name in COMMANDS}
        commands["markers"] = [[each.with_name("pytest"), "test_markers.py"] for each in programs]
        for name in (each for each in commands if given.only in each):
            measures = [partial(cpu_seconds, each, folder) for each in commands[name]]
            for measure in measures:
                measure()
            compare(name, measures, given.rounds)
    if given.source is not None and given.only in "build":
        sources = Path(__file__).resolve().parents[1], given.source.absolute()
        compare("build", [partial(build_seconds, each) for each in sources], given.rounds)


if __name__ == "__main__":
    main()
