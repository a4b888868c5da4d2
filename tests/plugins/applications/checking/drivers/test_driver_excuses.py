"""When the retry of a client library is proven, harmless or unknown for `driver`."""

from harness.plugins.applications.history.application import DriverCall, DriverCalled
from tests.support.application.judged_runs import (
    NO_REPLY,
    ApplicationRun,
    ns,
)
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, table

INCREMENT, ADD = "INCRBY k 7", "SADD k 7"


def judge(sent, command, *, whole=True, **outcome):
    """Check one call of `command`, given the (command, reply) pairs that reached the server."""
    run = ApplicationRun("counter", driver="redis-py")
    run.traffic["whole"] = whole
    for number, (line, reply) in enumerate(sent):
        run.send(100 + 10 * number, line, reply)
    calls = [DriverCall(0, ns(0.1), command.split(), ns(1), **outcome)] if command else []
    run.event(61_900, DriverCalled(calls=calls))
    return run.judge()


RETRY = [(INCREMENT, NO_REPLY), (INCREMENT, 7)]
TWICE = [(INCREMENT, 7), (INCREMENT, 14)]
OTHERS = [("INCRBY k 3", NO_REPLY), ("INCRBY k 4", NO_REPLY)]


@table(
    ("sent", "command", "options", "expected"),
    {
        "a retry that took effect once": ([*RETRY, ("GET k", "7")], INCREMENT, {"value": 7}, VALID),
        "a retry that took effect twice": (
            [*RETRY, ("GET k", "14")],
            INCREMENT,
            {"value": 7},
            INVALID,
        ),
        "other calls explain the value": (
            [*OTHERS, *RETRY, ("GET k", "14")],
            INCREMENT,
            {"value": 7},
            UNKNOWN,
        ),
        "twice, and then an error": (TWICE, INCREMENT, {"error": "gone"}, INVALID),
        "twice, in incomplete traffic": (TWICE, INCREMENT, {"value": 14, "whole": False}, INVALID),
        "once, and then an error": (TWICE[:1], INCREMENT, {"error": "gone"}, VALID),
        "a reply that denies the effect": ([(ADD, 1), (ADD, 0)], ADD, {"value": 0}, INVALID),
        "the reply of the first attempt": ([(ADD, 1), (ADD, 0)], ADD, {"value": 1}, VALID),
        "an invented reply": (TWICE[:1], INCREMENT, {"value": 8}, INVALID),
        "an invented reply in incomplete traffic": (
            TWICE[:1],
            INCREMENT,
            {"value": 8, "whole": False},
            UNKNOWN,
        ),
        "no call": ([], "", {}, UNKNOWN),
    },
)
def test_only_a_proven_second_effect_or_wrong_reply_is_a_violation(
    sent, command, options, expected
):
    assert_exit_code(judge(sent, command, **options), "driver", expected)


@table(
    ("command", "replies", "expected"),
    {"an increment": (INCREMENT, (7, 7), UNKNOWN), "an idempotent call": (ADD, (1, 1), VALID)},
)
def test_a_retry_after_a_lost_write_is_unproven(command, replies, expected):
    run = ApplicationRun("counter", driver="redis-py", may_lose=("k",))
    run.send(9000, command, replies[0])
    run.fail_over(10_000, lost=1)
    run.send(11_000, command, replies[1])
    run.event(
        61_900, DriverCalled(calls=[DriverCall(0, ns(9), command.split(), ns(12), replies[1])])
    )
    assert_exit_code(run.judge(), "driver", expected)
