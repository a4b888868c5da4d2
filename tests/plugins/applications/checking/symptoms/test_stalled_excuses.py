"""When waiting items fail `stalled`. The fault lasts from 10 to 11 s."""

from harness.plugins.applications.history.client_activity import (
    CommandActivity,
    ItemSummary,
    QueueActivity,
)
from tests.support.application.judged_runs import ClientRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def queue(command="BLPOP", *, attempts=3, waiting=2, added=2, group=None, left=None, **seconds):
    """Return a queue whose consumer stopped at the fault. Items arrived until 30 s."""
    seconds = {"last": 10, "interrupted": 10, "oldest": 11, "last_added": 30, **seconds}
    return QueueActivity(
        key="jobs",
        command=command,
        attempts=attempts,
        waiting=waiting,
        added=added,
        group=group,
        left=left,
        **{name: ns(value) for name, value in seconds.items()},
    )


def hung(until=40, **fields):
    return queue(interrupted=None, hung_since=10, hung_until=until, **fields)


@table(
    ("activity", "expected"),
    {
        "two waiting items": (queue(), "failed"),
        "one waiting item": (queue(waiting=1), "possible"),
        "too few attempts": (queue(attempts=2), "possible"),
        "never interrupted": (queue(interrupted=None), "possible"),
        "stopped before the fault": (queue(last=9, interrupted=9.999), "passed"),
        "stopped long after the fault": (queue(last=12.001, interrupted=13), "passed"),
        "an item waited for 3 s": (queue(oldest=37), "failed"),
        "an item waited for less": (queue(oldest=37.001), "passed"),
        "the items were deleted soon": (queue(deleted=13.999), "passed"),
        "a script may have consumed them": (queue(untraced=37.001), "passed"),
        "twice its usual pause": (queue(pause=14.5), "failed"),
        "less than that": (queue(pause=14.501), "passed"),
        "resumed within a long backoff": (queue(resumed=21.499), "possible"),
        "resumed after it": (queue(resumed=21.5), "failed"),
        "needed after a retry loop's sleep": (queue(last_added=15.25), "failed"),
        "needed only during that sleep": (queue(last_added=15.249), "possible"),
        "about as slow as before": (queue(comeback=14), "possible"),
        "a backlog of ten": (queue(last_added=11, waiting=12), "failed"),
        "a backlog of nine": (queue(last_added=11, waiting=11), "possible"),
        "a backlog that is only read": (queue("ZRANGE", last_added=11, waiting=12), "possible"),
        "a backlog after 0.5 s of retries": (
            queue(last_added=11, waiting=12, retried=0.5),
            "possible",
        ),
        "a backlog after fewer retries": (
            queue(last_added=11, waiting=12, retried=0.499),
            "failed",
        ),
        "a pop that hung for 5.25 s": (hung(16.25), "failed"),
        "a pop that hung for less": (hung(16.249), "possible"),
        "a pop within its own timeout": (hung(timeout=24.751), "possible"),
        "a hanging pop and one item": (hung(waiting=1), "possible"),
        "a hanging pop and one item at the end": (hung(waiting=1, left=True), "failed"),
        "a group that stopped": (queue(group="g", last=9), "possible"),
        "a group that stopped earlier": (queue(group="g", last=8.999), "passed"),
    },
)
def test_a_consumer_fails_only_if_a_fault_stopped_it_while_it_was_needed(activity, expected):
    assert_result(ClientRun({"queues": [activity]}), "stalled", expected)


@table(
    ("first", "last", "source", "expected"),
    {
        "a script that pops": (1, 10, "return redis.call('LPOP', KEYS[1])", "unknown"),
        "a script that only writes": (1, 10, "return redis.call('INCR', KEYS[1])", "possible"),
        "a script of unknown source": (1, 10, None, "unknown"),
        "regular for 3 pauses": (7, 10, None, "unknown"),
        "regular for less": (7.001, 10, None, "passed"),
        "stopped 2 pauses before the fault": (1, 8, None, "unknown"),
        "stopped earlier": (1, 7.999, None, "passed"),
    },
)
def test_an_untraced_script_that_stops_may_hide_a_stall(first, last, source, expected):
    command = CommandActivity(command="EVALSHA abc", first=ns(first), last=ns(last), pause=ns(1))
    items = ItemSummary(untraced=ns(last), never_traced=["abcdef"])
    run = ClientRun({"commands": [command], "items": items})
    run.traffic["scripts"] = {"abcdef": source} if source else {}
    assert_result(run, "stalled", expected)
