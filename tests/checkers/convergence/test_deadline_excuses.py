"""When an incomplete final read of an eventually consistent database proves a loss."""

import pytest

from tests.support.judged_runs import FINAL_MS, UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, final, read, replied_by, table

DEADLINE_MS = 10_000  # after the final reads began
LOST, LOST_IN_QUEUE = "element-lost", "queue-element-lost"


def judge(workload, promise, steps, **spec):
    return ShortRun(workload, steps, promises=[promise], protocol="", **spec).judge()


@table(
    "steps, expected",
    {
        "present at once": ([final([1])], VALID),
        "stale during the run": ([read(10, []), final([1])], VALID),
        "absent at the deadline": ([final([], DEADLINE_MS)], LOST),
        "absent just before it": ([final([], DEADLINE_MS - 1)], UNKNOWN),
        "present when read again": ([final([]), final([1], 500)], VALID),
        "absent on another node before the deadline": (
            [replied_by("n2", final([], DEADLINE_MS - 1)), final([1], DEADLINE_MS + 9)],
            VALID,
        ),
        "absent on another node at the deadline": (
            [replied_by("n2", final([], DEADLINE_MS)), final([1], DEADLINE_MS + 9)],
            "final-read-lacks-element",
        ),
        "absent, without a final read": ([read(10, [])], UNKNOWN),
        "present, without a final read": ([read(10, [1])], UNKNOWN),
        "another key still lags": (
            [call(10, "add", 2, key=1), final([1]), final([], key=1)],
            UNKNOWN,
        ),
        "an invented element": ([final([1, 7])], "element-never-added"),
        "the last read failed": ([final([1]), final(None, 500, type="fail")], VALID),
    },
)
def test_a_set_may_lag_until_the_deadline(steps, expected):
    assert_check(judge("set", "eventual-set", [call(0, "add", 1), *steps]), "set", expected)


def test_empty_sets_confirm_nothing():
    steps = [call(0, "add", 1, type="info"), final([])]
    assert_check(judge("set", "eventual-set", steps), "set", UNKNOWN)


@table(
    "step, max_recovery_s, expected",
    {
        "the sum": (final(3), None, VALID),
        "less at the deadline": (final(0, DEADLINE_MS), None, "final-sum-unexplained"),
        "less just before it": (final(0, DEADLINE_MS - 1), None, UNKNOWN),
        "less at the user's deadline": (final(0, 2000), 2, "final-sum-unexplained"),
        "less before the user's deadline": (final(0, DEADLINE_MS), 11, UNKNOWN),
        "more at any time": (final(4), None, "counter-out-of-range"),
    },
)
def test_a_counter_may_lag_until_the_deadline(step, max_recovery_s, expected):
    steps = [call(0, "add", 3), step]
    results = judge("counter", "eventual-counter", steps, max_recovery_s=max_recovery_s)
    assert_check(results, "counter", expected)


def pop(at, element=None, **fields):
    return call(at, "pop", None, element, **fields)


def empty_pops(count, after=DEADLINE_MS):
    return [pop(FINAL_MS + after + i) for i in range(count)]


def judge_queue(steps, promise="at-least-once-queue", max_recovery_s=10):
    """Check a run that pushes 1 and 2, and pops 1."""
    steps = [call(0, "push", 1), call(2, "push", 2), pop(4, 1), *steps]
    return judge("queue", promise, steps, max_recovery_s=max_recovery_s)


@table(
    "steps, expected",
    {
        "delivered": ([pop(10, 2), *empty_pops(1, after=1)], VALID),
        "50 empty pops": (empty_pops(50), LOST_IN_QUEUE),
        "49 empty pops": (empty_pops(49), UNKNOWN),
        "one of the 50 preceded the deadline": (empty_pops(50, DEADLINE_MS - 1), UNKNOWN),
        "one of the 50 failed": ([*empty_pops(49), pop(FINAL_MS + 11_000, type="fail")], UNKNOWN),
        "a redelivery interrupts them": (
            [*empty_pops(49), pop(FINAL_MS + 11_000, 1), *empty_pops(1, 12_000)],
            UNKNOWN,
        ),
        "an indeterminate pop may have taken it": ([pop(10, type="info"), *empty_pops(1)], VALID),
        "indeterminate pops may have taken most elements": (
            [call(6, "push", 3), pop(10, type="info"), pop(12, type="info"), *empty_pops(1)],
            UNKNOWN,
        ),
    },
)
def test_a_queue_must_be_drained_after_the_deadline_to_prove_a_loss(steps, expected):
    assert_check(judge_queue(steps), "at-least-once", expected)


@pytest.mark.parametrize(
    ("promise", "expected"), [("at-least-once-queue", UNKNOWN), ("unordered-queue", LOST_IN_QUEUE)]
)
def test_only_the_user_knows_how_long_a_broker_may_hide_an_element(promise, expected):
    results = judge_queue(empty_pops(50), promise, max_recovery_s=None)
    assert_check(results, "at-least-once", expected)
