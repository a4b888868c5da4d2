"""The headline figures of simulated runs agree with a plain recount of their histories."""

import itertools

import pytest

from harness.registry import names
from tests.measurements.recount import Recount
from tests.measurements.runs import text_of
from tests.support.exploration import seeds, soak
from tests.support.scripted_runs import fault, simulate

SECONDS = 12
TWO_POINTS = 0.02
REAL = pytest.mark.simulated_servers
pytestmark = pytest.mark.system


def run_on(target, workload, folder, *faults, **options):
    options = {"time_limit_s": SECONDS, "rate": 100, **options}
    if target == "cluster":
        options["nodes"] = 6
    return simulate(folder, *faults, target=target, workload=workload, **options)


def cases():
    """CI has each workload once."""
    in_ci = {"register": "memorydb", "replica-reads": "sentinel", "set": "sentinel"}
    for target in "memorydb", "sentinel", "cluster":
        for workload in in_ci:
            marks = [] if target == "memorydb" else [REAL]
            marks += [] if target == in_ci[workload] else [pytest.mark.soak]
            yield pytest.param(target, workload, marks=marks)


@pytest.mark.parametrize("seed", seeds(1, nightly=5))
@pytest.mark.parametrize(("target", "workload"), [*cases()])
def test_the_figures_agree_with_a_recount(target, workload, seed, tmp_path):
    faults = [fault("partition-primary", 1, 6), fault("partition-primary", 8, 11)]
    run = run_on(target, workload, tmp_path, *faults, seed=seed)
    recount, checks = Recount(run.run.path), run.results.claims

    shares = checks["availability"].evidence
    for name, operations in ("read_available", recount.reads), ("write_available", recount.writes):
        expected = recount.available(operations, SECONDS)
        assert shares[name] == pytest.approx(expected, abs=TWO_POINTS), name

    if workload != "register":
        lost, counts = recount.lost(), checks["loss"].evidence
        assert (counts["lost"], counts["acknowledged"]) == (len(lost), len(recount.acknowledged))
        expected = recount.available(recount.writes, SECONDS, lost)
        assert shares["kept_write_available"] == pytest.approx(expected, abs=TWO_POINTS)

    if workload != "set":
        missed, refused = recount.replica_reads()
        writes = {write["index"] for each in missed for write in each}
        expected = {
            "reads": len(missed),
            "missed": sum(map(bool, missed)),
            "missed_writes": len(writes),
            "refused": refused,
        }
        if workload == "replica-reads":
            expected["lost_writes"] = len(writes & {write["index"] for write in lost})
        nodes = checks["staleness"].evidence.values()
        assert {name: sum(node[name] for node in nodes) for name in expected} == expected

    assert run.results.tested.writes_at_risk == len(recount.at_risk()) <= len(recount.acknowledged)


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
