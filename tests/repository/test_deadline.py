"""A test that hangs is reported by name as failed, and pytest exits."""

import os
import subprocess
import sys

import pytest

from tests.conftest import ROOT

TESTS = """
import time

import pytest


@pytest.mark.timeout(2)
def test_that_ignores_its_time_out():
    while True:
        try:
            time.sleep(600)
        except BaseException:
            pass
"""


@pytest.mark.real  # runs pytest, and waits for its timeout in real time
def test_a_test_that_ignores_its_timeout_is_terminated(tmp_path):
    (tmp_path / "test_hanging.py").write_text(TESTS)
    plugins = ["-p", "xdist.plugin", "-p", "pytest_timeout", "-p", "tests.support.deadline"]
    as_make_does = ["--numprocesses=1", "--dist=loadgroup", "--max-worker-restart=0"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, *as_make_does],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=200,
    )
    assert "FAILED test_hanging.py::test_that_ignores_its_time_out" in done.stdout
    assert "in test_that_ignores_its_time_out" in done.stderr
