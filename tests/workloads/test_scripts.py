"""Tests that the reference MemoryDB classifies the workloads' Lua scripts as short-running."""

from __future__ import annotations

from pathlib import Path

import pytest

from targets.engine import cost_estimate
from tests.support.scripted_runs import simulate


@pytest.mark.system
@pytest.mark.parametrize("workload", ["bank", "list-append", "lock", "register", "rw-register"])
def test_no_workload_script_triggers_a_long_lease(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workload: str
) -> None:
    """A primary that expects a script to run long requests a lease of several seconds.

    If that primary is then killed, no node serves until the lease ends, and the run tests very
    little.
    """
    sizes, original = [], cost_estimate._script_work

    def script_work(*arguments) -> int:
        sizes.append(original(*arguments))
        return sizes[-1]

    monkeypatch.setattr(cost_estimate, "_script_work", script_work)
    results = simulate(tmp_path, workload=workload, time_limit_s=0.5).results
    assert results.claims["replies"].valid is True
    assert len(sizes) > 5
    assert max(sizes) < cost_estimate.UNBOUNDED / 10
