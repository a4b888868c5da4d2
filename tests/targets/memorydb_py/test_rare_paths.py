"""Workloads and thresholds reach paths of the reference that ordinary commands miss."""

from __future__ import annotations

from pathlib import Path

import pytest

from targets.engine.protocol import Blocked, Outcome
from targets.memorydb_py.node.execution import Execution
from tests.support.scripted_runs import simulate

pytestmark = pytest.mark.system


@pytest.mark.parametrize("is_correct", [False, True])
def test_a_script_that_fails_inside_exec_must_keep_its_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_correct: bool
) -> None:
    add = Outcome.add

    def add_unless_failed(combined, outcome):
        if is_correct or not isinstance(outcome.reply, Exception):
            add(combined, outcome)

    monkeypatch.setattr(Outcome, "add", add_unless_failed)
    checked = simulate(tmp_path, workload="list-append", rate=300, time_limit_s=1.5, seed=1)
    assert checked.results.valid is is_correct


@pytest.mark.parametrize("is_correct", [False, True])
def test_a_command_that_blocks_must_log_the_expiry_that_it_causes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_correct: bool
) -> None:
    log_outcome = Execution.log_outcome

    def log_unless_blocked(execution, session, outcome):
        is_dropped = not is_correct and isinstance(outcome.reply, Blocked)
        return log_outcome(execution, session, Outcome() if is_dropped else outcome)

    monkeypatch.setattr(Execution, "log_outcome", log_unless_blocked)
    checked = simulate(
        tmp_path, workload="dialogues", options={"expiry-cycle-percent": "4"}, rate=150,
        concurrency=30, time_limit_s=4, seed=1,
    )  # fmt: skip
    assert checked.results.valid is is_correct


def test_rare_expiry_cycles_finish_work_that_needs_a_long_lease(tmp_path: Path) -> None:
    options = {
        "expiry-cycle-percent": "4", "long-work-elements": "3", "long-renewal-period-ms": "30",
        "lease-ms": "200", "backoff-ms": "350",
    }  # fmt: skip
    checked = simulate(
        tmp_path, workload="ttl", options=options, value_size=10_000, time_limit_s=1, seed=1
    )
    assert checked.results.claims["copies"].valid is True
