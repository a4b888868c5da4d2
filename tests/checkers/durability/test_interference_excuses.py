"""Evictions and unrecorded writes make the violations in the data unknown, and no others."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.events import Crashed, Evicted
from harness.history.results import StrictResult
from harness.history.schema.exemptions import Excuse, exempt
from harness.history.schema.reasons import Reason
from harness.plugins.applications.history.application import TrafficSeen, UnrecordedTrafficSeen
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID, HandMadeRun, set_run
from tests.support.replicated_runs import compare_replicas, decided, judge_with, returning

EVICTED = Evicted(node="n1", keys=1, policy="allkeys-lru")
WRITTEN = UnrecordedTrafficSeen(written={"n1": {"del": 1}})
FAILED = Verdict(valid=False, why="a key is missing")
interference = pytest.mark.parametrize(
    ("events", "code"), [([], INVALID), ([EVICTED], UNKNOWN), ([WRITTEN], UNKNOWN)]
)


def run_with(events, final=ELEMENTS, **spec):
    run = set_run(final, **spec)
    for each in events:
        run.event(61_900, each)
    return run


@pytest.mark.parametrize(
    ("events", "reason"),
    [
        ([], None),
        ([EVICTED], Reason.EVICTION),
        ([EVICTED, TrafficSeen()], None),  # an application's checks know which keys were evicted
        ([WRITTEN], Reason.UNRECORDED_WRITES),
        ([WRITTEN, TrafficSeen()], Reason.UNRECORDED_WRITES),
        ([UnrecordedTrafficSeen(untold="MONITOR failed")], Reason.UNRECORDED_WRITES),
        ([UnrecordedTrafficSeen(readers=["a"])], None),
        ([UnrecordedTrafficSeen(), WRITTEN], Reason.UNRECORDED_WRITES),
    ],
)
def test_a_lost_element(events, reason):
    results = run_with(events, ELEMENTS[1:]).judge()
    assert decided(results) == (UNKNOWN if reason else INVALID, "linearizable", "set")
    check = results.claims["set"]
    assert check.reasons == ((reason,) if reason else ())
    expected = [(reason.value, "unchecked", 1)] if reason else []
    assert [(each.reason, each.outcome, each.count) for each in check.exemptions] == expected


@pytest.mark.parametrize(
    ("events", "final", "code"),
    [
        ([EVICTED], [*ELEMENTS, 99], INVALID),
        ([EVICTED], [*ELEMENTS, 98], INVALID),
        ([EVICTED], [*ELEMENTS[1:], 99], UNKNOWN),  # the headline would cite the lost element
        ([WRITTEN], [*ELEMENTS, 99], UNKNOWN),
        ([EVICTED, WRITTEN], [*ELEMENTS, 99], UNKNOWN),
    ],
)
def test_an_eviction_does_not_explain_an_element_that_nobody_added(events, final, code):
    run = run_with(events, final)
    run.operation(100, "add", [0, 98], type="fail")
    results = run.judge()
    assert results.exit_code == results.exit_codes()["set"] == code


@pytest.mark.parametrize("event", [EVICTED, WRITTEN])
def test_a_run_without_a_violation_passes(event):
    results = run_with([event]).judge()
    assert (decided(results), results.claims["set"].exemptions) == ((VALID,), ())


@interference
def test_a_requested_check(events, code):
    results = run_with(events, ELEMENTS[1:], consistency="linearizable").judge()
    assert decided(results) == (code, "linearizable", "set")


@interference
def test_a_key_that_a_replica_lacks(events, code):
    run = run_with(events)
    compare_replicas(run, differing="n2")
    assert decided(run.judge()) == (code, "copies")


@interference
def test_a_lost_write_that_every_replica_confirmed(events, code):
    run = HandMadeRun(workload="register")
    run.finish()
    for each in events:
        run.event(61_900, each)
    run.operation(100, "write", [0, 1], everywhere=True)
    run.operation(200, "read", [0, None], [0, None])
    results = run.judge()
    assert (results.exit_code, results.exit_codes()["waited"]) == (code, code)


@interference
def test_a_violation_that_only_a_gate_counts(events, code):
    unguaranteed = Verdict(
        valid=True,
        why="",
        strict=StrictResult.of(FAILED),
        exemptions=exempt(Excuse.PROCESS_EXIT, "violated", 2, "lost write"),
    )
    results = judge_with(run_with(events), {"mine": returning(unguaranteed)})
    assert decided(results) == (VALID,)
    assert decided(results.with_gate(["mine"])) == (code, "mine")
    assert results.claims["mine"].has_unguaranteed_violation == (code == INVALID)


@pytest.mark.parametrize("is_strict", [False, True])
def test_the_reason_begins_with_the_excuse(is_strict):
    verdict = Verdict(valid=True, why="", strict=StrictResult.of(FAILED)) if is_strict else FAILED
    check = judge_with(run_with([EVICTED]), {"mine": returning(verdict)}).claims["mine"]
    excuse = "n1 evicted 1 key under maxmemory-policy allkeys-lru"
    assert check.as_required().why.startswith(excuse)
    assert check.as_required().why.endswith(FAILED.why)


@pytest.mark.parametrize(("tolerates", "code"), [(False, UNKNOWN), (True, INVALID)])
def test_a_check_that_tolerates_lost_data_is_not_excused(tolerates, code):
    checker = returning(FAILED, tolerates_data_loss=tolerates)
    assert decided(judge_with(run_with([EVICTED]), {"mine": checker})) == (code, "mine")


def test_a_crash_is_not_excused():
    crashed = Crashed(process="n1", kind="signal", cause="SIGSEGV")
    assert decided(run_with([EVICTED, WRITTEN, crashed]).judge()) == (INVALID, "crashes")


def test_an_applications_failure_is_not_excused():
    failed = Verdict(valid=False, why="it hung", judged=False, of_application=True)
    results = judge_with(run_with([WRITTEN]), {"mine": returning(failed)})
    assert decided(results.with_gate(["mine"])) == (INVALID, "mine")
