"""The conditions under which a primary that is not replaced passes the check `fails-over`."""

import pytest
from msgspec.structs import replace

from harness.history.event_types.elections import FailoverAwaited, FailoverStatus, FailoverTiming
from harness.history.event_types.observations import LOGS
from tests.support.health_runs import HealthRun, blind, primaries, stalled, table
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID

# A failover is overdue after 9 s, and the retries end after 19 s.
TIMING = FailoverTiming(expected_ms=3000, retry_ms=5000, cooldown_ms=2000)
FAST = FailoverTiming(expected_ms=100, retry_ms=100)
SILENT, DUE = FailoverStatus(), FailoverStatus(is_due=True)
PERMANENT = FailoverStatus(reason="NOQUORUM", is_permanent=True)


def wait(since, until, timing=TIMING, **fields):
    return FailoverAwaited(
        primary="n1", since=since * MS, until=until * MS, timing=timing, **fields
    )


def outage(down, *, cause="kill", healed=None, changes=(), faults=(), events=(), **options):
    """n1 is down from 10 s for `down` ms. `changes` are the (time, node) of new primaries."""
    fields = {
        name: options.pop(name) for name in ("timing", "status", "excused") if name in options
    }
    did = {"node": "n1", "effective": options.pop("effective", True)}
    return HealthRun(
        asked={"fails_over": True},
        faults=[(cause, 10_000, healed or 10_000 + down, did), *faults],
        events=[wait(10_000, 10_000 + down, **fields), primaries(*changes), *events],
        **options,
    ).finish()


DEADLINES = table(
    not_yet_overdue=(8999, {}, VALID),
    overdue=(9000, {}, UNKNOWN),
    a_retry_remains=(18_999, {}, UNKNOWN),
    no_retry_remains=(19_000, {}, INVALID),
    fast_retries_for_under_10_s=(9999, {"timing": FAST}, UNKNOWN),
    fast_retries_for_10_s=(10_000, {"timing": FAST}, INVALID),
    a_permanent_reason_too_early=(2999, {"status": PERMANENT}, VALID),
    a_permanent_reason=(3000, {"status": PERMANENT}, INVALID),
    a_temporary_reason=(3000, {"status": FailoverStatus(reason="no votes")}, VALID),
    stalls_do_not_explain_a_permanent_reason=(
        3000,
        {"status": PERMANENT, "events": [stalled((10_000, 12_000))]},
        INVALID,
    ),
    no_replica=(19_000, {"excused": "no-replica"}, VALID),
    no_candidate=(19_000, {"excused": "no-candidate"}, VALID),
    no_majority=(19_000, {"excused": "no-majority"}, VALID),
    unconfirmed=(19_000, {"excused": "unconfirmed"}, VALID),
    stalled_for_a_tenth=(19_000, {"events": [stalled((11_000, 12_900))]}, UNKNOWN),
    stalled_for_less=(19_000, {"events": [stalled((11_000, 12_899))]}, INVALID),
    a_longer_wait_that_is_only_unknown=(
        9000,
        {"events": [wait(30_000, 33_000, status=PERMANENT)]},
        INVALID,
    ),
    max_recovery_does_not_shorten=(18_999, {"max_recovery_s": 1}, UNKNOWN),
    within_max_recovery=(19_999, {"max_recovery_s": 20}, UNKNOWN),
    lasts_for_max_recovery=(20_000, {"max_recovery_s": 20}, INVALID),
    replaced_within_max_recovery=(
        19_000,
        {"max_recovery_s": 20, "healed": 40_000, "changes": [(31_000, "n2")]},
        VALID,
    ),
    replaced_long_after_the_wait=(
        19_000,
        {"max_recovery_s": 20, "healed": 40_000, "changes": [(31_001, "n2")]},
        UNKNOWN,
    ),
    replaced_before_the_wait=(
        19_000,
        {
            "max_recovery_s": 20,
            "faults": [("slow", 1000, 4000)],
            "changes": [(2000, "n2"), (3000, "n1")],
        },
        UNKNOWN,
    ),
    another_primary_was_replaced=(
        19_000,
        {"max_recovery_s": 20, "healed": 40_000, "changes": [(5000, "n3"), (29_000, "n2")]},
        UNKNOWN,
    ),
)


@pytest.mark.parametrize(("down", "options", "code"), **DEADLINES)
def test_deadlines(down, options, code):
    outage(down, **options).assert_result("fails-over", code)


REQUEST = {"requested": True, "command": "true"}
OTHER_FAILOVERS = table(
    before_a_fault=(9000, ("slow", 40_000, 50_000), 39_999, UNKNOWN),
    at_the_start_of_a_fault=(9000, ("slow", 40_000, 50_000), 40_000, VALID),
    at_the_end_of_a_fault=(9000, ("slow", 40_000, 50_000), 50_000, VALID),
    after_healing=(9000, ("slow", 40_000, 50_000), 50_001, UNKNOWN),
    by_the_harness=(9000, ("failover", 40_000, 50_000), 45_000, UNKNOWN),
    by_a_provider=(9000, ("failover", 40_000, 50_000, REQUEST), 45_000, VALID),
    after_all_retries=(19_000, ("slow", 40_000, 50_000), 45_000, INVALID),
)


@pytest.mark.parametrize(("down", "fault", "at", "code"), **OTHER_FAILOVERS)
def test_an_automatic_failover_at_another_time_excuses_an_overdue_one(down, fault, at, code):
    outage(down, faults=[fault], changes=[(at, "n2")]).assert_result("fails-over", code)


# The wait lasts from 10 s to 30 s, so a disturbance matters if it takes more than 1 s from it.
DISTURBANCES = table(
    a_delay_leaves_19_s=({"faults": [("slow", 9000, 11_000)]}, INVALID),
    a_delay_leaves_less=({"faults": [("slow", 9000, 11_001)]}, UNKNOWN),
    a_late_delay_leaves_19_s=({"faults": [("slow", 29_000, 35_000)]}, INVALID),
    a_late_delay_leaves_less=({"faults": [("slow", 28_999, 35_000)]}, UNKNOWN),
    a_delay_after_the_wait=({"faults": [("slow", 50_000, 55_000)]}, INVALID),
    parts_are_not_added=({"faults": [("slow", 18_999, 21_001)]}, VALID),
    a_delay_within_another=({"faults": [("slow", 9000, 25_000), ("slow", 9500, 9600)]}, VALID),
    a_cooldown_leaves_19_s=({"faults": [("clock-jump", 8000, 9000)]}, INVALID),
    a_cooldown_leaves_less=({"faults": [("clock-jump", 8000, 9001)]}, UNKNOWN),
    a_kill_is_sampled=({"faults": [("kill", 11_000, 29_000)]}, INVALID),
    a_pause_is_sampled=({"faults": [("pause", 11_000, 29_000)]}, INVALID),
    a_partition_is_sampled=({"faults": [("partition", 11_000, 29_000)]}, INVALID),
    a_disconnection_is_sampled=({"faults": [("disconnect", 11_000, 29_000)]}, INVALID),
    an_unconfirmed_kill=({"faults": [("kill", 11_000, 29_000, {"effective": False})]}, VALID),
    a_second_fault_on_the_primary=(
        {"faults": [("pause", 20_000, 35_000, {"node": "n1"})]},
        UNKNOWN,
    ),
    a_second_fault_is_healed=({"faults": [("pause", 5000, 20_000, {"nodes": ["n1"]})]}, UNKNOWN),
    a_removed_pod=({"faults": [("delete-pod", 10_500, 29_000)]}, INVALID),
    a_delay_although_the_monitors_confirm=(
        {"faults": [("slow", 11_000, 29_000)], "status": DUE},
        VALID,
    ),
    a_command=({"cause": "unplug"}, VALID),
    a_command_that_the_monitors_confirm=({"cause": "unplug", "status": DUE}, INVALID),
    lost_access=({"events": [blind(11_000, 29_000)]}, VALID),
    lost_access_from_the_start=({"events": [blind(None, 29_000)]}, VALID),
    lost_access_for_an_unknown_time=({"events": [blind()]}, UNKNOWN),
    unread_logs=({"events": [blind(11_000, 29_000, LOGS)]}, INVALID),
)


@pytest.mark.parametrize(("options", "code"), **DISTURBANCES)
def test_only_undisturbed_time_counts(options, code):
    run = outage(20_000, fault_commands={"unplug": "begin=a;heal=b;probe=c"}, **options)
    results = run.judge()
    assert results.exit_codes()["fails-over"] == results.exit_code == code


@pytest.mark.parametrize(("at", "code"), [(20_000, VALID), (20_001, UNKNOWN)])
def test_an_election_counts_while_a_removed_pod_is_seen_to_be_down(at, code):
    run = outage(9000, cause="delete-pod", healed=25_000, changes=[(at, "n2")])
    run.begin_healing("delete-pod", 11_000)
    run.assert_result("fails-over", code)


@pytest.mark.parametrize(
    ("primary", "since", "code"),
    [("n1", 39_000, VALID), ("n3", 39_000, UNKNOWN), ("n1", 45_000, UNKNOWN)],
)
def test_only_the_replaced_pod_must_be_down_at_that_election(primary, since, code):
    down = replace(wait(since, since + 2000), primary=primary)
    removal = "delete-pod", 35_000, 50_000, {"node": "n1"}
    run = outage(9000, faults=[removal], events=[down], changes=[(40_000, "n2")])
    run.begin_healing("delete-pod", 36_000)
    assert run.judge().exit_codes()["fails-over"] == code


@pytest.mark.parametrize(("events", "code"), [([primaries()], VALID), ([], UNKNOWN)])
def test_failovers_must_have_been_recorded(events, code):
    HealthRun(asked={"fails_over": True}, events=events).finish().assert_result("fails-over", code)
