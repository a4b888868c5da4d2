"""The conditions under which a silent node passes the check `responsive`, or leaves it unknown."""

import pytest
from msgspec.structs import replace

from harness.history.events import ProcessEnded, ReplicasCompared
from harness.history.operations import DRIVER_TIMED_OUT
from harness.history.record import EnvironmentInfo
from tests.support.health_runs import FINAL_MS, HealthRun, blind, primaries, roles, stalled, table
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID


def series(since, until, wait=1000):
    """Return requests that follow each other from `since` to `until`. The last may be shorter."""
    return [(at, min(at + wait, until)) for at in range(since, until, wait)]


HANG = series(3000, 8000)


def hang(timeouts=HANG, error="timeout", replies=(), events=None, **options):
    """n1 serves a request at 2 s, and then times out. `replies` are (sent, node, error)."""
    run = HealthRun(events=[stalled()] if events is None else events, **options)
    run.read(2000)
    for since, until in timeouts:
        run.read(since, until, error)
    for at, node, refusal in replies:
        run.read(at, error=refusal, node=node)
    run.finish(final_read=False).read(FINAL_MS + 1, node="n3")  # n1 would have recovered
    return run


SLOW = {"max_recovery_s": 10}
REQUESTS = table(
    silent_for_5_s=({}, INVALID),
    silent_for_less=({"timeouts": series(3000, 7999)}, VALID),
    three_timeouts=({"timeouts": series(3000, 9000, 2000)}, INVALID),
    two_timeouts=({"timeouts": [*series(3000, 9000, 3000), (20_000, 21_000)]}, VALID),
    requests_1_s_apart=({"timeouts": [(3000, 4000), *series(5000, 8000)]}, INVALID),
    requests_further_apart=({"timeouts": [(3000, 4000), *series(5001, 8000)]}, VALID),
    timeouts_of_750_ms=({"timeouts": series(3000, 8000, 750)}, INVALID),
    shorter_timeouts=({"timeouts": series(3000, 8000, 749)}, UNKNOWN),
    one_long_timeout=({"timeouts": [(3000, 4000), *series(4000, 8000, 500)]}, INVALID),
    an_unproven_hang_before_a_proven_one=(
        {"timeouts": [*series(3000, 8000, 500), *series(20_000, 25_000)]},
        INVALID,
    ),
    the_driver_was_silent=({"error": DRIVER_TIMED_OUT}, UNKNOWN),
    timed_out=({"error": "request timed out"}, INVALID),
    deadline_exceeded=({"error": "DEADLINE_EXCEEDED"}, INVALID),
    other_errors=({"error": "no quorum"}, VALID),
    a_reply_before_the_first_request=({"replies": [(2999, "n1", "no quorum")]}, INVALID),
    a_reply_during_the_first_request=({"replies": [(3000, "n1", "no quorum")]}, VALID),
    a_reply_of_another_node=({"replies": [(5500, "n2", "no quorum")]}, INVALID),
    a_fault_after_5_s=({"faults": [("slow", 8000, 9000)]}, INVALID),
    a_fault_within_5_s=({"faults": [("slow", 7999, 9000)]}, VALID),
    served_after_a_fault=({"faults": [("slow", 1000, 2000)]}, INVALID),
    not_served_since_a_fault=({"faults": [("slow", 1000, 2001)]}, VALID),
    only_refused_since_a_fault=(
        {"faults": [("slow", 1000, 2001)], "replies": [(2500, "n1", "loading")]},
        VALID,
    ),
    stalled_for_a_tenth=({"events": [stalled((4000, 4500))]}, UNKNOWN),
    stalled_for_less=({"events": [stalled((4000, 4499))]}, INVALID),
    stalled_mostly_before=({"events": [stalled((2100, 3499))]}, INVALID),
    stalled_mostly_afterwards=({"events": [stalled((7501, 9000))]}, INVALID),
    no_access_for_a_tenth=({"events": [stalled(), blind(4000, 4500)]}, UNKNOWN),
    no_access_for_less=({"events": [stalled(), blind(4000, 4499)]}, INVALID),
    max_recovery_does_not_shorten=({"max_recovery_s": 1, "timeouts": series(3000, 7999)}, VALID),
    max_recovery_of_5_s_changes_nothing=({"max_recovery_s": 5}, INVALID),
    lasts_for_max_recovery=({**SLOW, "timeouts": series(3000, 13_000)}, INVALID),
    no_end_is_seen=({**SLOW, "timeouts": series(3000, 12_999)}, UNKNOWN),
    ends_at_max_recovery=({**SLOW, "replies": [(12_999, "n1", None)]}, VALID),
    ends_later=({**SLOW, "replies": [(13_000, "n1", None)]}, UNKNOWN),
    ends_with_an_error=({**SLOW, "replies": [(9000, "n1", "loading")]}, UNKNOWN),
    only_another_node_serves=({**SLOW, "replies": [(9000, "n2", None)]}, UNKNOWN),
    ends_before_a_fault=(
        {**SLOW, "replies": [(8999, "n1", None)], "faults": [("slow", 9000, 9500)]},
        VALID,
    ),
    ends_after_a_fault=(
        {**SLOW, "replies": [(9000, "n1", None)], "faults": [("slow", 9000, 9500)]},
        UNKNOWN,
    ),
)


@pytest.mark.parametrize(("options", "code"), **REQUESTS)
def test_unanswered_requests(options, code):
    hang(**options).assert_result("responsive", code)


def recovery(replied_at=10_000, *events, **options):
    """n1 times out from 3 s to 10 s, and then serves again."""
    replies = [(replied_at, "n1", None)] if replied_at else []
    return hang(series(3000, 10_000), replies=replies, events=[stalled(), *events], **options)


RESUMES = roles((0, "n1", "primary"), (3000, "n1", None), (10_500, "n1", "primary"))
RECOVERIES = table(
    by_itself=(recovery(), VALID),
    much_later=(recovery(50_000), VALID),
    never=(recovery(None), INVALID),
    beyond_the_users_limit=(recovery(max_recovery_s=6), INVALID),
    beyond_a_limit_below_the_default=(recovery(max_recovery_s=1), INVALID),
    when_the_clients_stopped=(
        hang(series(50_000, 60_000), replies=[(FINAL_MS + 5, "n1", None)]),
        INVALID,
    ),
    after_a_fault=(recovery(12_000, faults=[("slow", 10_500, 11_000)]), INVALID),
    after_its_demotion=(recovery(12_000, primaries((9500, "n2"))), INVALID),
    long_after_its_demotion=(recovery(12_000, primaries((5000, "n2"))), VALID),
    before_its_demotion=(recovery(10_000, primaries((11_000, "n2"))), VALID),
    in_its_old_role=(recovery(None, primaries((9500, "n2")), RESUMES), VALID),
    in_the_final_comparison=(
        recovery(None, ReplicasCompared(primary="n2", replicas=["n1"], held=1)),
        VALID,
    ),
    not_in_that_comparison=(
        recovery(None, ReplicasCompared(primary="n2", replicas=["n3"], held=1)),
        INVALID,
    ),
)


@pytest.mark.parametrize(("run", "code"), **RECOVERIES)
def test_a_hang_that_ends_by_itself_fails_only_the_users_limit(run, code):
    verdict = run.assert_result("responsive", code)
    assert verdict.evidence.get("recovered_after_s") == (7 if code == VALID else None)


def test_the_output_states_how_long_a_recovery_took():
    results = recovery().judge()
    assert results.claims["responsive"].brief == "recovered by itself after 7.0 s"
    assert any("for 7.0 s" in each and "--max-recovery" in each for each in results.warnings)


STRICT = {"max_recovery_s": 5}
ROLE_QUERIES = table(
    silent_for_5_s=("replica", 8000, STRICT, INVALID),
    silent_for_less=("replica", 7999, STRICT, VALID),
    returns_by_itself=("replica", 30_000, {}, VALID),
    silent_until_healing=("replica", None, {}, INVALID),
    a_primary_is_checked_by_its_clients=("primary", 8000, {}, VALID),
    a_fault_before_the_last_poll=("replica", None, {"faults": [("slow", 1000, 2000)]}, INVALID),
    a_fault_near_the_last_poll=("replica", None, {"faults": [("slow", 1000, 2001)]}, VALID),
    returns_within_max_recovery=("replica", 12_999, SLOW, VALID),
    returns_at_max_recovery=("replica", 13_000, SLOW, INVALID),
    returns_before_a_fault=("replica", 9000, {**SLOW, "faults": [("slow", 9000, 9500)]}, VALID),
    returns_after_a_fault=("replica", 9001, {**SLOW, "faults": [("slow", 9000, 9500)]}, UNKNOWN),
)


@pytest.mark.parametrize(("role", "back_at", "options", "code"), **ROLE_QUERIES)
def test_unanswered_role_queries(role, back_at, options, code):
    changes = [(0, "n2", role), (3000, "n2", None), *([(back_at, "n2", role)] if back_at else [])]
    run = hang(timeouts=(), events=[stalled(), roles(*changes)], **options)
    run.assert_result("responsive", code)


def exit_at(at, node="n1"):
    return ProcessEnded(process=node, what="was killed", code=-9, at=at and at * MS)


RECOVERS = {"replies": [(9000, "n1", None)], **STRICT}
EXITS = table(
    of_another_node=([exit_at(4000, "n2")], {}, "local", INVALID),
    at_an_unknown_time=([exit_at(None)], RECOVERS, "local", VALID),
    before_the_last_reply=([exit_at(2000)], {}, "local", INVALID),
    after_the_last_request_that_succeeded=([exit_at(2001)], RECOVERS, "local", VALID),
    within_5_s=([exit_at(7999)], RECOVERS, "local", VALID),
    after_5_s=([exit_at(8000)], {}, "local", UNKNOWN),
    before_the_next_reply=([exit_at(9000)], RECOVERS, "local", UNKNOWN),
    after_the_next_reply=([exit_at(9001)], RECOVERS, "local", INVALID),
    after_a_reply_of_another_node=(
        [exit_at(9001)],
        {"replies": [(9000, "n2", None)]},
        "local",
        UNKNOWN,
    ),
    perhaps_noticed_only_after_a_restart=([exit_at(9001)], RECOVERS, "kubernetes", UNKNOWN),
    during_the_silence_and_later=([exit_at(9001), exit_at(4000)], RECOVERS, "local", VALID),
)


@pytest.mark.parametrize(("exits", "options", "environment", "code"), **EXITS)
def test_an_exit_excuses_only_a_silence_that_it_may_explain(exits, options, environment, code):
    run = hang(events=[stalled(), *exits], **options)
    run.record = replace(run.record, environment=EnvironmentInfo(environment=environment))
    run.assert_result("responsive", code, coverage=UNKNOWN, crashes=UNKNOWN)


@pytest.mark.parametrize(("exited", "code"), [(1000, VALID), (8999, UNKNOWN), (9000, INVALID)])
def test_a_replica_that_reported_its_role_again_had_not_exited(exited, code):
    changes = roles((0, "n2", "replica"), (3000, "n2", None), (9000, "n2", "replica"))
    run = hang(timeouts=(), events=[stalled(), changes, exit_at(exited, "n2")], **STRICT)
    run.record = replace(run.record, environment=EnvironmentInfo(environment="local"))
    run.assert_result("responsive", code, coverage=UNKNOWN, crashes=UNKNOWN)


@pytest.mark.parametrize(
    ("environment", "events", "code"),
    [("local", [stalled()], INVALID), ("local", [], VALID), ("external", [stalled()], VALID)],
)
def test_hangs_are_checked_only_if_other_causes_can_be_excluded(environment, events, code):
    run = hang(events=events)
    run.record = replace(run.record, environment=EnvironmentInfo(environment=environment))
    results = run.judge()
    assert (results.exit_code, "responsive" in results.claims) == (code, code == INVALID)
