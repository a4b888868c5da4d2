"""When repeated errors or a missing reply fail `stuck`. The fault lasts from 10 to 11 s."""

from harness.history.event_types.observations import HALF_OPEN, Stall, StallsSeen
from harness.plugins.applications.history import client_activity
from harness.plugins.applications.history.client_activity import (
    CONNECTING,
    HANGING_ELSEWHERE,
    REFUSED,
    ErrorStreak,
    unobserved_attempts,
)
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def streak(*times, code="NOSCRIPT", node="n1", repeats=2, success_node="n1", **seconds):
    """Return failures at the given times of a command that last succeeded at 9 s."""
    seconds = {"success_time": 9, "ended": 30, **seconds}
    return ErrorStreak(
        code=code,
        node=node,
        command="EVALSHA",
        times=[*map(ns, times or (11, 20))],
        count=5,
        repeats=repeats,
        success_node=success_node,
        **{name: ns(value) for name, value in seconds.items()},
    )


WRONG_NODE = "ASK", "MOVED", "READONLY", "REDIRECT", REFUSED, CONNECTING


@table(
    ("errors", "expected"),
    {
        "3 s of errors": (streak(11, 14), "failed"),
        "less than 3 s": (streak(11, 13.999), "passed"),
        "3 s, partly during the fault": (streak(10.5, 11, 13.5), "passed"),
        "1 s, until 2 s before the exit": (streak(37, 38, ended=None), "possible"),
        "less than 1 s": (streak(37.001, 38, ended=None), "passed"),
        "1 s, which ends earlier": (streak(36, 37.999, ended=None), "passed"),
        "1 s, and then a success": (streak(37, 38, ended=39), "passed"),
        "a pool that discards old connections": (streak(repeats=1), "possible"),
        "a command that never worked": (streak(success_node=None), "possible"),
        "a success 1 s after the fault": (streak(13, 20, success_time=12), "failed"),
        "a later success": (streak(13, 20, success_time=12.001), "possible"),
        "on a connection from before the fault": (
            streak(14, 20, success_time=13, opened=5),
            "failed",
        ),
        "errors that began with the fault": (streak(10, 11, 20), "failed"),
        "errors that began before the fault": (streak(9.999, 11, 20), "passed"),
        "a group that may have been deleted": (streak(code="NOGROUP"), "possible"),
        "a function that may have been deleted": (streak(code="Function not found"), "possible"),
        "a success on another node": (streak(success_node="n2"), "failed"),
        **{
            f"{code} from a node that never worked": (
                streak(code=code, success_node="n2", longest_wait=20),
                "possible",
            )
            for code in WRONG_NODE
        },
        "READONLY from the node that worked": (streak(code="READONLY"), "failed"),
        "a connection to the primary": (streak(code="READONLY", opened=5), "failed"),
        "a connection to a replica": (streak(code="READONLY", node="n2", opened=5), "passed"),
        "a connect timeout of 10.5 s": (streak(code=CONNECTING, longest_wait=10.5), "possible"),
        "a longer connect timeout": (streak(code=CONNECTING, longest_wait=10.501), "failed"),
    },
)
def test_errors_fail_only_if_a_fault_began_them_and_they_lasted(errors, expected):
    assert_result(ClientRun({"streaks": [errors]}), "stuck", expected)


@table(
    ("sent", "closed", "last_success", "ended", "expected"),
    {
        "a hang until 1 s before the exit": (10.5, 39, 10.5, None, "failed"),
        "a hang that ends earlier": (10.5, 38.999, 10.5, None, "possible"),
        "other commands succeed": (10.5, 40, 10.501, None, "possible"),
        "the command succeeds elsewhere": (10.5, 40, 10.5, 12, "passed"),
        "5.25 s after the fault": (10.5, 16.25, 10.5, None, "possible"),
        "less than 5.25 s": (10.5, 16.249, 10.5, None, "passed"),
        "sent before the fault": (9, 40, 9, None, "failed"),
        "sent long after the fault": (12.001, 40, 12, None, "passed"),
    },
)
def test_a_hang_fails_only_if_the_application_stopped_working(
    sent, closed, last_success, ended, expected
):
    hang = streak(sent, closed, code=client_activity.NO_REPLY, ended=ended)
    assert_result(
        ClientRun({"streaks": [hang], "last_success": ns(last_success)}), "stuck", expected
    )


@table(
    ("limit_s", "ended", "expected"),
    {
        "at the deadline": (9, 30, "failed"),
        "ended within the deadline": (9.001, 30, "possible"),
        "no success afterwards": (9.001, None, "unknown"),
    },
)
def test_max_recovery_extends_the_deadline(limit_s, ended, expected):
    run = ClientRun({"streaks": [streak(11, 20, ended=ended)]}, max_recovery_s=limit_s)
    assert_result(run, "stuck", expected)


@table(
    ("since", "until", "expected"),
    {
        "as long as the excess": (12, 14, "unknown"),
        "shorter": (12, 13.9, "failed"),
        "after the errors": (16, 19, "failed"),
    },
)
def test_a_stall_of_the_machine_excuses_a_missed_deadline(since, until, expected):
    run = ClientRun({"streaks": [streak(11, 16)]})
    run.event(61_900, StallsSeen(stalls=[Stall(ns(since), ns(until))]))
    assert_result(run, "stuck", expected)


@table(
    ("where", "since", "until", "expected"),
    {
        "refusals for 3 s": ("n1", 10, 14, "unknown"),
        "refusals for less": ("n1", 10, 13.999, "passed"),
        "half-open for the last 5.25 s": (f"n1{HALF_OPEN}", 34.75, None, "unknown"),
        "half-open for less": (f"n1{HALF_OPEN}", 34.751, None, "passed"),
        "half-open, and then closed": (f"n1{HALF_OPEN}", 10, 39, "passed"),
        "hanging for 10.5 s": (f"n2{HANGING_ELSEWHERE}", 11, 21.5, "unknown"),
        "hanging for less": (f"n2{HANGING_ELSEWHERE}", 11, 21.499, "passed"),
    },
)
def test_unobserved_attempts_matter_if_they_can_contain_a_proof(where, since, until, expected):
    run = ClientRun()
    run.event(61_900, unobserved_attempts(where, ns(since), ns(until)))
    assert_result(run, "stuck", expected)


@table(
    ("errors", "ttl_s", "expected"),
    {
        "3 s beyond the cache time": (streak(16, 19, code=REFUSED), 5, "failed"),
        "within the cache time": (streak(11, 16, 18.999, code=REFUSED), 5, "passed"),
        "within it until the exit": (streak(11, 39, code=REFUSED, ended=None), 30, "unknown"),
        "an error that any node returns": (streak(11, 39, ended=None), 30, "passed"),
    },
)
def test_a_client_may_cache_an_address_for_the_dns_ttl(errors, ttl_s, expected):
    run = ClientRun({"streaks": [errors]}, dns_ttl_s=ttl_s)
    run.fail_over(11_000)
    assert_result(run, "stuck", expected)


def test_errors_without_a_fault_pass():
    assert_result(ClientRun({"streaks": [streak()]}, outage=None), "stuck", "passed")


def test_incomplete_traffic_proves_no_failure():
    assert_result(ClientRun({"streaks": [streak()], "whole": False}), "stuck", "unknown")
