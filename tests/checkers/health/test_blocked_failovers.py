"""The checks name what blocked a failover, and its remedy. n1 is down from 10 s to 30 s."""

import pytest
from msgspec.structs import replace

from harness.checkers.health.availability import Availability
from harness.checkers.health.available_time import low_availability_warning
from harness.checkers.health.failover import _automatic_failovers
from harness.checkers.health.longest_outage import blocked_failover_of, longest_outage_results
from harness.history.event_types.elections import (
    FailoverAwaited,
    FailoverBlocked,
    FailoverStatus,
    FailoverTiming,
)
from harness.history.events import Primaries, SlotsSeen
from targets.replicated import failover_conditions as conditions
from tests.support.health_runs import HealthRun
from tests.support.short_runs import ShortRun, call, event

S = 10**9
TIMEOUT, PRIORITY = conditions.DOWN_AFTER.timeout(30_000), conditions.PRIORITY.obstacle()
REASON = "no votes"

HALVES = SlotsSeen(owners={"n1": "0-8191=s1 8192-16383=s2"})


def key_in_half(op):
    """The key 0 belongs to s1, and the key 1 to s2."""
    return ["ba"[op.value[0]]]


def blocked(obstacle, since_s=10, until_s=30, primary="n1"):
    times = {"since": since_s * S, "until": until_s * S}
    return FailoverBlocked(primary=primary, obstacles=(obstacle,), **times)


def checks_with(*periods, excused=None, reason=REASON, **spec):
    wait = FailoverAwaited(
        primary="n1",
        since=10 * S,
        until=30 * S,
        timing=FailoverTiming(expected_ms=3000, retry_ms=5000),
        status=FailoverStatus(reason=reason),
        excused=excused,
    )
    run = HealthRun(
        asked={"fails_over": True},
        faults=[("kill", 10_000, 30_000, {"node": "n1"})],
        events=[wait, Primaries(changes=[(0, "s1", "n1")]), *periods],
        **spec,
    )
    for at in range(9_500, 31_000, 500):
        run.write(at, error="refused" if 10_000 <= at < 30_000 else None)
    return run.finish().judge().claims


def test_an_overdue_failover_names_its_obstacle_but_not_the_usual_timeout():
    checks = checks_with(blocked(TIMEOUT, 10, 12), blocked(PRIORITY, 12, 30))
    why = checks["fails-over"].why
    assert f": for 18.0 s, {PRIORITY.text}; " in why
    assert f"; the remedy is to {PRIORITY.remedy}" in why
    assert TIMEOUT.text not in why
    assert blocked_failover_of({"fails-over": checks["fails-over"]}).blocks is True


def test_an_obstacle_without_a_remedy_advises_nothing():
    checks = checks_with(blocked(replace(PRIORITY, remedy="", options={})))
    assert "remedy" not in checks["fails-over"].why + low_availability_warning(
        checks["availability"]
    )


def test_the_overdue_failover_outweighs_the_longest_outage():
    checks = checks_with(blocked(TIMEOUT))
    checks["fails-over"] = checks_with(blocked(PRIORITY))["fails-over"]
    assert blocked_failover_of(checks).blocks is True
    assert blocked_failover_of({}) is None


def test_the_monitors_reason_says_more_than_a_timeout():
    why = checks_with(blocked(TIMEOUT))["fails-over"].why
    assert (REASON in why, "remedy" in why) == (True, False)


def test_an_excused_outage_names_its_obstacle():
    checks = checks_with(blocked(PRIORITY), excused="no-candidate")
    assert f"(for 20.0 s, {PRIORITY.text})" in checks["fails-over"].why
    assert blocked_failover_of(checks).blocks is True


@pytest.mark.parametrize(("limit_s", "is_named"), [(5, True), (50, False)])
def test_only_an_exceeded_limit_names_the_obstacle(limit_s, is_named):
    check = checks_with(blocked(PRIORITY), max_unavailable_s=limit_s)["availability"]
    assert (PRIORITY.text in check.why) is is_named


@pytest.mark.parametrize(
    ("periods", "has_obstacle", "has_reason"),
    [
        ([blocked(PRIORITY)], True, False),
        ([blocked(PRIORITY, 40, 50)], False, False),
        ([], False, True),
    ],
    ids=["blocked", "the conditions held", "no conditions are reported"],
)
def test_the_longest_outage_quotes_the_monitors_only_without_conditions(
    periods, has_obstacle, has_reason
):
    checks = checks_with(*periods)
    (result,) = longest_outage_results(checks)
    assert (PRIORITY.text in result.text, REASON in result.text) == (has_obstacle, has_reason)
    assert ("apply the remedy" in low_availability_warning(checks["availability"])) is has_obstacle


def test_an_excused_outage_without_a_known_reason_quotes_none():
    assert "None" not in checks_with(excused="no-candidate", reason="")["fails-over"].why


@pytest.mark.parametrize(
    ("error", "blocked_nodes", "expected"),
    [
        ("CLUSTERDOWN The cluster is down", ["n4"], ["n4"]),
        ("CLUSTERDOWN The cluster is down", ["n1", "n4"], ["n1"]),
        ("refused", ["n4"], []),
    ],
)
def test_only_a_stopped_cluster_names_another_shards_obstacle(error, blocked_nodes, expected):
    routes = Primaries(changes=[(0, "s1", "n1"), (0, "s2", "n4")])
    run = HealthRun(events=[routes, *(blocked(PRIORITY, primary=each) for each in blocked_nodes)])
    run.event(60_000, HALVES)
    for at in range(9_500, 31_000, 500):
        run.write(at, error=error if 10_000 <= at < 30_000 else None)
        run.operation(at, "add", [1, at])
    run.finish().judge()
    check = Availability(reads=frozenset({"read"}), keys_of=key_in_half).check(run.recorded)
    found = blocked_failover_of({"availability": check})
    assert [each.primary for each in (found.stages if found else ())] == expected


@pytest.mark.parametrize(("wrote", "shards"), [(True, {"s1", "s2"}), (None, set())])
def test_only_recognized_writes_have_shares_by_shard(wrote, shards):
    steps = [call(at, "add", at, key=at % 2) for at in range(4)]
    recorded = ShortRun("set", [*steps, event(60_000, HALVES)]).recorded()
    check = Availability(keys_of=key_in_half, wrote=lambda op: wrote).check(recorded)
    assert {*check.evidence.get("write_available_by_shard", ())} == shards


def test_a_wait_without_an_error_has_no_obstacle_of_another_shard():
    steps = [call(0, "add", 1), call(10_000, "add", 2, until=30_000)]
    recorded = ShortRun("set", [*steps, event(60_000, blocked(PRIORITY))]).recorded()
    assert blocked_failover_of({"availability": Availability().check(recorded)}) is None


def test_a_failover_in_a_run_without_faults_is_automatic():
    routes = Primaries(changes=[(0, "s1", "n1"), (10 * S, "s1", "n2")])
    recorded = ShortRun("set", [event(60_000, routes)]).recorded()
    assert [each.new for each in _automatic_failovers(recorded)] == ["n2"]
