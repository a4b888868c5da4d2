"""Nodes in network namespaces."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.netns import NetnsEnvironment
from harness.environments.protocol import EnvironmentOptions
from harness.errors import UsageError
from tests.environments.conftest import Refused, harness
from tests.support.application.shop import SHOP_TEST_COMMAND
from tests.support.exploration import soak

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("namespaces")]
NETNS = ("--env", "netns")


@pytest.mark.parametrize("target", ["redis", soak("memorydb")])
def test_an_application_logs_in_to_nodes_in_namespaces(tmp_path: Path, target: str) -> None:
    """The nodes require a password, because other processes can reach them."""
    result = harness(tmp_path, *NETNS, "--target", target, "--application", SHOP_TEST_COMMAND)
    assert result.code == 0, result.out + result.err
    assert result.results["claims"]["judged-keys"]["evidence"]["written_keys"] > 10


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
