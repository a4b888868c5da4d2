"""A violation that only a clock fault excuses passes, but is reported and fails a gate."""

import pytest

from harness.checkers.verdict import Verdict
from tests.support.judged_runs import INVALID, UNKNOWN, VALID, set_run
from tests.support.replicated_runs import decided, judge_with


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


@pytest.mark.parametrize("name", ["ttl", "exclusive"])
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
def test_a_violation_in_true_time(name, with_tolerance, in_true_time, code, gated, is_exempt):
    results = results_of({name: Expiry(with_tolerance, in_true_time)})
    assert results.exit_code == results.exit_codes()[name] == code
    assert results.with_gate([name]).exit_code == gated
    exemptions = [(each.reason, each.outcome) for each in results.claims[name].exemptions]
    assert exemptions == [("clock-fault", "violated")] * is_exempt


def test_true_time_repeats_ttl_if_a_workload_has_both_checks():
    results = results_of({"exclusive": Expiry(True, True), "ttl": Expiry(True, False)})
    assert decided(results.with_gate(["ttl", "exclusive"])) == (INVALID, "ttl")


def test_true_time_needs_a_clock_fault():
    assert "true-time" not in judge_with(set_run(), {"ttl": Expiry(True, True)}).claims
