"""Tests that the simulated reference MemoryDB is valid for every workload and fault.

A "cell" is one combination of a workload and a nemesis. `test_scenarios` reproduces the failures
that individual seeds have found.

`python -m pytest -m "" tests/targets/memorydb_py/test_workload_matrix.py` runs every cell.
"""

from pathlib import Path
from typing import Any

import pytest

from harness import pipeline, registry
from harness.history.events import FaultEnded, Settled
from harness.history.record import Plan, PlannedFault
from harness.judging.checked_run import CheckedRun
from harness.results import plan_run
from harness.spec import Spec
from tests.support.exploration import seeds, soak
from tests.targets.memorydb_py.logs import AZS

# `blocking` and `differential` refuse the reference.
# tests/plugins/applications/test_shop.py runs an application on it.
NEED_REAL_SERVERS = {"application", "blocking", "differential"}
WORKLOADS = sorted(set(registry.names("harness.workloads")) - NEED_REAL_SERVERS)
NEMESES = ("partition", "kill", "pause", "failover", "all")
# Shorter leases than the defaults, for more elections.
OPTIONS = {"lease-ms": "300", "backoff-ms": "500", "snapshots": "60"}
MAX_SETTLE_MS = 5000  # the maximum recovery time of the shard, for any seed's network delays


def run_and_assert_valid(folder: Path, spec: Spec, plan: Plan | None = None) -> CheckedRun:
    """Execute a run, and assert that it is valid and that the shard recovers in time."""
    run = plan_run(folder, spec.directory_name)
    pipeline.execute(spec, run, plan=plan)
    checked = pipeline.judge(run)
    assert checked.results.valid is True, checked.results.why
    (settled,) = checked.recorded.events.of(Settled)
    assert settled.what.ms is not None, settled.error
    assert settled.what.ms < MAX_SETTLE_MS
    return checked


def simulated_spec(workload: str, seed: int, **fields: Any) -> Spec:
    return Spec(
        target="memorydb",
        environment="simulated",
        options=OPTIONS,
        workload=workload,
        seed=seed,
        **fields,
    )


GRUDGE = {"primary": list(AZS)} | {az: ["primary"] for az in AZS}
# Each fault replaces the primary, because it lasts longer than replicas wait before an election
# (the backoff).
FAULTS = [
    ("kill", {"victim": "primary"}),
    ("pause", {"victim": "primary"}),
    ("failover", {"to": "replica 1"}),
    (
        "partition-log",
        {"kind": "log", "grudge": GRUDGE},
    ),
]


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_workload_stays_valid_across_a_failover(
    tmp_path: Path, workload: str, seed: int
) -> None:
    name, arguments = FAULTS[WORKLOADS.index(workload) % len(FAULTS)]
    fault = PlannedFault(at_s=0.5, fault=name, until_s=1.4, arguments=arguments)
    spec = simulated_spec(workload, seed, nodes=3, time_limit_s=2.0, rate=100.0)
    (ended,) = run_and_assert_valid(tmp_path, spec, Plan(faults=(fault,))).recorded.events.of(
        FaultEnded
    )
    assert ended.what.effective


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, 1))
@pytest.mark.parametrize("nemesis", [n if n == "partition" else soak(n) for n in NEMESES])
@pytest.mark.parametrize("workload", [w if w == "list-append" else soak(w) for w in WORKLOADS])
def test_every_workload_stays_valid_under_random_faults(
    tmp_path: Path, workload: str, nemesis: str, seed: int
) -> None:
    spec = simulated_spec(
        workload,
        100 * seed + WORKLOADS.index(workload),  # different faults for each workload
        nemesis=nemesis,
        time_limit_s=20.0 if nemesis == "all" else 8.0,
        interval_s=0.8 if nemesis == "all" else 0.4,
        rate=150.0 if nemesis == "all" else 100.0,
    )
    run_and_assert_valid(tmp_path, spec)
