"""A violation that only a clock fault explains fails `exclusive`, but `ttl` only in a gate."""

import pytest

from harness.campaigns.outcome import outcome_of
from harness.checkers.verdict import Verdict
from tests.support.judged_runs import INVALID, UNKNOWN, VALID, set_run
from tests.support.replicated_runs import decided, judge_with
from tests.support.scripted_runs import fault, simulate


class Expiry:
    """A check of expiry, whose result depends on whether the history shows a clock's error."""

    def __init__(self, with_tolerance, in_true_time):
        self._valid = {True: with_tolerance, False: in_true_time}

    def check(self, recorded):
        is_tolerant = any("clock_ms" in each.details for each in recorded.faults)
        return Verdict(valid=self._valid[is_tolerant], why="a key expired early", basis="proof")


def results_of(checkers):
    run = set_run()
    run.fault("clock-jump", 1000, 2000, node="n1", clock_ms=500)
    return judge_with(run, checkers)


@pytest.mark.parametrize(
    ("with_tolerance", "in_true_time", "code", "gated", "is_exempt"),
    [
        (True, True, VALID, VALID, False),
        (True, "unknown", VALID, VALID, False),
        (True, False, VALID, INVALID, True),
        ("unknown", False, UNKNOWN, INVALID, True),
        (False, False, INVALID, INVALID, False),
    ],
)
def test_a_violation_in_true_time(with_tolerance, in_true_time, code, gated, is_exempt):
    name = "ttl"
    results = results_of({name: Expiry(with_tolerance, in_true_time)})
    assert results.exit_code == results.exit_codes()[name] == code
    assert results.with_gate([name]).exit_code == gated
    exemptions = [(each.reason, each.outcome) for each in results.claims[name].exemptions]
    assert exemptions == [("clock-fault", "violated")] * is_exempt


@pytest.mark.parametrize("with_tolerance", [True, "unknown", False])
def test_two_holders_of_a_lock_fail_whatever_the_clock_did(with_tolerance):
    results = results_of({"exclusive": Expiry(with_tolerance, False)})
    assert decided(results) == (INVALID, "exclusive")


@pytest.mark.system
@pytest.mark.parametrize("target", ["memorydb", "redis-model"])
def test_a_hunt_allows_two_holders_after_a_clock_fault(tmp_path, target):
    jump = fault("clock-jump", 1, 1.5, victim="primary", ms=1500)
    checked = simulate(tmp_path, jump, target=target, workload="lock", time_limit_s=2)
    assert checked.results.exit_codes()["exclusive"] == INVALID
    assert outcome_of(checked).violations == []


def test_true_time_repeats_ttl_if_a_workload_has_both_checks():
    results = results_of({"exclusive": Expiry(True, True), "ttl": Expiry(True, False)})
    assert decided(results.with_gate(["ttl", "exclusive"])) == (INVALID, "ttl")


def test_true_time_needs_a_clock_fault():
    assert "true-time" not in judge_with(set_run(), {"ttl": Expiry(True, True)}).claims
