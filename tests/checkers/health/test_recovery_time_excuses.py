"""The conditions under which a requested failover passes --max-recovery and --max-degraded."""

import pytest

from harness.history.event_types.redundancy import DegradedPeriod, RedundancySeen
from tests.support.health_runs import HealthRun, primaries, stalled, table
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID


def requested(began=10_000, healed=20_000, *, completed=True, faults=(), **options):
    effect = {"new_primary_ms": healed - began} if completed else {}
    request = ("fo", began, healed, {"requested": True, "command": "true", "effect": effect})
    return HealthRun(faults=[request, *faults], fault_commands={"fo": "request=true"}, **options)


# Each row has the intervals in which a write waited. The limit is 2 s.
LONG = (12_000, 15_000)
SERVICE = table(
    at_the_limit=([(12_000, 14_000)], {}, VALID),
    beyond_the_limit=([(12_000, 14_001)], {}, INVALID),
    ends_at_the_request=([(7000, 10_000)], {}, INVALID),
    ends_before_the_request=([(7000, 9999)], {}, VALID),
    begins_before_the_next_poll=([(20_500, 24_000)], {}, INVALID),
    begins_later=([(20_501, 24_000)], {}, VALID),
    the_failover_did_not_complete=([LONG], {"completed": False}, VALID),
    during_another_fault=([LONG], {"faults": [("slow", 11_000, 16_000)]}, VALID),
    after_another_fault=([LONG], {"faults": [("slow", 11_000, 11_999)]}, INVALID),
    before_another_fault=([LONG], {"faults": [("slow", 15_001, 16_000)]}, INVALID),
    another_fault_covers_the_excess=([LONG], {"faults": [("slow", 13_000, 14_000)]}, VALID),
    another_fault_covers_less=([LONG], {"faults": [("slow", 13_000, 13_999)]}, UNKNOWN),
    another_fault_mostly_before=([LONG], {"faults": [("slow", 10_500, 12_001)]}, UNKNOWN),
    other_faults_are_added=(
        [LONG],
        {"faults": [("slow", 12_000, 12_500), ("slow", 14_000, 14_500)]},
        VALID,
    ),
    overlapping_faults_count_once=(
        [LONG],
        {"faults": [("slow", 13_000, 13_999), ("cut-replication", 13_000, 13_999)]},
        UNKNOWN,
    ),
    another_fault_begins_at_the_limit=([LONG], {"faults": [("slow", 14_000, 14_500)]}, UNKNOWN),
    another_fault_begins_after_it=([LONG], {"faults": [("slow", 14_001, 16_000)]}, INVALID),
    stalled_for_the_excess=([LONG], {"events": [stalled((13_000, 14_000))]}, UNKNOWN),
    stalled_for_less=([LONG], {"events": [stalled((13_000, 13_999))]}, INVALID),
    a_stall_excuses_only_its_own_gap=(
        [LONG, (16_000, 18_001)],
        {"events": [stalled((13_000, 14_000))]},
        INVALID,
    ),
    the_other_gap_is_within_the_limit=(
        [LONG, (16_000, 18_000)],
        {"events": [stalled((13_000, 14_000))]},
        UNKNOWN,
    ),
)


@pytest.mark.parametrize(("waits", "options", "code"), **SERVICE)
def test_time_without_service(waits, options, code):
    run = requested(max_recovery_s=2, **options)
    for since, until in waits:
        run.write(since, until)
    run.finish().assert_result("recovers", code)


@pytest.mark.parametrize(
    ("faults", "code"),
    [([], VALID), ([("slow", 30_000, 31_000)], VALID), ([("slow", 75_000, 79_000)], INVALID)],
)
def test_service_that_resumes_by_itself_fails_no_default_deadline(faults, code):
    run = requested(faults=faults)
    run.write(12_000, 80_000)
    run.finish().assert_result("recovers", code)


CAUSES = table(
    the_primary_was_killed=(("kill", 9000, 30_000, {"node": "n1"}), UNKNOWN),
    it_was_isolated=(("partition", 15_000, 16_000, {"grudge": {"n1": ["n2", "n3"]}}), UNKNOWN),
    a_replica_was_killed=(("kill", 9000, 30_000, {"node": "n3"}), VALID),
    traffic_was_delayed=(("slow", 9000, 30_000, {"node": "n1"}), VALID),
    before_the_request=(("kill", 5000, 9999, {"node": "n1"}), VALID),
    after_the_failover=(("kill", 20_001, 30_000, {"node": "n1"}), VALID),
)


@pytest.mark.parametrize(("fault", "code"), **CAUSES)
def test_a_failover_that_another_fault_may_have_caused_confirms_no_request(fault, code):
    run = requested(faults=[fault], events=[primaries((20_000, "n2"))])
    run.write(40_000, node="n2")
    verdict = run.finish().assert_result("coverage", code)
    assert ("may have caused the failover" in verdict.why) is (code == UNKNOWN)


def degraded(intact, since, until, restored=None):
    restored = restored and restored * MS
    return DegradedPeriod(intact=intact * MS, since=since * MS, until=until * MS, restored=restored)


# The limit is 10 s.
ENDED, OPEN = degraded(9000, 10_000, 20_500, 21_000), degraded(29_000, 30_000, 40_500)
REDUNDANCY = table(
    never_degraded=([], [], VALID),
    at_most_the_limit=([degraded(10_000, 11_000, 19_000, 20_000)], [], VALID),
    possibly_longer=([degraded(10_000, 11_000, 19_000, 20_001)], [], UNKNOWN),
    at_least_the_limit=([degraded(9000, 10_000, 20_000, 21_000)], [], UNKNOWN),
    certainly_longer=([degraded(9000, 10_000, 20_001, 21_000)], [], INVALID),
    briefly_but_not_restored=([degraded(9000, 10_000, 11_000)], [], UNKNOWN),
    a_brief_period_hides_no_other=([degraded(1000, 2000, 3000, 4000), OPEN], [], INVALID),
    stalled_for_the_excess=([ENDED], [(11_000, 11_500)], UNKNOWN),
    stalled_for_less=([ENDED], [(11_000, 11_499)], INVALID),
    abandoned_and_stalled_for_a_tenth=([OPEN], [(31_000, 32_050)], UNKNOWN),
    abandoned_and_stalled_for_less=([OPEN], [(31_000, 32_049)], INVALID),
    a_stall_excuses_only_its_own_period=([ENDED, OPEN], [(11_000, 13_000)], INVALID),
    both_periods_were_stalled=([ENDED, OPEN], [(11_000, 11_500), (31_000, 32_050)], UNKNOWN),
)


@pytest.mark.parametrize(("periods", "stalls", "code"), **REDUNDANCY)
def test_time_without_a_replica(periods, stalls, code):
    missing = sum(each.restored is None for each in periods)
    seen = RedundancySeen(replicas=1, missing=missing, periods=periods)
    run = requested(max_degraded_s=10, events=[seen, stalled(*stalls)])
    run.finish().assert_result("redundancy", code)


@pytest.mark.parametrize(("completed", "replicas"), [(False, 1), (True, 0)])
def test_a_limit_needs_a_failover_and_a_replica(completed, replicas):
    run = requested(
        completed=completed, max_degraded_s=10, events=[RedundancySeen(replicas=replicas)]
    )
    run.finish().assert_result("redundancy", UNKNOWN)


def test_a_missing_replica_is_only_measured_without_a_limit():
    seen = RedundancySeen(replicas=1, missing=1, periods=[OPEN])
    results = requested(events=[seen]).finish().judge()
    assert (results.exit_code, results.claims["redundancy"].valid) == (VALID, "unknown")
