"""The descriptions and environments that `harness list` shows."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness.cli.list_ import find_deployments

ENTRY_POINTS_TXT = "[harness.workloads]\nmine = mine:Mine\n"


@pytest.mark.parametrize("environment", ["external", "docker-attached"])
def test_sentinel_is_listed_for_running_servers(environment: str) -> None:
    """Listing has only placeholder addresses, at which no Sentinel can be queried."""
    found, _ = find_deployments()
    assert environment in [env.name for _, env in found["sentinel"]]


@pytest.mark.system
@pytest.mark.parametrize(
    ("imports", "expected"),
    [
        ("", "A third-party workload\n"),
        ("import missing_library", "cannot load the workload 'mine'"),
    ],
)
def test_a_third_party_workload_is_described_or_reported(
    tmp_path: Path, imports: str, expected: str
) -> None:
    (tmp_path / "mine-1.0.dist-info").mkdir()
    (tmp_path / "mine-1.0.dist-info/entry_points.txt").write_text(ENTRY_POINTS_TXT)
    (tmp_path / "mine.py").write_text(
        f'"""A third-party workload."""\n{imports}\n'
        "from harness import Workload\nclass Mine(Workload): pass\n"
    )
    command = [sys.executable, "-m", "harness", "list", "workloads"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert expected in done.stdout + done.stderr
