"""Tests that servers exit with a one-line error if their data is too new or damaged."""

import shutil
import sys
import time
from pathlib import Path

import pytest

from targets.engine.serialization.rdb_file import Loader, assemble_file
from tests.stored.reference_data import Cluster, unpack_release_data

pytestmark = pytest.mark.real


def with_newer_format(file: bytes) -> bytes:
    """Return a snapshot as a later release may write it."""
    loader = Loader(file)
    return assemble_file(loader.body, loader.auxiliary | {b"memorydb-format": b"4"})


def wait_for_exit(cluster: Cluster, name: str, within_s: float = 30.0) -> tuple[int | None, str]:
    """Wait for a process to exit, and return its exit code and the last line of its log."""
    end = time.monotonic() + within_s
    while cluster.processes[name].poll() is None and time.monotonic() < end:
        time.sleep(0.05)
    lines = (cluster.folder / f"{name}.log").read_text().splitlines()
    assert not any("Traceback" in line for line in lines), lines
    return cluster.processes[name].returncode, lines[-1]


def test_node_exits_on_snapshots_of_a_newer_release(tmp_path: Path) -> None:
    """The node must not start with an empty dataset, although it could read the trimmed log."""
    folder = unpack_release_data("8f14c01", tmp_path) / "trimmed"
    for file in (folder / "objects").iterdir():
        file.write_bytes(with_newer_format(file.read_bytes()))
    cluster = Cluster(folder, sys.executable)
    try:
        cluster.start("az1", "az2", "az3", "n1")
        code, line = wait_for_exit(cluster, "n1")
        assert code == 1
        assert "its format is 4, this release reads up to 3" in line
    finally:
        cluster.close()


def test_an_az_names_the_folder_that_it_cannot_open(tmp_path: Path) -> None:
    folder = unpack_release_data("d120ed1", tmp_path) / "whole"
    shutil.copy(folder / "digests.json", folder / "az1" / "meta")
    cluster = Cluster(folder, sys.executable)
    try:
        cluster.start("az1", create=True)
        code, line = wait_for_exit(cluster, "az1")
        assert code == 1
        assert line.startswith(f"log: can't open {folder / 'az1'}: meta is damaged, or not of this")
    finally:
        cluster.close()
