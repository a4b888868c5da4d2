"""An abort without a write is a violation only before the first fault or failover."""

from harness.history.events import Primaries
from harness.redis.bindings.transaction_commands import ABORTED
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, set_aside, table

WATCHED = [0, [["r", 0, None], ["append", 1, 5]]]


def run_with_abort(error=ABORTED):
    """Return a run with a transaction that watches key 0, and fails from 100 to 110 ms."""
    run = RedisRun("list-append")
    run.operation(0, "txn", [0, [["append", 2, 1]]])
    run.operation(10, "txn", [0, [["r", 2, None]]], [0, [["r", 2, [1]]]])
    run.operation(100, "watched", WATCHED, until=110, type="fail", error=error)
    return run


@table(
    ("cause", "at", "expected"),
    {
        "a fault that begins with the reply": ("fault", 110, VALID),
        "a fault after the reply": ("fault", 111, INVALID),
        "a skipped fault, which may have sent commands": ("skipped", 110, VALID),
        "a failover with the reply": ("failover", 110, VALID),
        "a failover after the reply": ("failover", 111, INVALID),
        "the election of the first primary": ("election", 50, INVALID),
    },
)
def test_only_an_earlier_fault_or_failover_excuses_an_abort(cause, at, expected):
    run = run_with_abort()
    run.fault("partition", 5000, 6000)
    if cause == "fault":
        run.fault("partition", at, 1000)
    elif cause == "skipped":
        run.fault("partition", at, skipped="no quorum")
    else:
        old = "n2" if cause == "failover" else None
        run.event(60_000, Primaries(changes=[(0, "s1", old), (at * MS, "s1", "n1")]))
    results = run.judge()
    assert_exit_code(results, "aborts", expected, gated=expected or UNKNOWN)
    assert set_aside(results, "aborts") == ({} if expected else {"after-fault": 1})


@table(
    ("group", "step", "expected"),
    {
        "a write to the watched key": (0, ["append", 0, 7], VALID),
        "a write in another group": (1, ["append", 0, 7], INVALID),
        "a write to a key that was only written": (0, ["append", 1, 7], INVALID),
        "a read of the watched key": (0, ["r", 0, None], INVALID),
    },
)
def test_a_concurrent_write_justifies_an_abort(group, step, expected):
    run = run_with_abort()
    run.operation(105, "txn", [group, [step]])
    assert_exit_code(run.judge(), "aborts", expected)


@table(("is_written", "outcome"), {"with a write": (True, "held"), "without": (False, "unchecked")})
def test_a_later_abort_is_evaluated_where_possible(is_written, outcome):
    run = run_with_abort()
    run.fault("partition", 50, 60)
    if is_written:
        run.operation(105, "txn", [0, [["append", 0, 7]]])
    results = run.judge()
    assert_exit_code(results, "aborts", VALID, gated=UNKNOWN)
    assert [(each.outcome, each.count) for each in results.claims["aborts"].exemptions] == [
        (outcome, 1)
    ]


def test_another_error_is_no_abort():
    assert_exit_code(run_with_abort("READONLY").judge(), "aborts", VALID, gated=UNKNOWN)
