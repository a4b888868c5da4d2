"""The availability of simulated runs whose answer is obvious."""

import itertools

import pytest

from harness.registry import names
from tests.measurements.runs import text_of
from tests.support.exploration import soak
from tests.support.scripted_runs import fault, simulate

SECONDS = 12
pytestmark = pytest.mark.system


def run_on(target, workload, folder, *faults, **options):
    options = {"time_limit_s": SECONDS, "rate": 100, **options}
    return simulate(folder, *faults, target=target, workload=workload, **options)


SIMULATED_WORKLOADS = sorted(
    set(names("harness.workloads")) - {"application", "blocking", "differential"}
)
HEALTHY_RUNS_IN_CI = (5, "register"), (200, "queue")


@pytest.mark.parametrize(
    ("rate", "workload"),
    [
        case if case in HEALTHY_RUNS_IN_CI else soak(*case)
        for case in itertools.product((5, 200), SIMULATED_WORKLOADS)
    ],
)
def test_a_healthy_run_is_fully_available(workload, rate, tmp_path):
    """Some workloads provoke errors on purpose, and some only write."""
    run = run_on("memorydb", workload, tmp_path, rate=rate, time_limit_s=600 / rate, seed=1)
    shares = "100% for reads and 100% for writes, as shares of time"
    if workload in ("dialogues", "lock", "messages"):
        shares = "100% for writes, as a share of time"
    assert text_of(run, "Availability") == shares
    assert "Longest outage" not in [each.label for each in run.results.principal]


@pytest.mark.simulated_servers
def test_a_pause_that_is_shorter_than_a_dialogue_exceeds_a_limit(tmp_path):
    """An allowance for the deliberate waits of dialogues must not hide a real outage."""
    pause = fault("pause", 1, 2.7, victim="n1")
    options = {"nodes": 1, "time_limit_s": 4, "rate": 50, "seed": 1, "max_unavailable_s": 1}
    run = run_on("redis", "dialogues", tmp_path, pause, **options)
    assert run.results.claims["availability"].valid is False


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    "workload", ["register", *map(soak, ["list-append", "rw-register", "counter", "queue"])]
)
@pytest.mark.parametrize("is_durable", [False, True])
def test_the_writes_that_a_restart_erases_were_not_available(workload, is_durable, tmp_path):
    options = {"appendonly": "yes", "appendfsync": "always"} if is_durable else {}
    kill = fault("kill", 3, 3.2, victim="n1")
    run = run_on(
        "redis", workload, tmp_path, kill, nodes=1, time_limit_s=5, options=options, seed=2
    )
    shares = run.results.claims["availability"].evidence
    retained = shares.get("kept_write_available", shares["write_available"])
    assert retained == pytest.approx(0.95 if is_durable else 0.35, abs=0.04)
