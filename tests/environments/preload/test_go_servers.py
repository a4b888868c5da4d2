"""Whole runs with disk faults on etcd, a Go program. See also `../test_valid_runs.py`."""

import shutil
from pathlib import Path

import pytest

from tests.conftest import skip_unless_available
from tests.environments.conftest import harness
from tests.environments.plans import (
    OVERTIME,
    sequential_plan,
)

pytestmark = pytest.mark.real
ETCD = "--target", "etcd", "--workload", "set"


@pytest.fixture(autouse=True)
def etcd() -> None:
    skip_unless_available(shutil.which("etcd") is not None, "etcd is not on PATH")


def test_clock_faults_are_refused_even_with_disk_faults(tmp_path: Path) -> None:
    run = harness(tmp_path, *ETCD, "--nemesis", "power,clock-jump")
    assert run.code == 254
    assert "static or Go binary" in run.error_lines()[0]


@pytest.mark.parametrize("no_fsync", ["false", "true"])
def test_a_power_loss_loses_writes_only_without_fsync(tmp_path: Path, no_fsync: str) -> None:
    run = harness(
        tmp_path,
        *ETCD,
        "--nodes=1",
        *sequential_plan(tmp_path, "power-all"),
        *OVERTIME,
        "--option",
        f"unsafe-no-fsync={no_fsync}",
        "--env-option",
        "unsynced=lost",
    )
    assert run.code == (no_fsync == "true"), run.out + run.err
    assert run.results["claims"]["set"]["valid"] is (no_fsync == "false")
