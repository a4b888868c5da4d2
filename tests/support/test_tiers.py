"""A unit test fails if it starts something expensive, and passes once it has a marker."""

import shutil
import subprocess
import sys

import pytest

from harness.redis.binaries import find_server
from tests.conftest import ROOT
from tests.support.tiers import STUBS

IMPORTS = """
import contextlib, subprocess, sys, pytest
from tests.conftest import require_server_binary
from tests.support.scripted_runs import simulate
from tests.targets.memorydb_py.logs import Logs

async def nothing(logs): ...
"""
ACTIONS = {
    "execute a run": "simulate(tmp_path, target='redis-model', time_limit_s=1)",
    "start a simulated cluster": "Logs(0).run(nothing)",
    "start harness as a process": "subprocess.run([sys.executable, '-m', 'harness', '--version'])",
    "start redis-server": "subprocess.run(['redis-server', '--version'])",
    "look for an installed server": "require_server_binary('redis-7.0')",
}


@pytest.mark.system
def test_each_forbidden_action_fails_a_unit_test_even_if_the_error_is_caught(tmp_path):
    tests = [
        f"{decorator}\ndef test_{kind}_{number}(tmp_path):\n"
        f"    with contextlib.suppress(BaseException): {code}\n"
        for number, code in enumerate(ACTIONS.values())
        for kind, decorator in (("unit", ""), ("marked", "@pytest.mark.real"))
    ]
    (tmp_path / "test_it.py").write_text(IMPORTS + "".join(tests))
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.tiers", tmp_path]
    out = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    assert f"{len(ACTIONS)} failed, {len(ACTIONS)} passed" in out, out
    assert "::test_marked" not in out
    for action in ACTIONS:
        assert f"a unit test must not {action}: add @pytest.mark." in out


def test_a_unit_test_finds_only_stub_servers():
    assert find_server("redis").parent == find_server("valkey").parent == STUBS
    assert not any(map(shutil.which, ("redis-server", "etcd", "chromium", "node")))
