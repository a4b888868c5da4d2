"""Each hard case has the right outcome on each binary, and the same trace in two runs."""

from pathlib import Path

import pytest

from tests.simulation.real_servers import hard_cases
from tests.simulation.real_servers.bench import Bench
from tests.simulation.real_servers.binaries import BINARIES, REDIS_8, binary_named
from tests.support.exploration import soak

pytestmark = pytest.mark.simulated_servers


def assert_repeats(case, binary: Path, folder: Path) -> None:
    first, second = Bench(binary, folder / "first"), Bench(binary, folder / "another folder")
    first.run(case)
    second.run(case)
    assert first.env.trace_digest() == second.env.trace_digest()


# In CI, the binaries take turns. The nightly run has every case on every binary.
@pytest.mark.parametrize(
    ("binary", "case"),
    [
        (binary, case) if binary == BINARIES[number % len(BINARIES)] else soak(binary, case)
        for binary in BINARIES
        for number, case in enumerate(hard_cases.ON_EVERY_BINARY)
    ],
    indirect=["binary"],
)
def test_a_hard_case_works_and_repeats(case, binary: Path, nothing_left: Path) -> None:
    assert_repeats(case, binary, nothing_left)


def test_spinning_io_threads_work_and_repeat(nothing_left: Path) -> None:
    assert_repeats(hard_cases.killing_clients_of_io_threads, binary_named(REDIS_8), nothing_left)
