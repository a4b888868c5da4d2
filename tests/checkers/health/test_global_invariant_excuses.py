"""The conditions under which a clock fault voids a global invariant."""

import pytest

from harness.history.event_types.global_invariants import (
    ClockAssumption,
    GlobalViolation,
    InvariantsObserved,
)
from tests.support.health_runs import HealthRun, table
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

CLOCKS = ClockAssumption(nodes=["n1", "n2"], max_drift_ppm=100)
LEASE = GlobalViolation(
    rule="lease", process="n1", time=5000 * MS, what="two leases", clocks=CLOCKS
)
TERM = GlobalViolation(rule="term", process="n1", time=6000 * MS, what="two leaders")
FREEZE = ("clock-freeze", 1000, 2000, {"node": "n1"})


def observed(faults, violations, evaluations):
    event = InvariantsObserved(evaluations=evaluations, violations=violations)
    return HealthRun(faults=faults, events=[event])


def drift(ppm):
    return "clock-drift", 1000, 2000, {"node": "n2", "ppm": ppm}


FAULTS = table(
    no_fault=([], INVALID),
    an_earlier_freeze=([FREEZE], VALID),
    a_simultaneous_freeze=([("clock-freeze", 5000, 6000, {"node": "n1"})], VALID),
    a_later_freeze=([("clock-freeze", 5001, 6000, {"node": "n1"})], INVALID),
    a_freeze_of_a_third_node=([("clock-freeze", 1000, 2000, {"node": "n3"})], INVALID),
    a_freeze_of_several_nodes=([("clock-freeze", 1000, 2000, {"nodes": ["n2", "n3"]})], VALID),
    a_freeze_of_unnamed_nodes=([("clock-freeze", 1000, 2000, {})], VALID),
    a_jump_of_the_wall_clock=([("clock-jump", 1000, 2000, {"node": "n1"})], INVALID),
    another_lasting_fault=([("slow", 1000, 6000, {"node": "n1"})], INVALID),
    tolerated_drift=([drift(100)], INVALID),
    a_faster_clock=([drift(101)], VALID),
    a_slower_clock=([drift(-101)], VALID),
    a_freeze_after_tolerated_drift=(
        [drift(100), ("clock-freeze", 3000, 4000, {"node": "n1"})],
        VALID,
    ),
)


@pytest.mark.parametrize(("faults", "code"), **FAULTS)
def test_a_rule_is_void_if_a_fault_broke_its_assumption(faults, code):
    run = observed(faults, [LEASE], {"lease": 1, "term": 1}).finish()
    exemptions = run.assert_result("global-invariants", code).exemptions
    assert [(e.reason, e.count) for e in exemptions] == [("clock-fault", 1)] * (code == VALID)


def test_a_failed_injection_voids_nothing():
    run = observed([FREEZE], [LEASE], {"lease": 1, "term": 1}).finish()
    run.fail_injection("clock-freeze")
    run.assert_result("global-invariants", INVALID, coverage=UNKNOWN)


def test_a_rule_without_an_assumption_is_never_void():
    run = observed([FREEZE], [LEASE, TERM], {"lease": 1, "term": 1}).finish()
    run.assert_result("global-invariants", INVALID)


GATED = table(
    a_rule_held=([], {"lease": 0, "term": 1}, VALID),
    no_rule_was_evaluated=([], {"lease": 0, "term": 0}, UNKNOWN),
    a_void_rule_was_broken=([LEASE], {"lease": 1, "term": 1}, INVALID),
    the_only_rule_was_void=([LEASE], {"lease": 1}, INVALID),
)


@pytest.mark.parametrize(("violations", "evaluations", "code"), **GATED)
def test_a_gate_needs_an_evaluated_rule_and_accepts_no_excuse(violations, evaluations, code):
    event = InvariantsObserved(evaluations=evaluations, violations=violations)
    assert HealthRun(faults=[FREEZE], events=[event]).finish().judge().exit_code == VALID
    gated = HealthRun(faults=[FREEZE], events=[event], gate=("global-invariants",)).finish()
    gated.assert_result("global-invariants", code)


def test_a_void_rule_does_not_count_as_evaluated():
    results = observed([FREEZE], [LEASE], {"lease": 1}).finish().judge()
    assert (results.exit_code, results.claims["global-invariants"].valid) == (VALID, "unknown")
