"""The descriptions and environments that `harness list` shows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from harness.cli.commands import run_command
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "present", "absent"),
    [
        ("faults --target memorydb -v", "partition-log", "partition-bus"),
        ("faults --target redis-model", "partition-KIND", "damage-snapshot"),
        ("workloads --target memorydb", "register", "differential"),
        ("environments --target etcd", "local", "simulated"),
        ("--target memorydb", "reads-not-held", "sentinel"),
    ],
)
def test_lists_are_filtered_by_target(line, present, absent, capsys) -> None:
    assert run_command(["list", *line.split()]) == 0
    listed = re.findall(r"^  (\S+)", capsys.readouterr().out, re.MULTILINE)
    assert present in listed
    assert absent not in listed


@pytest.mark.slow
def test_the_list_begins_with_what_a_first_run_needs(capsys) -> None:
    assert run_command(["list"]) == 0
    flags = re.findall(r"^\S.*?(--\w+)", capsys.readouterr().out, re.MULTILINE)
    assert flags[:3] == ["--target", "--workload", "--nemesis"]
    assert flags[-1] == "--bug"


@pytest.mark.parametrize(("check", "event"), [("stuck", "a fault"), ("ttl", "an expiry")])
def test_a_check_names_the_event_that_it_needs(check, event, capsys) -> None:
    assert run_command(["list", "checks", check]) == 0
    assert re.search(rf"^  Needs +{event}$", capsys.readouterr().out, re.MULTILINE)


@pytest.mark.parametrize("line", ["--target redi", "checks --target redis"])
def test_a_filter_that_cannot_apply_is_refused(line, capsys) -> None:
    assert run_command(["list", *line.split()]) == 254
    assert not capsys.readouterr().out
