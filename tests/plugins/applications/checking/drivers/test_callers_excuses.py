"""When callers of a client library that do not recover fail `callers`."""

from harness.history.event_types.observations import Stall, StallsSeen
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from tests.support.application.judged_runs import ApplicationRun, assert_result, ns
from tests.support.redis_plugin.judged_runs import table


def run_of(failures, recovered, *, hangs=False, **spec):
    """Return a run that ends at 40 s, in which one caller fails at once at each of `failures`."""
    run = ApplicationRun("counter", driver="redis-py", application_must_pass=True, **spec)
    run.send(100, "INCRBY k 1", 1)
    run.send(200, "GET k", "1")
    calls = [DriverCall(0, ns(0.1), ["INCRBY", "k", "1"], ns(0.102), 1)]
    for at in failures:
        outcome = {} if hangs else {"returned": ns(at), "error": "gone"}
        calls.append(DriverCall(0, ns(at), ["INCRBY", "k", "2"], **outcome))
    run.event(61_900, DriverCalled(calls=calls, until=ns(40), recovered=ns(recovered)))
    return run


@table(
    ("failures", "recovered", "options", "expected"),
    {
        "three failures in 10 s": ([5, 20, 25, 30], 20, {}, "failed"),
        "three failures in less": ([5, 20, 25, 29.999], 20, {}, "possible"),
        "two failures after the recovery": ([5, 19.999, 25, 30], 20, {}, "possible"),
        "a hang for 10 s after the recovery": ([5], 30, {"hangs": True}, "failed"),
        "a hang for less": ([5], 30.001, {"hangs": True}, "possible"),
        "a hang that began 10 s before the end": ([30], 20, {"hangs": True}, "failed"),
        "a hang that began later": ([30.001], 20, {"hangs": True}, "passed"),
        "a database that did not recover": ([5], None, {"hangs": True}, "unknown"),
        "a hang until --max-recovery": ([5], 20, {"hangs": True, "max_recovery_s": 20}, "failed"),
        "a hang within it": ([5], 20.001, {"hangs": True, "max_recovery_s": 20}, "unknown"),
    },
)
def test_a_caller_is_stuck_10_s_after_the_database_recovered(
    failures, recovered, options, expected
):
    assert_result(run_of(failures, recovered, **options), "callers", expected)


@table(
    ("until", "expected"), {"as long as the excess": (32, "unknown"), "shorter": (31.9, "failed")}
)
def test_a_stall_of_the_machine_excuses_a_stuck_caller(until, expected):
    run = run_of([5], 28, hangs=True)
    run.event(61_900, StallsSeen(stalls=[Stall(ns(30), ns(until))]))
    assert_result(run, "callers", expected)
