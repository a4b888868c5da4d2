"""Under one fault plan, every workload reports the same availability for writes."""

import pytest

from harness.history.record import PlannedFault
from tests.measurements.runs import text_of
from tests.support.exploration import soak, soak_except
from tests.support.scripted_runs import simulate

pytestmark = [pytest.mark.slow, pytest.mark.system]

WORKLOADS = (
    "bank",
    "counter",
    "keyspace",
    "list-append",
    "lock",
    "log",
    "queue",
    "register",
    "replica-reads",
    "rw-register",
    "sessions",
    "set",
    "stream",
    "ttl",
    "wait",
)
DURATION_S, ISOLATED_S, PROMOTED_S, HEALED_S = 6, 1, 3.5, 4
ISOLATION = PlannedFault(at_s=ISOLATED_S, fault="partition-primary", until_s=HEALED_S)
FAILOVER = PlannedFault(at_s=PROMOTED_S, fault="failover", until_s=HEALED_S)


def run_plan(folder, *faults, target="redis-model", **options):
    return simulate(
        folder, *faults, target=target, seed=1, time_limit_s=DURATION_S, rate=100, **options
    )


def retained_share(run):
    evidence = run.results.claims["availability"].evidence
    return evidence.get("kept_write_available", evidence["write_available"])


@pytest.mark.parametrize(
    "workload", soak_except(WORKLOADS, "counter", "list-append", "queue", "register", "set")
)
def test_the_time_of_an_isolated_and_replaced_primary_is_unavailable(workload, tmp_path):
    run = run_plan(tmp_path, ISOLATION, FAILOVER, workload=workload)
    assert len(run.results.tested.failovers) == 1
    # Any two workloads are then within five points of each other.
    true_share = 1 - (PROMOTED_S - ISOLATED_S) / DURATION_S
    assert retained_share(run) == pytest.approx(true_share, abs=0.025)
    assert "may include" not in text_of(run, "Availability")


@pytest.mark.parametrize(
    ("faults", "options"),
    [
        pytest.param([ISOLATION], {}, id="not replaced"),
        pytest.param([FAILOVER], {}, id="failover without a partition"),
        pytest.param([ISOLATION, FAILOVER], {"write_concern": "wait=1"}, id="write concern"),
        pytest.param([ISOLATION], {"target": "memorydb"}, id="fenced"),
        soak([FAILOVER], {"target": "memorydb"}, id="handover"),
    ],
)
def test_writes_that_survive_are_not_deducted(faults, options, tmp_path):
    run = run_plan(tmp_path, *faults, workload="register", **options)
    assert retained_share(run) == run.results.claims["availability"].evidence["write_available"]
    assert "lost writes" not in text_of(run, "Availability")
