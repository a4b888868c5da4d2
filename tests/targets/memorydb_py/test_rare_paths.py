"""Workloads and thresholds reach paths of the reference that ordinary commands miss."""

from pathlib import Path
from unittest import mock

import pytest

from targets.engine.protocol import Blocked, Outcome
from targets.memorydb_py.node.blocking import Blocking
from targets.memorydb_py.node.execution import Execution
from targets.memorydb_py.node.tracker import Tracker
from tests.support.exploration import soak
from tests.support.scripted_runs import fault, simulate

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


def drop_expiry_by_blocked_command(log_outcome, execution, session, outcome):
    is_blocked = isinstance(outcome.reply, Blocked)
    return log_outcome(execution, session, Outcome() if is_blocked else outcome)


def hide_active_expiry_from_watchers(log_outcome, execution, session, outcome):
    if session is None and outcome.effects:
        return execution._node.shard.appends.append_effects(outcome.effects, outcome.writes)
    return log_outcome(execution, session, outcome)


def time_out_before_commit(time_out, blocking, *args):
    with mock.patch.object(Tracker, "wait_position", return_value=0):
        time_out(blocking, *args)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("owner", "method", "broken", "expiry_percent"),
    [
        (Execution, "log_outcome", drop_expiry_by_blocked_command, "4"),
        (Execution, "log_outcome", hide_active_expiry_from_watchers, "100"),
        (Blocking, "time_out", time_out_before_commit, "100"),
        (None, None, None, "4"),
        soak(None, None, None, "100"),
    ],
)
def test_dialogues_meet_expiry_and_timeouts(
    tmp_path, monkeypatch, owner, method, broken, expiry_percent
) -> None:
    if broken:
        original = getattr(owner, method)
        monkeypatch.setattr(owner, method, lambda *args: broken(original, *args))
    checked = simulate(
        tmp_path,
        fault("slow-disk", 0, 4, fsync_ms=20),
        workload="dialogues",
        rate=150,
        options={"expiry-cycle-percent": expiry_percent},
        concurrency=30,
        time_limit_s=4,
        seed=1,
    )
    assert checked.results.valid is (broken is None)
