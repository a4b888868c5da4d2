"""The database that the pytest plugin provides: errors, and clean-up when pytest is killed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.errors import EnvironmentFailed, UsageError
from harness.plugins.applications.background.database import Database
from harness.spec import Spec

pytestmark = pytest.mark.real

KILLED_DURING_A_FAULT = """
import os, pathlib, signal
from harness.spec import Spec
from harness.plugins.applications.background.database import Database

with Database(Spec(nodes=2), pathlib.Path("run")) as database, database.fault("pause n2"):
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_errors_from_the_daemon_keep_their_exception_class(nothing_left: Path) -> None:
    with pytest.raises(UsageError, match="needs real servers"):
        Database(Spec(target="memorydb", environment="simulated"), nothing_left)
    with Database(Spec(nodes=2), nothing_left) as database:
        assert (database.nodes, database.primary()) == (["n1", "n2"], "n1")
        assert database.primary("s9") is None
        with pytest.raises(UsageError, match="unknown node 'n9'; available: n1, n2"):
            database.address("n9")
        with pytest.raises(UsageError, match="unknown fault"), database.fault("typo"):
            pass
        with database.fault("kill", victim="n2") as details:
            assert details["node"] == "n2"
        assert "effect" in details
    with pytest.raises(EnvironmentFailed, match="has exited"):
        database.primary()


def test_the_database_stops_when_the_tests_are_killed(nothing_left: Path) -> None:
    # The daemon inherits standard error, so this returns only after the daemon has exited.
    # In a shared TMPDIR, it would clean up after other tests' killed runs, and say so.
    result = subprocess.run(
        [sys.executable, "-c", KILLED_DURING_A_FAULT],
        cwd=nothing_left,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "TMPDIR": str(nothing_left)},
    )
    assert (result.returncode, result.stderr) == (-9, "")
    assert (nothing_left / "run" / "logs").exists()
    assert not (nothing_left / "run" / "data").exists()
