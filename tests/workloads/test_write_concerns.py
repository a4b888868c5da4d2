"""In every workload, a write concern only weakens the checks, but protects confirmed writes."""

import random

import pytest
from msgspec.structs import replace

from harness.errors import UsageError
from harness.history.record import TargetInfo
from harness.history.recorded import Recorded
from harness.judging.selection import checkers_of_workload
from harness.registry import names
from harness.running.resolution.resolving import WORKLOADS, make_workload, workload_of
from harness.spec import Spec
from tests.checkers.recorded.corruptions import drop_replies
from tests.support.exploration import seeds, soak_except
from tests.support.fault_plans import LOSSY_FAILOVER
from tests.support.scripted_runs import NODES, operation, partition, simulate

pytestmark = pytest.mark.system
# An application needs real servers; see test_loss_policy.py. Messages are never stored.
# `differential` refuses a write concern, but only when the run starts.
EXCLUDED = {"application", "messages", "differential"}
KEY = "h:{0}0"  # the check `copies` compares only the workload's own keys
# These workloads soon overwrite or expire a lost write, so their writes stop before the failover.
# Generated `commands` with unknown outcomes also take minutes to check.
SCRIPTS = {
    "rw-register": [operation(i / 10, 0, "txn", [0, [["w", 0, i]]]) for i in range(1, 9)],
    "ttl": [
        *(operation(i / 100, 0, "set", [i, 50 if i < 40 else 60_000]) for i in range(60)),
        *(operation(3 + i / 100, 1, "read", [i, None]) for i in range(60)),
    ],
    "commands": [
        operation(i / 10 + client / 20, client, f, [0, [command, None]])
        for i in (*range(9), 30)
        for client, f, command in [(0, "write", ["INCR", KEY]), (1, "read", ["GET", KEY])]
    ],
}


def takes_write_concern(name: str) -> bool:
    spec = Spec(target="redis-model", workload=name, write_concern="wait=2")
    try:
        make_workload(spec, NODES, TargetInfo(target=spec.target, version=""), "h:")
    except UsageError as e:
        if "--write-concern" in str(e):
            return False
        raise
    return True


WITH_CONCERN = [n for n in names(WORKLOADS) if n not in EXCLUDED and takes_write_concern(n)]
EVERY_WORKLOAD = pytest.mark.parametrize("workload", WITH_CONCERN)


def run(folder, workload, *faults, seed=1, **options):
    """Simulate a run with few clients, which keeps the searches short."""
    options["answers_as"] = "redis-7.0" if workload == "commands" else None
    return simulate(
        folder,
        *faults,
        target="redis-model",
        workload=workload,
        write_concern="wait=2",
        seed=seed,
        time_limit_s=4,
        rate=80,
        concurrency=3,
        **options,
    )


def required_results(history, record, concern):
    """Return the results of the workload's own checks that affect the verdict."""
    record = replace(record, spec=replace(record.spec, write_concern=concern))
    recorded = Recorded(history, record)
    checkers = checkers_of_workload(workload_of(record), recorded, record)
    verdicts = {name: checker.check(recorded) for name, checker in checkers.items()}
    return {verdict.valid for verdict in verdicts.values() if verdict.judged}


@EVERY_WORKLOAD
def test_a_failover_may_lose_only_unconfirmed_writes(tmp_path, workload):
    options = {"operations": SCRIPTS.get(workload)}
    correct = run(tmp_path / "correct", workload, *LOSSY_FAILOVER.faults, **options).results
    assert correct.valid is True, correct.why
    assert correct.tested.failovers
    options["bug"] = "wait-counts-what-was-sent"
    faulty = run(tmp_path, workload, *LOSSY_FAILOVER.faults, **options)
    assert faulty.results.valid is False, faulty.results.why
    assert False in required_results(faulty.recorded.history, faulty.recorded.record, "wait=2")


@pytest.mark.parametrize(
    ("workload", "check", "options"),
    [("set", "linearizable", {}), ("set", "linearizable", {"max_loss_s": 9}), ("log", "log", {})],
)
def test_requested_linearizability_covers_unconfirmed_writes(tmp_path, workload, check, options):
    faults = LOSSY_FAILOVER.faults
    write, read = ("add", "read") if workload == "set" else ("append", "poll")
    steps = [operation(i / 20, 0, write, [0, i]) for i in (*range(4), 14, *range(60, 78))]
    steps += [operation(i / 10, 1, read, [0, None]) for i in range(14)]
    options = {**options, "operations": sorted(steps, key=lambda step: step.at_s)}
    assert run(tmp_path / "default", workload, *faults, **options).results.valid is True
    results = run(tmp_path, workload, *faults, consistency="linearizable", **options).results
    assert (results.valid, results.claims[check].valid) == (False, False)


@pytest.mark.parametrize("workload", soak_except(WITH_CONCERN, "register", "set"))
@pytest.mark.parametrize("seed", seeds(1))
def test_a_history_that_passes_also_passes_with_a_write_concern(tmp_path, workload, seed):
    isolated = partition("one", 1, 2.5, "n3", ["n1", "n2"])
    script = SCRIPTS[workload] if workload == "commands" else None
    recorded = run(tmp_path, workload, isolated, seed=seed, operations=script).recorded
    rng = random.Random(seed)
    histories = [drop_replies(recorded.history, rng, count) for count in (0, 3, 6)]
    passing = [h for h in histories if required_results(h, recorded.record, "none") == {True}]
    assert passing
    for history in passing:
        assert required_results(history, recorded.record, "wait=2") == {True}
