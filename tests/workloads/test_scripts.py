"""The scripts that workloads send are short work, and a server can tell."""

from __future__ import annotations

from pathlib import Path

import pytest

from targets.engine import cost_estimate
from tests.support.scripted import simulate


@pytest.mark.parametrize("workload", ["bank", "list-append", "lock", "register", "rw-register"])
def test_no_script_lets_a_primary_renew_for_long(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workload: str
) -> None:
    """A primary that takes a script for long work renews its lease for seconds. When it is killed
    then, nobody serves for as long, and the run tests hardly anything."""
    sizes, measured = [], cost_estimate._script_work

    def script_work(*given) -> int:
        sizes.append(measured(*given))
        return sizes[-1]

    monkeypatch.setattr(cost_estimate, "_script_work", script_work)
    results = simulate(tmp_path, workload=workload, time_limit_s=0.5).results
    assert results.claims["replies"].valid is True
    assert len(sizes) > 5
    assert max(sizes) < cost_estimate.UNBOUNDED / 10
