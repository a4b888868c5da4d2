"""A blind spot makes a run unknown if a required check that passed relies on the observation."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.event_types.observations import BlindSpot, Stall, StallsSeen
from harness.history.results import StrictResult
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.result import with_application_result
from harness.spec import Spec
from tests.support.history_builders import MS
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID, set_run
from tests.support.replicated_runs import compare_replicas, decided, judge_with, returning

PASSED = Verdict(valid=True, why="fine")
FAILED = StrictResult(valid=False, why="a stale read")
ONLY_MINE = "client-activity"  # no built-in check of this run relies on it


def run_without(*observations, final=ELEMENTS, **spec):
    run = set_run(final, **spec)
    compare_replicas(run)
    for each in observations:
        run.event(1000, BlindSpot(observation=each, what=f"no {each}"))
    return run


@pytest.mark.parametrize(
    ("observations", "expected"),
    [
        ([], (VALID,)),
        (["operations"], (UNKNOWN, "coverage", "linearizable", "replies", "set")),
        (["logs"], (UNKNOWN, "coverage", "crashes")),
        (["replicas"], (UNKNOWN, "copies", "coverage", "recovers")),
        (["recovery"], (UNKNOWN, "coverage", "recovers")),
        (["fault-effects"], (UNKNOWN, "coverage")),
        (["client-activity"], (VALID,)),
        (["unreachable-replicas"], (VALID,)),
        (["unreachable-replicas", "replicas"], (UNKNOWN, "copies", "coverage", "recovers")),
    ],
)
def test_the_checks_that_rely_on_an_observation_are_unknown(observations, expected):
    results = run_without(*observations).judge()
    assert decided(results) == expected
    for each in observations:  # it is reported once: as a reason, or else as a warning
        assert (f"no {each}" in results.warnings) == (expected == (VALID,))


def test_an_observation_of_a_later_release_concerns_every_check():
    expected = ("copies", "coverage", "crashes", "linearizable", "recovers", "replies", "set")
    assert decided(run_without("telepathy").judge()) == (UNKNOWN, *expected)


def test_a_violation_stands():
    results = run_without("operations", final=ELEMENTS[1:]).judge()
    assert decided(results) == (INVALID, "linearizable", "set")


def test_unreachable_replicas_count_if_a_gate_names_the_check():
    results = run_without("unreachable-replicas").judge()
    assert decided(results.with_gate(["copies"])) == (UNKNOWN, "copies")


def test_a_fault_that_missed_a_file_is_a_blind_spot():
    for files, expected in (([], (VALID,)), (["/var/log"], (UNKNOWN, "coverage"))):
        run = set_run()
        run.fault("power", 1000, 2000, nodes=["n1"], effect={"untracked_files": files})
        assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("verdict", "could_hide", "code", "gated"),
    [
        (PASSED, True, UNKNOWN, UNKNOWN),
        (PASSED, False, VALID, VALID),
        (Verdict(valid=True, why="", judged=False), True, VALID, UNKNOWN),
        (Verdict(valid=True, why="", judged=False, strict=FAILED), True, VALID, INVALID),
        (
            Verdict(valid=True, why="", judged=False, strict=StrictResult.of(PASSED)),
            True,
            VALID,
            UNKNOWN,
        ),
        (Verdict(valid=True, why="", strict=FAILED), True, UNKNOWN, INVALID),
    ],
)
def test_a_users_check(verdict, could_hide, code, gated):
    checker = returning(verdict, relies_on=[ONLY_MINE], could_hide=lambda spot, run: could_hide)
    results = judge_with(run_without(ONLY_MINE), {"mine": checker})
    assert results.exit_code == results.exit_codes().get("mine", VALID) == code
    assert results.with_gate(["mine"]).exit_code == gated


def test_an_applications_check_is_unknown_without_changing_the_verdict():
    passed = Verdict(valid=True, why="", judged=False, of_application=True)
    checker = returning(passed, relies_on=[ONLY_MINE])
    results = judge_with(run_without(ONLY_MINE), {"mine": checker})
    results = with_application_result(results, Spec())
    assert (decided(results), results.application.result) == ((VALID,), "unknown")


@pytest.mark.parametrize(("relies_on", "expected"), [("timing", UNKNOWN), ("logs", VALID)])
def test_a_stall_is_a_blind_spot_in_time_and_causes_no_warning(relies_on, expected):
    run = set_run()
    run.event(61_900, StallsSeen(stalls=[Stall(1000 * MS, 1200 * MS)]))
    results = judge_with(run, {"mine": returning(PASSED, relies_on=[relies_on])})
    assert results.exit_code == results.exit_codes()["mine"] == expected
    assert results.claims["mine"].reasons == ((Reason.OVERLOAD,) if expected else ())
    assert not [each for each in results.warnings if "observed nothing" in each]
