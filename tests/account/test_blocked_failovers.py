"""The stages of a blocked failover, and the failures that explain "Longest outage"."""

import pytest
from msgspec.structs import replace

from harness.account.blocked_failovers import LOSS_WARNING, blocked_failover
from harness.account.kept_writes import KeptWriteGap
from harness.checkers.health.longest_outage import FIELD, longest_outage_results, outage_evidence
from harness.history.event_types.elections import FailoverBlocked
from harness.history.events import operations
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.history.results import Verdict
from targets.replicated import failover_conditions as conditions

S = 10**9
TIMEOUT = conditions.DOWN_AFTER.timeout(30_000)
PRIORITY = conditions.PRIORITY.obstacle()
NO_REPLICA = conditions.NO_REPLICA.obstacle()
QUORUM = conditions.QUORUM.obstacle(connected=2, known=3, quorum=3, majority=2)


def period(since_s, until_s, *obstacles, primary="n1", is_stale=False):
    return FailoverBlocked(
        primary=primary,
        since=int(since_s * S),
        until=int(until_s * S),
        obstacles=obstacles,
        has_stale_replica=is_stale,
    )


def explain(outage_s, *periods):
    ops = [op for i, each in enumerate(periods) for op in operations(each, None, 2 * i, 99 * S)]
    return blocked_failover(Recorded(History(ops)), 0, int(outage_s * S), ["n1", "n4"])


def test_stages_are_in_order_and_a_brief_one_interrupts_none():
    found = explain(
        9,
        period(0, 2, NO_REPLICA),
        period(2, 5, PRIORITY),
        period(5, 5.4, QUORUM, is_stale=True),
        period(5.4, 12, PRIORITY),
    )
    stages = [(each.seconds, each.obstacles) for each in found.stages]
    assert stages == [(2.0, (NO_REPLICA,)), (6.6, (PRIORITY,))]
    assert (found.options, found.may_lose_writes) == ({"replica-priority": "100"}, False)


@pytest.mark.parametrize(
    ("outage_s", "timeout_s", "is_explained"), [(2.9, 2.8, False), (3, 1.6, True), (4, 1.9, False)]
)
def test_a_timeout_is_named_if_it_took_most_of_a_long_outage(outage_s, timeout_s, is_explained):
    assert (explain(outage_s, period(0, timeout_s, TIMEOUT)) is not None) is is_explained


def test_options_are_offered_only_if_they_remove_every_obstacle():
    assert explain(5, period(0, 5, QUORUM, PRIORITY)).options.keys() == {
        "quorum",
        "replica-priority",
    }
    assert explain(5, period(0, 5, QUORUM, NO_REPLICA)).options == {}


def test_another_primary_or_another_time_explains_nothing():
    assert explain(5, period(0, 5, PRIORITY, primary="n2"), period(6, 9, PRIORITY)) is None


@pytest.mark.parametrize(
    ("at_s", "is_explained"), [(1, False), (4, False), (5.2, True), (7, False), (9, False)]
)
def test_only_failures_during_half_of_the_outage_explain_it(at_s, is_explained):
    evidence = outage_evidence(
        KeptWriteGap("s2", 5 * 10**9, 8 * 10**9, False, False), lists_losses=True
    )
    evidence[FIELD] = {"at_s": at_s, "seconds": 1.7, "error": "READONLY", "monitors_reason": None}
    checks = {"availability": Verdict(valid=True, why="", evidence=evidence)}
    (result,) = longest_outage_results(checks)
    assert result.text == "3.0 s in s2" + '; most common error: "READONLY"' * is_explained


def test_a_timeout_beside_an_obstacle_still_blocks():
    assert explain(5, period(0, 5, TIMEOUT, PRIORITY)).blocks is True


@pytest.mark.parametrize(
    ("periods", "verb"),
    [
        ([period(0, 5, TIMEOUT)], "delayed"),
        ([period(0, 2, TIMEOUT), period(2, 5, PRIORITY)], "blocked"),
    ],
)
def test_a_timeout_alone_only_delays(periods, verb):
    assert explain(5, *periods).explanation.startswith(f"the failover of n1 was {verb}: for ")


@pytest.mark.parametrize("is_stale", [False, True])
def test_the_remedy_names_its_options_and_warns_of_a_stale_replica(is_stale):
    found = explain(5, period(0, 2, PRIORITY), period(2, 5, PRIORITY, is_stale=is_stale))
    warning = f"; the failover {LOSS_WARNING}" if is_stale else ""
    remedy = f"{PRIORITY.remedy} (--option replica-priority=100){warning}; {PRIORITY.safe_steps}"
    assert str(found) == f"{found.explanation}. Remedy: {remedy}"


def test_an_obstacle_without_a_remedy_advises_nothing():
    found = explain(5, period(0, 5, replace(NO_REPLICA, remedy=""), is_stale=True))
    assert (found.remedy, str(found)) == ("", found.explanation)


@pytest.mark.parametrize(("since_s", "until_s"), [(-9, -1), (6, 9)])
def test_a_period_outside_the_outage_changes_no_stage(since_s, until_s):
    found = explain(5, period(0, 5, PRIORITY), period(since_s, until_s, PRIORITY, is_stale=True))
    assert ([each.seconds for each in found.stages], found.may_lose_writes) == ([5.0], False)


def test_a_stage_needs_a_second_within_the_outage():
    assert explain(5, period(4.5, 9, PRIORITY)) is None


def test_a_blocked_primary_outweighs_one_that_only_timed_out():
    other = period(0, 5, TIMEOUT, primary="n4", is_stale=True)
    found = explain(5, period(0, 5, PRIORITY), other)
    assert ([each.primary for each in found.stages], found.may_lose_writes) == (["n1"], False)


def test_the_remedy_skips_an_obstacle_that_has_none():
    found = explain(5, period(0, 5, replace(QUORUM, remedy="", options={}), PRIORITY))
    assert found.remedy == f"{PRIORITY.remedy}; {PRIORITY.safe_steps}"


@pytest.mark.parametrize(
    ("condition", "warning"),
    [
        (conditions.VALIDITY, "even an empty replica"),
        (conditions.CLUSTER_MAJORITY, "only with a replica that was in sync"),
        (conditions.SENTINEL_MAJORITY, "one Sentinel at a time"),
    ],
)
def test_a_risky_remedy_has_its_warning_even_without_options(condition, warning):
    values = dict.fromkeys(("period", "factor", "running", "connected", "known", "majority"), 1)
    assert (
        warning
        in explain(5, period(0, 5, condition.obstacle(offers_option=False, **values))).remedy
    )
