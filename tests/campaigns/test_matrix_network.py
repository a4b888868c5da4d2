"""The simulated columns of a comparison share one network."""

from pathlib import Path

import pytest

from harness.campaigns.matrix import Cell, Matrix, with_common_network
from harness.environments.protocol import EnvironmentOptions
from harness.environments.simulated_machines import SimulatedMachines
from harness.environments.simulated_servers import default_delays_ns
from harness.spec import parse_options

SIMULATED = "--env=simulated"


def delays_ns(cell: Cell, folder: Path) -> tuple[int, int]:
    """Return the latency and the jitter of the network that a Python model gets."""
    given = [each.partition("=")[2] for each in cell.options if each.startswith("--env-option=")]
    options = EnvironmentOptions(run_dir=folder, nodes=1, seed=cell.seed, own=parse_options(given))
    delays = SimulatedMachines(options).delays
    return delays.low_ns, delays.high_ns - delays.low_ns


def test_a_model_gets_the_network_of_the_real_servers(tmp_path: Path) -> None:
    cells = [*Matrix(targets=("sentinel", "memorydb"), seeds=20, options=(SIMULATED,)).cells()]
    shared = with_common_network(cells)
    assert shared[:20] == cells[:20]
    for cell in shared[20:]:
        assert delays_ns(cell, tmp_path) == default_delays_ns(cell.seed)


def test_an_explicit_delay_wins(tmp_path: Path) -> None:
    matrix = Matrix(targets=("redis", "memorydb"), options=(SIMULATED, "--env-option=latency=2ms"))
    _, model = with_common_network([*matrix.cells()])
    assert delays_ns(model, tmp_path) == (2_000_000, default_delays_ns(model.seed)[1])


@pytest.mark.parametrize(
    "matrix",
    [
        Matrix(targets=("redis-model", "memorydb"), options=(SIMULATED,)),
        Matrix(targets=("no-such-target", "memorydb"), options=(SIMULATED,)),
        Matrix(targets=("redis", "memorydb")),
        Matrix(targets=("redis", "memorydb"), options=(SIMULATED, "--env-option", "zones=2ms")),
        Matrix(targets=("redis", "memorydb"), options=(SIMULATED, "--env-option=zones=2ms")),
    ],
)
def test_other_comparisons_keep_their_options(matrix: Matrix) -> None:
    assert with_common_network([*matrix.cells()]) == [*matrix.cells()]
