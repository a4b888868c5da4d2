"""The descriptions and environments that `harness list` shows."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness.cli.list_ import find_deployments, first_sentence, plugin_summary
from harness.environments import protocol
from harness.nemesis.availability import _implements
from harness.registry import module_docstrings, names

ENTRY_POINTS_TXT = "[harness.workloads]\nmine = mine:Mine\n"


@pytest.mark.parametrize("environment", ["external", "docker-attached"])
def test_sentinel_is_listed_for_running_servers(environment: str) -> None:
    """Listing has only placeholder addresses, at which no Sentinel can be queried."""
    found, _ = find_deployments()
    assert environment in [env.name for _, env in found["sentinel"]]


def test_the_protocol_check_agrees_with_isinstance() -> None:
    protocols = [p for p in vars(protocol).values() if getattr(p, "_is_runtime_protocol", False)]
    assert protocol.CanKill in protocols
    found, _ = find_deployments()
    for _, env in found["memorydb"] + found["redis"]:
        for kind in (*protocols, (protocol.CanKill, protocol.CanCutClients), type(env), int):
            assert _implements(env, kind) == isinstance(env, kind), (env.name, kind)


def test_docstrings_from_the_source_equal_those_of_the_imported_workloads() -> None:
    group = "harness.workloads"
    docstrings = module_docstrings(group)
    assert [*docstrings] == names(group)
    for name, text in docstrings.items():
        assert first_sentence(text) == plugin_summary("workloads", name)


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
