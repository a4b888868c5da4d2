"""Tests the Python model of Redis with its nodes running as local processes."""

import pytest

from harness import pipeline, plan_run
from harness.history.events import FaultEnded
from harness.history.record import Plan, PlannedFault
from harness.spec import Spec


@pytest.mark.real
def test_nodes_are_processes_that_can_be_killed(tmp_path):
    spec = Spec(
        target="redis-model",
        environment="local",
        workload="set",
        time_limit_s=2.5,
        seed=1,
        rate=100,
        options={"appendonly": "yes", "appendfsync": "always"},
    )
    kill = PlannedFault(at_s=0.5, fault="kill", arguments={"victim": "primary"}, until_s=1.0)
    run = plan_run(tmp_path, "model")
    results = pipeline.run(spec, run, plan=Plan(faults=(kill,)))
    assert results.valid is not False, results.why
    assert results.claims["set"].valid is True, results.claims["set"].why
    (ended,) = [each.what for each in pipeline.judge(run).recorded.events.of(FaultEnded)]
    assert ended.effective
    assert ended.effect["exit_code"] == -9
    assert results.tested.operations["add"] > 0
