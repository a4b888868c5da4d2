"""Distributing the runs of `harness hunt`, the fuzzer, over Dask workers.

A hunt finds the same violations as without Dask, even if a worker is killed. The scheduler and
workers get an explicit local address, because they would otherwise look up the external address.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

from harness.cli.commands import run_command
from harness.environments.ports import LOOPBACK
from harness.inputs.search_path import python_command
from harness.results.listing import entries
from tests.conftest import skip_unless_available
from tests.support.conditions import wait_until
from tests.support.daemon import Daemon
from tests.support.exploration import soak
from tests.support.gated_fault import GatedFault

# The tests share one cluster, and the later tests kill its processes.
pytestmark = [pytest.mark.real, pytest.mark.xdist_group("dask")]

LOOPBACK_FLAGS = ("--host", LOOPBACK, "--dashboard-address", f"{LOOPBACK}:0", "--no-dashboard")
HUNT = ("hunt", "--target", "memorydb", "--bug", "reply-before-commit", "--workload", "set",
        "--nemesis", "cut-and-kill", "--time-limit", "2", "--rate", "100", "--seed", "1",
        "--no-shrink")  # fmt: skip


class DaskCluster:
    """A local Dask cluster. `daemons` holds the scheduler, followed by two workers."""

    def __init__(self, folder: Path) -> None:
        self.daemons: list[Daemon] = []
        self._folder = folder

    def open(self) -> None:
        scheduler_file = self._folder / "scheduler.json"
        self._start("scheduler", "--port", "0", "--scheduler-file", scheduler_file)
        self.daemons[0].until(
            lambda: scheduler_file.exists() and scheduler_file.read_text(), "no address"
        )
        self.address = json.loads(scheduler_file.read_text())["address"]
        assert self.address.startswith(f"tcp://{LOOPBACK}:")
        for name in ("one", "two"):
            self._start(
                "worker",
                self.address,
                "--no-nanny",
                "--nthreads",
                "1",
                "--name",
                name,
                "--local-directory",
                self._folder / name,
            )
        for worker in self.daemons[1:]:
            worker.until(lambda worker=worker: "Registered to" in worker.full_output(), "no worker")

    def _start(self, subcommand: str, *options: str | Path) -> None:
        self.daemons.append(
            Daemon([sys.executable, "-m", "dask", subcommand, *options, *LOOPBACK_FLAGS])
        )


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DaskCluster]:
    skip_unless_available(find_spec("distributed"), "no Dask: pip install distributed")
    # In a new environment, the first import compiles Dask. On a busy machine, that alone takes as
    # long as the daemons have for starting.
    for module in ("dask.cli", "distributed.cli.dask_scheduler", "distributed.cli.dask_worker"):
        import_module(module)
    dask_cluster = DaskCluster(tmp_path_factory.mktemp("dask"))
    try:
        dask_cluster.open()
        yield dask_cluster
    finally:
        for daemon in reversed(dask_cluster.daemons):
            daemon.stop()


@pytest.mark.soak
def test_a_matrix_and_a_selftest_run_on_dask(
    cluster: DaskCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    dask_flags = ["--scheduler", cluster.address, "--results", str(tmp_path)]
    matrix = ["matrix", "--target", "memorydb", "--workload", "set", "--seeds", "2", *dask_flags]
    assert run_command([*matrix, "--", "--env", "simulated", "--time-limit", "1"]) == 0
    assert "set without faults\n  memorydb  2 of 2" in capsys.readouterr().out
    (folder,) = (tmp_path / "matrix").iterdir()
    assert len(entries(folder)) == len([*folder.rglob("report.html")]) == 2
    assert run_command(["selftest", "reply-before-commit", "--seed", "1", *dask_flags]) == 0
    assert "| `reply-before-commit` | yes |" in capsys.readouterr().out
    assert [*tmp_path.glob("selftest-memorydb-1/reply-before-commit/*/*/report.html")]


@pytest.mark.parametrize("command", ["matrix", soak("hunt")])
def test_runs_on_dask_stop_when_their_command_is_killed(
    cluster: DaskCluster, tmp_path: Path, redis_server: Path, command: str
) -> None:
    def has_only_dask_processes() -> bool:
        pids = ",".join(str(worker.process.pid) for worker in cluster.daemons[1:])
        return subprocess.run(["pgrep", "-P", pids], capture_output=True, check=False).stdout == b""

    fault = GatedFault(tmp_path / "fault")
    client = Daemon(
        python_command(
            "harness",
            command,
            "--nodes",
            "1",
            "--jobs",
            "1",
            "--seed",
            "1",
            *fault.options,
            "--scheduler",
            cluster.address,
            "--results",
            str(tmp_path),
        )
    )
    try:
        client.until(fault.background_pids, "no fault has begun", 60)
        client.process.kill()
        fault.open_gate()
        wait_until(has_only_dask_processes, interval_s=0.1)
        fault.assert_healed_after_one_injection()
    finally:
        client.stop()
        fault.reset()


def test_hunt_on_dask_matches_a_local_hunt_even_if_a_worker_is_killed(
    cluster: DaskCluster, tmp_path: Path
) -> None:
    hunt = (*HUNT, "--runs", "3")
    assert run_command([*hunt, "--at-once", "1", "--results", str(tmp_path / "here")]) == 1
    dask_hunt = Daemon(
        python_command(
            "harness", *hunt, "--scheduler", cluster.address, "--results", str(tmp_path / "there")
        )
    )
    dask_hunt.until(lambda: read_finished_runs(tmp_path / "there"), "no run has ended", 120)
    cluster.daemons[1].process.kill()
    assert dask_hunt.process.wait(240) == 1, dask_hunt.full_output()
    dask_hunt.stop()
    assert read_finished_runs(tmp_path / "there") == read_finished_runs(tmp_path / "here")
    assert len(read_finished_runs(tmp_path / "there")) == 3
    assert read_failure_groups(tmp_path / "there") == read_failure_groups(tmp_path / "here") != []
    (report,) = (tmp_path / "there").glob("hunt/*/*/found/report.html")
    assert "reply-before-commit" in report.read_text()


@pytest.mark.soak
def test_hunt_reports_a_dead_scheduler_and_can_be_resumed(
    cluster: DaskCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """This test must be the last in the module, because it kills the shared scheduler."""
    hunt = (*HUNT, "--runs", "1000")  # it cannot finish before the kill
    dask_hunt = Daemon(
        python_command("harness", *hunt, "--scheduler", cluster.address, "--results", str(tmp_path))
    )
    dask_hunt.until(lambda: read_finished_runs(tmp_path), "no run has ended", 120)
    cluster.daemons[0].process.kill()
    assert dask_hunt.process.wait(60) == 253
    assert (
        "lost the connection to the Dask scheduler; continue with --resume"
        in dask_hunt.recent_output()
    )
    dask_hunt.stop()
    before = read_finished_runs(tmp_path)
    runs = max(3, len(before) + 1)
    assert run_command(["hunt", "--resume", f"--runs={runs}", "--results", str(tmp_path)]) == 1
    assert len(read_finished_runs(tmp_path)) >= runs
    assert read_finished_runs(tmp_path).items() >= before.items()


def read_finished_runs(results: Path) -> dict[int, tuple[object, ...]]:
    """Return the outcomes of a hunt by the number of the run."""
    lines = [
        json.loads(line)
        for path in results.glob("hunt/*/runs.jsonl")
        for line in path.read_text().splitlines(keepends=True)
        if line.endswith("\n")
    ]
    outcomes = [(line["number"], line["outcome"]) for line in lines]
    return {n: (o["spec"], o["verdict"], o["violations"], o["headline"]) for n, o in outcomes}


def read_failure_groups(results: Path) -> list[tuple[str, int]]:
    (path,) = results.glob("hunt/*/hunt.json")
    return sorted(
        (each["folder"], each["times"]) for each in json.loads(path.read_text())["groups"]
    )
