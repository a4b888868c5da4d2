"""The hard cases meet no undefined behaviour in the lockstep library."""

from pathlib import Path

import pytest

from harness.simulation.lockstep import process
from tests.conftest import ROOT
from tests.simulation.real_servers import hard_cases
from tests.simulation.real_servers.bench import Bench
from tests.simulation.real_servers.binaries import BINARIES, REDIS_8, binary_named, compile_c
from tests.support.exploration import soak_except

pytestmark = [pytest.mark.build, pytest.mark.real, pytest.mark.xdist_group("lockstep")]
FLAGS = (
    "-shared",
    "-fPIC",
    "-O1",
    "-g1",
    "-fvisibility=hidden",
    "-U_FORTIFY_SOURCE",
    "-Wl,-z,now",
    "-fsanitize=undefined",
    "-fno-sanitize-recover=all",
)


@pytest.fixture(scope="module")
def sanitized_library(tmp_path_factory: pytest.TempPathFactory) -> Path:
    sources = sorted((ROOT / "harness/native/lockstep").glob("*.c"))
    return compile_c(tmp_path_factory.mktemp("ubsan") / process.LIBRARY, *FLAGS, *sources, "-ldl")


@pytest.fixture(autouse=True)
def use_sanitized_library(sanitized_library: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "library_path", lambda: sanitized_library)


def assert_no_report(case, binary: Path, folder: Path) -> None:
    """A fork child's report would not fail the case, so the logs are searched too."""
    try:
        Bench(binary, folder).run(case)
    finally:
        for log in folder.glob("logs/*/*.log"):
            assert "runtime error" not in log.read_text(errors="replace")


@pytest.mark.soak
@pytest.mark.parametrize("case", hard_cases.ON_EVERY_BINARY)
@pytest.mark.parametrize("binary", soak_except(BINARIES, REDIS_8), indirect=True)
def test_a_hard_case_has_no_undefined_behaviour(case, binary: Path, tmp_path: Path) -> None:
    assert_no_report(case, binary, tmp_path)


def test_spinning_io_threads_have_no_undefined_behaviour(tmp_path: Path) -> None:
    assert_no_report(hard_cases.killing_clients_of_io_threads, binary_named(REDIS_8), tmp_path)
