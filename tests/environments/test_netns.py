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
from tests.support.leftovers import differences, snapshot
from tests.test_shop import TESTS

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("namespaces")]
NETNS = ("--env", "netns")


@pytest.mark.soak
def test_memorydb_stays_linearizable_while_the_kernel_cuts_its_links(tmp_path: Path) -> None:
    before = snapshot()
    ran = harness(
        tmp_path,
        "--target",
        "memorydb",
        *NETNS,
        *sequential_fault_options(tmp_path, "partition-az", "partition-log"),
    )
    assert ran.code == 0, ran.out + ran.err
    assert ran.effects("partition-log") >= 1
    assert ran.effects("partition-az") >= 1
    assert differences(before, snapshot()) == {}


@pytest.mark.soak
def test_an_application_logs_in_to_nodes_in_namespaces(tmp_path: Path) -> None:
    """The nodes require a password, because other processes can reach them."""
    ran = harness(tmp_path, *NETNS, "--target", "memorydb", "--nemesis", "kill", "--seed", "1",
                  "--application", TESTS, env={"SHOP_DAY_S": "5"})  # fmt: skip
    assert ran.code == 0, ran.out + ran.err
    assert ran.effects("kill") >= 1
    assert ran.results["claims"]["judged-keys"]["evidence"]["written_keys"] > 50


def test_redis_loses_what_wait_confirmed_when_a_cut_off_replica_is_promoted(tmp_path: Path) -> None:
    ran = harness(tmp_path, "--workload", "wait", *NETNS, *lossy_failover(tmp_path))
    assert ran.code == 1, ran.out + ran.err
    assert ran.results["claims"]["linearizable"]["valid"] is False
    assert ran.effects("failover") >= 1


def test_loss_kill_and_pause_have_an_effect(tmp_path: Path) -> None:
    ran = harness(tmp_path, *NETNS, "--option", "appendonly=yes", "--option", "appendfsync=always",
                  *sequential_fault_options(tmp_path, "pause", "lossy", "kill"))  # fmt: skip
    assert ran.code == 0, ran.out + ran.err
    for fault in ("lossy", "kill", "pause"):
        assert ran.effects(fault) >= 1


def test_control_path_survives_all_partitions(tmp_path: Path) -> None:
    argv = [sys.executable, "-m", "tests.environments.control_path", "netns", str(tmp_path)]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=100)
    assert done.stdout == "the control path is free\n", done.stderr


def test_without_root_it_is_refused_in_a_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(UsageError, match="run as root, or use --env local"):
        NetnsEnvironment(EnvironmentOptions(nodes=3, run_dir=tmp_path))


def test_options_of_other_places_are_refused_in_a_line(tmp_path: Path, refused: Refused) -> None:
    for options, said in (
        (("--env", "netns", "--image", "redis"), "--image cannot be used with --env netns"),
        (("--env", "netns", "--port", "7000"), "--port does not apply to --env netns"),
        (("--env", "netns", "--nodes", "./none.sock"), "--env netns starts its own nodes"),
    ):
        code, line = refused(*options)
        assert code == 254
        assert said in line
    assert not os.listdir(tmp_path)
