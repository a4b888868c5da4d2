"""Tests that every run uses all variants of a workload's operations, such as KEYS and SCAN."""

from pathlib import Path

import pytest

from harness.history.files import read_history
from harness.history.recorded import Recorded
from harness.pipeline import execute
from harness.results import plan_run
from harness.running.resolution.resolving import workload_class
from harness.spec import Spec
from harness.workloads.base import WorkloadOptions
from tests.support.exploration import soak

OPTIONS = WorkloadOptions(nodes=("n1",), concurrency=1)
VARIANTS = {
    "keyspace": {"KEYS", "SCAN"},
    "queue": {"BLPOP", "BLMOVE", "BLMPOP"},
    "stream": {"NOACK", "pending", "XACK", "XCLAIM"},
}


@pytest.mark.system
@pytest.mark.parametrize("concurrency", [1, soak(2), 10])
@pytest.mark.parametrize("workload", VARIANTS)
def test_each_variant_is_used_with_any_number_of_clients(
    tmp_path: Path, workload: str, concurrency: int
) -> None:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        workload=workload,
        rate=100,
        time_limit_s=3,
        concurrency=concurrency,
    )
    run = plan_run(tmp_path, spec.directory_name)
    execute(spec, run)
    recorded = Recorded(read_history(run.history)[0])
    effects = workload_class(workload, "redis")(OPTIONS).had_effect(recorded)
    assert effects.keys() == VARIANTS[workload]
    assert min(effects.values()) * 4 > max(effects.values())
