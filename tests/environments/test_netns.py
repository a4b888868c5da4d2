"""Nodes in network namespaces."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.netns import NetnsEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.errors import UsageError
from tests.environments.conftest import Refused, harness
from tests.environments.plans import lossy_failover, sequential_fault_options
from tests.support.application.shop import SHOP_TEST_COMMAND
from tests.support.leftovers import differences, snapshot

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("namespaces")]
NETNS = ("--env", "netns")


@pytest.mark.soak
def test_memorydb_stays_linearizable_under_kernel_partitions(tmp_path: Path) -> None:
    before = snapshot()
    result = harness(
        tmp_path,
        "--target",
        "memorydb",
        *NETNS,
        *sequential_fault_options(tmp_path, "partition-az", "partition-log"),
    )
    assert result.code == 0, result.out + result.err
    assert result.effects("partition-log") >= 1
    assert result.effects("partition-az") >= 1
    assert differences(before, snapshot()) == {}


@pytest.mark.soak
def test_an_application_logs_in_to_nodes_in_namespaces(tmp_path: Path) -> None:
    """The nodes require a password, because other processes can reach them."""
    result = harness(tmp_path, *NETNS, "--target", "memorydb", "--nemesis", "kill", "--seed", "1",
                  "--application", SHOP_TEST_COMMAND, env={"SHOP_DAY_S": "5"})  # fmt: skip
    assert result.code == 0, result.out + result.err
    assert result.effects("kill") >= 1
    assert result.results["claims"]["judged-keys"]["evidence"]["written_keys"] > 50


def test_redis_loses_writes_when_a_partitioned_replica_is_promoted_despite_wait(
    tmp_path: Path,
) -> None:
    result = harness(tmp_path, "--workload", "wait", *NETNS, *lossy_failover(tmp_path))
    assert result.code == 1, result.out + result.err
    assert result.results["claims"]["linearizable"]["valid"] is False
    assert result.effects("failover") >= 1


def test_loss_kill_and_pause_have_an_effect(tmp_path: Path) -> None:
    result = harness(
        tmp_path,
        *NETNS,
        "--option",
        "appendonly=yes",
        "--option",
        "appendfsync=always",
        *sequential_fault_options(tmp_path, "pause", "lossy", "kill"),
    )
    assert result.code == 0, result.out + result.err
    for fault in ("lossy", "kill", "pause"):
        assert result.effects(fault) >= 1


def test_control_path_survives_all_partitions(tmp_path: Path) -> None:
    argv = [sys.executable, "-m", "tests.environments.admin_connections", "netns", str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=100)
    assert done.stdout == "the control path is free\n", done.stderr


def test_the_netns_environment_requires_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(UsageError, match="run as root, or use --env local"):
        NetnsEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))


def test_options_of_other_environments_are_a_one_line_error(
    tmp_path: Path, refused: Refused
) -> None:
    for options, message in (
        (("--env", "netns", "--image", "redis"), "--image cannot be used with --env netns"),
        (("--env", "netns", "--port", "7000"), "--port does not apply to --env netns"),
        (("--env", "netns", "--nodes", "./none.sock"), "--env netns starts its own nodes"),
    ):
        code, line = refused(*options)
        assert code == 254
        assert message in line
    assert not os.listdir(tmp_path)
