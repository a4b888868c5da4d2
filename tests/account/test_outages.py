"""The servers' state decides a limit between an outage's bounds, and all checks agree on them."""

import random
from functools import partial

import pytest

from harness import WorkloadOptions
from harness.checkers.health.availability import Availability
from harness.checkers.health.longest_outage import longest_outage_results
from harness.history import events
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.impact import summarize_impact
from harness.plugins.applications.checking.attempts import application_attempts
from harness.plugins.applications.checking.connections import InterruptionChecker
from harness.plugins.applications.checking.program_outages import program_outages
from harness.plugins.applications.checking.symptoms.time_to_recover import TimeToRecover
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.history.client_activity import REFUSED, ClientActivity
from harness.plugins.applications.recording.activity.outages import OutageTracker
from harness.plugins.applications.workload import Application
from tests.support.exploration import seeds

BACKOFF = [1.1, 2.1, 4.1, 8.1]


def ns(seconds):
    return round(seconds * 1e9)


def run_of(succeeded, refused, faults, fault="kill", end=60):
    """Return an application's run on one node. Times are in seconds."""
    ops, tracker, value = [], OutageTracker(), ["k", [["INCR", "k"], None]]
    for at in succeeded:
        ops.append(Op(0, ns(at), "invoke", 1, "write", value))
        ops.append(Op(0, ns(at), "ok", 1, "write", value, None, "n1"))
        tracker.succeeded("s1", ns(at), write=True)
    for at in refused:
        tracker.failed("s1", ns(at), ns(at), REFUSED, write=False)
    noted = [
        (end, ApplicationEnded()),
        (end, ClientActivity(outages=tracker.summary(lambda time: time))),
        (end, events.Primaries(changes=[(0, "s1", "n1")])),
    ]
    for number, (since, until) in enumerate(faults):
        noted.append((since, events.FaultBegan(fault=fault, number=number, did={"node": "n1"})))
        noted.append((until, events.FaultEnded(fault=fault, number=number, effective=True)))
    ops += [op for at, what in noted for op in events.operations(what, None, 0, ns(at))]
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    return Recorded(History(ops))


def check(run, limit_s=10):
    return Availability(limit_s, outages=partial(program_outages, application_attempts)).check(run)


CASES = {
    "known to be down": (([0.9, 16.1], BACKOFF, [(1, 14)]), False),
    "known to be back": (([0.9, 16.1], BACKOFF, [(1, 9)]), True),
    "unknown effect": (([0.9, 16.1], BACKOFF, [(1, 14)], "custom"), "unknown"),
    "no known cause": (([0.9, 16.1], BACKOFF, []), "unknown"),
    "another client": (([0.9, 9, 16.1], BACKOFF, []), True),
    "idle throughout": (([0.9, 30], [], [(1, 14)]), True),
    "idle around a failure": (([0.9, 50], [21], [(20, 22)]), True),
    "idle until the end": (([0.9], [21], [(20, 22)]), True),
    "a broken idle connection": (([0.9, 50], [30], [(1, 14)]), True),
    "two faults": (([0.9, 15], [2, 6, 9, 13], [(1, 7), (8, 14)]), True),
    "an untested lull": (([0.9, 15], [2, 6.9, 9, 13], [(1, 7), (7.3, 14)]), "unknown"),
    "keeps failing": (([0.9, 30], range(2, 30, 3), [(1, 3)]), False),
    "keeps failing slowly": (([0.9], range(2, 60, 7), [(1, 3)]), False),
    "keeps failing across faults": (
        ([0.9, 30], range(2, 30, 2), [(1, 3), (8, 9), (15, 16)]),
        False,
    ),
    "exits during the fault": (([0.9], [1.1, 2.1], [(1, 3.5)], "kill", 3), "unknown"),
}


@pytest.mark.parametrize("case", CASES)
def test_other_evidence_decides_a_limit_between_the_bounds(case):
    arguments, valid = CASES[case]
    verdict = check(run_of(*arguments))
    assert verdict.valid == valid, verdict.why
    assert bool(verdict.reasons) == (valid == "unknown")


@pytest.mark.parametrize(
    ("succeeded", "refused", "faults", "lost", "printed"),
    [
        pytest.param([0.9, 16.1], BACKOFF, [(1, 14)], [], "15.0 s", id="a backoff"),
        pytest.param([0.9, 30], [], [(1, 14)], [], None, id="idle throughout"),
        pytest.param([0.9], [2, 3, 4], [(1, 14)], [], "at least 12.0 s", id="no later write"),
        pytest.param([1, 2, 2.5, 3, 3.5], [], [], [2, 2.5, 3], "1.5 s", id="only lost writes"),
        pytest.param([1, 2, 2.5, 4], [3, 3.5], [(2.9, 3.9)], [2, 2.5], "2.0 s", id="both"),
        pytest.param([1, 2, 21], [20, 20.5], [(19, 20.9)], [2], "1.0 s", id="idle after a loss"),
        pytest.param([1, 1.5, 2, 2.2, 2.4], [], [], [1, 1.5, 2.2], "1.0 s", id="a kept write"),
    ],
)
def test_an_applications_outage_is_the_time_in_which_it_tried_and_no_write_was_kept(
    succeeded, refused, faults, lost, printed
):
    run = run_of(succeeded, refused, faults)
    workload = Application(WorkloadOptions(nodes=["n1"], concurrency=1))
    pairs = [pair for pair in run.pairs if pair.invoke.time in map(ns, lost)]
    verdict = Availability(
        outages=workload.write_outages,
        program_outage=workload.longest_without_kept_write,
        lost_writes=lambda run: pairs,
    ).check(run)
    checks = {"availability": verdict}
    assert [each.brief for each in longest_outage_results(checks)] == [printed] * bool(printed)
    if printed:
        assert verdict.why == f"the longest outage lasted {printed}"
        results = Results(valid=False, why="", expect="valid", claims=checks)
        assert summarize_impact(results)[-1] == f"The longest outage lasted {printed}"


def test_all_checks_store_the_same_bounds_and_only_the_limit_states_them():
    run = run_of([0.9, 16.1], BACKOFF, [(1, 14)])
    failed = check(run)
    others = check(run, None), InterruptionChecker().check(run), TimeToRecover().check(run)
    for verdict in (failed, *others):
        assert ("lasted 13.000 to 15.200 s" in verdict.why) is (verdict is failed)
        assert verdict.evidence["longest_outage_at_least_s"] == pytest.approx(13, abs=1e-3)
        assert verdict.evidence["longest_outage_at_most_s"] == 15.2


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "custom"])
def test_the_true_length_lies_within_the_bounds_and_no_verdict_contradicts_it(fault):
    for seed in seeds(200):
        rng = random.Random(seed)
        faults, at = [], 0
        for _ in range(rng.randint(1, 3)):
            since = at + rng.uniform(0.6, 6)
            faults.append((since, at := since + rng.uniform(0.5, 9)))
        interval, growth = rng.choice([0.2, 1.3, 4]), rng.choice([1, 2])
        succeeded, refused, at, pause = [], [], 0.1, interval
        while at < 59:
            is_down = any(a <= at < b for a, b in faults)
            (refused if is_down else succeeded).append(at)
            pause = min(8, pause * growth) if is_down else interval
            at += pause
        true = max((b - a for a, b in faults if any(a <= t < b for t in refused)), default=0)
        verdict = check(run_of(succeeded, refused, faults, fault), 5)
        assert verdict.evidence["longest_outage_at_least_s"] <= true + 1e-6, seed
        assert verdict.evidence["longest_outage_at_most_s"] >= true, seed
        assert verdict.valid == (true <= 5) or (verdict.valid, fault) == ("unknown", "custom"), seed
