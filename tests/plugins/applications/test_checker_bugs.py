"""An exception of a built-in checker is a bug of the harness, and shows its traceback."""

import os
import subprocess
import sys

import pytest

from harness.verdicts import CRASH

# Python loads this in the daemon too. Code without a file counts as the harness's own.
SITECUSTOMIZE = """
from harness.plugins.applications.checking.error_replies import ErrorReplies
ErrorReplies.check = eval("lambda self, recorded: [][0]")
"""


@pytest.mark.real
@pytest.mark.slow
def test_down_and_check_show_the_traceback(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    name, env = f"bug-{os.getpid()}", {**os.environ, "PYTHONPATH": str(tmp_path)}

    def harness(*args):
        command = [sys.executable, "-m", "harness", *args]
        return subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)

    harness("up", "--name", name, "--target", "redis", "--nodes", "1").check_returncode()
    for done in harness("down", "--name", name), harness("check", "results/latest"):
        assert done.returncode == CRASH, done.stderr
        assert "Traceback" in done.stderr
        assert "a bug in the harness" in done.stderr
        assert "does not match" not in done.stdout + done.stderr
    assert "IndexError" in (tmp_path / "results/latest/logs/harness.log").read_text()
