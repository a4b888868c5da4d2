"""When a lost subscription fails `resubscribed`. The fault lasts from 10 to 11 s."""

from harness.plugins.applications.history.client_activity import SubscriptionGap
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def gap(cause="dropped", *, missed=2, may_recover=False, **seconds):
    seconds = {"since": 10, "last_missed": 30, **seconds}
    return SubscriptionGap(
        command="SUBSCRIBE",
        channel="news",
        cause=cause,
        missed=missed,
        may_recover=may_recover,
        **{name: ns(value) for name, value in seconds.items()},
    )


EARLIER = gap(since=1, renewed=9, missed=0, last_missed=None)


@table(
    ("gaps", "expected"),
    {
        "two missed messages": ([gap()], "failed"),
        "one missed message": ([gap(missed=1)], "possible"),
        "closed by the client": ([gap("closed")], "possible"),
        "read in other replies": ([gap(may_recover=True)], "possible"),
        "dropped before the fault": ([gap(since=9.999)], "passed"),
        "dropped 1 s after the fault": ([gap(since=12)], "failed"),
        "dropped later": ([gap(since=12.001)], "passed"),
        "silent since before the fault": ([gap("silent", since=9)], "failed"),
        "renewed within 3 s": ([gap(renewed=13.999, last_missed=13)], "passed"),
        "renewed after 3 s": ([gap(renewed=14, last_missed=13)], "possible"),
        "silent for less than 5.25 s": ([gap("silent", renewed=16.249, last_missed=13)], "passed"),
        "silent for 5.25 s": ([gap("silent", renewed=16.25, last_missed=13)], "possible"),
        "renewed within a long backoff": ([gap(renewed=21.499, last_missed=21)], "possible"),
        "renewed after it": ([gap(renewed=21.5, last_missed=21)], "failed"),
        "missed after a retry loop's sleep": ([gap(last_missed=15.25)], "failed"),
        "missed during that sleep": ([gap(last_missed=15.249)], "possible"),
        "1.5 times as slow as before": ([EARLIER, gap(last_missed=22)], "failed"),
        "about as slow as before": ([EARLIER, gap(last_missed=21.999)], "possible"),
    },
)
def test_a_gap_fails_only_if_it_lost_messages_for_too_long(gaps, expected):
    assert_result(ClientRun({"gaps": gaps}), "resubscribed", expected)


@table(
    ("healed", "renewed", "expected"),
    {
        "as long as the outage": (14, 18, "possible"),
        "less than the outage": (14, 17.999, "passed"),
        "the maximum": (20, 25.25, "possible"),
        "less than the maximum": (20, 25.249, "passed"),
    },
)
def test_a_long_outage_extends_the_grace_period(healed, renewed, expected):
    run = ClientRun({"gaps": [gap(renewed=renewed, last_missed=13)]}, outage=(10, healed))
    assert_result(run, "resubscribed", expected)


@table(("renewed", "expected"), {"2 s before": (38, "possible"), "later": (38.001, "failed")})
def test_a_renewal_just_before_the_exit_may_be_part_of_the_shutdown(renewed, expected):
    run = ClientRun({"gaps": [gap(since=30, renewed=renewed, last_missed=37)]}, outage=(30, 31))
    assert_result(run, "resubscribed", expected)


@table(("outage", "expected"), {"with a fault": ((10, 11), "unknown"), "without": (None, "passed")})
def test_a_recording_without_a_ledger_cannot_pass_a_fault(outage, expected):
    assert_result(ClientRun({"items": None}, outage=outage), "resubscribed", expected)
