"""Whole runs with disk faults on etcd, a Go program, in each environment that starts servers."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.conftest import skip_unless_available
from tests.environments.conftest import harness

pytestmark = pytest.mark.real
ETCD = "--target", "etcd", "--workload", "set", "--rate", "100", "--seed", "1"
FAULTS = "slow-disk", "power", "pause"


@pytest.fixture(autouse=True)
def etcd() -> None:
    skip_unless_available(shutil.which("etcd") is not None, "etcd is not on PATH")


def test_clock_faults_are_refused_even_with_disk_faults(tmp_path: Path) -> None:
    run = harness(tmp_path, *ETCD, "--nemesis", "power,clock-jump")
    assert run.code == 254
    assert "static or Go binary" in run.error_lines()[0]


@pytest.mark.soak
@pytest.mark.parametrize("no_fsync", ["false", "true"])
def test_a_power_loss_loses_writes_only_without_fsync(tmp_path: Path, no_fsync: str) -> None:
    run = harness(
        tmp_path, *ETCD, "--nemesis", "power-all", "--time-limit", "12",
        "--option", f"unsafe-no-fsync={no_fsync}", "--env-option", "unsynced=lost",
    )  # fmt: skip
    assert run.code == (no_fsync == "true"), run.out + run.err
    assert ("acknowledged elements are lost" in run.out) == (no_fsync == "true")


def check_valid(folder: Path, *options: str, **where) -> None:
    faults = ",".join(FAULTS)
    run = harness(folder, *ETCD, *options, "--nemesis", faults, "--time-limit", "25", **where)
    assert run.code == 0, run.out + run.err
    assert all(run.effects(fault) for fault in FAULTS)


@pytest.mark.soak
@pytest.mark.usefixtures("namespaces")
def test_in_namespaces(tmp_path: Path) -> None:
    check_valid(tmp_path, "--env", "netns")


@pytest.mark.soak
def test_in_containers(tmp_path: Path, engine) -> None:
    check_valid(tmp_path, "--env", "docker", prefix=engine.prefix, env=engine.env)


@pytest.mark.soak
def test_on_ssh_hosts(tmp_path: Path, ssh) -> None:
    check_valid(tmp_path, *ssh.options)
