"""Tests that the reference MemoryDB runs the workloads' Lua scripts under its normal lease."""

from pathlib import Path

import pytest

from harness.points import subscribe_to_marks
from tests.support.scripted_runs import simulate


@pytest.mark.system
@pytest.mark.parametrize("workload", ["bank", "list-append", "lock", "register", "rw-register"])
def test_no_workload_script_triggers_a_long_lease(tmp_path: Path, workload: str) -> None:
    """Before a slow step of a script, a primary requests a lease of several seconds.

    If that primary is then killed, no node serves until the lease ends, and the run tests very
    little.
    """
    marks: list[str] = []
    with subscribe_to_marks(marks.append):
        results = simulate(tmp_path, workload=workload, time_limit_s=0.5).results
    assert results.claims["replies"].valid is True
    assert marks
    assert "long work waited for a longer lease" not in marks
