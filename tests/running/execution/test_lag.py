"""A run records the replication lag of each replica."""

from itertools import pairwise
from pathlib import Path

import pytest

from harness.history import read_history
from harness.history.events import FaultBegan, LagSeen
from harness.history.record import Plan, PlannedFault
from harness.history.recorded import Recorded
from harness.pipeline import execute
from harness.results import plan_run
from harness.spec import Spec
from tests.conftest import require_server_binary

UNITS = {"redis-model": "bytes", "memorydb": "entries", "redis": "bytes"}


@pytest.mark.system
@pytest.mark.parametrize(
    ("target", "environment"),
    [
        ("redis-model", "simulated"),
        ("memorydb", "simulated"),
        pytest.param("memorydb", "local", marks=[pytest.mark.real, pytest.mark.soak]),
        pytest.param("redis", "local", marks=pytest.mark.real),
    ],
)
def test_lag_of_a_partitioned_replica_is_recorded(
    target: str, environment: str, tmp_path: Path
) -> None:
    binary = str(require_server_binary("redis-7.0")) if target == "redis" else None
    spec = Spec(
        target=target,
        environment=environment,
        workload="set",
        time_limit_s=3,
        seed=1,
        rate=200,
        binary=binary,
    )
    run = plan_run(tmp_path, spec.directory_name)
    grudge = {
        "replica 1": ["primary", "replica 2"],
        "primary": ["replica 1"],
        "replica 2": ["replica 1"],
    }
    isolate = PlannedFault(
        at_s=0.5, fault="partition", arguments={"kind": "one", "grudge": grudge}, until_s=2.5
    )
    execute(spec, run, plan=Plan(faults=(isolate,)))
    events = Recorded(read_history(run.history)[0]).events
    seen = [event.what for event in events.of(LagSeen)]
    assert {each.unit for each in seen} == {UNITS[target]}
    times = [time for each in seen for time in each.times]
    *poll_times, _ = times  # the last sample is taken when the run ends
    assert all(after - before > 200_000_000 for before, after in pairwise(poll_times))
    partition_time = events.of(FaultBegan)[0].time
    behind = [
        (time, count)
        for each in seen
        for counts in each.behind.values()
        for time, count in zip(each.times, counts, strict=True)
    ]
    assert max(count or 0 for time, count in behind if time > partition_time) > 50
