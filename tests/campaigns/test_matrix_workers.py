"""The simulated runs of a matrix share worker processes, and do not affect each other."""

import os
from pathlib import Path

import pytest

from harness.campaigns.matrix import IN_MATRIX_VARIABLE, Matrix, MatrixState, run_matrix
from harness.campaigns.workers import workers
from harness.cli import run_command
from harness.results import Run
from harness.verdicts import USAGE
from tests.support.exploration import soak

pytestmark = pytest.mark.system

OPTIONS = ("--env", "simulated", "--time-limit", "3", "--rate", "30")


def fail_with_process_id(arguments):
    return run_command([f"pid-{os.getpid()}-{os.environ[IN_MATRIX_VARIABLE]}"])


def results_of(matrix, folder, command):
    with workers(1) as executor:
        runs = run_matrix(MatrixState.new([matrix]), folder, executor, command, lambda index: None)
        return [result for _, result in runs]


def test_simulated_runs_share_a_worker_and_report_their_errors(tmp_path: Path) -> None:
    (result,) = set(results_of(Matrix(seeds=3, options=OPTIONS), tmp_path, fail_with_process_id))
    assert result.exit_code == USAGE
    assert result.error.startswith("no such command 'pid-")
    assert f"pid-{os.getpid()}-" not in result.error


@pytest.mark.parametrize("target", [soak("redis-model"), "memorydb"])
def test_a_run_in_a_used_worker_has_the_history_of_its_own_command(target, tmp_path: Path) -> None:
    matrix = Matrix(targets=("memorydb", target), nemeses=("kill",), seeds=2, options=OPTIONS)
    *_, last = results_of(matrix, tmp_path, run_command)
    *_, cell = matrix.cells()
    run_command(cell.command(tmp_path / "alone"))
    alone = Run(tmp_path / "alone" / "latest")
    assert Run(tmp_path / last.path).history.read_bytes() == alone.history.read_bytes()
