"""What indeterminate and concurrent operations on a FIFO queue may explain."""

import pytest

from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, final, read, table

LOST, EMPTY = "queue-element-lost", "queue-falsely-empty"
REORDERED, REDELIVERED = "queue-reordered", "queue-element-redelivered"


def push(at, element, length=None, **fields):
    return call(at, "push", element, [element, length], **fields)


def pop(at, element=None, **fields):
    return call(at, "pop", None, element, **fields)


def judge(steps):
    return ShortRun("queue", steps, protocol="").judge()


def assert_queue(steps, expected):
    """Check a run in which the queue is empty again after 5 ms."""
    assert_check(judge([push(0, 100), pop(4, 100), *steps]), "queue", expected)


@table(
    "steps, expected",
    {
        "no pop": ([push(10, 1)], LOST),
        "an indeterminate pop": ([push(10, 1), pop(20, type="info")], VALID),
        "a failed pop": ([push(10, 1), pop(20, type="fail")], LOST),
        "an indeterminate pop of another queue": ([push(10, 1), pop(20, key=1, type="info")], LOST),
        "one indeterminate pop for two elements": (
            [push(10, 1), push(12, 2), pop(20, type="info")],
            LOST,
        ),
        "an indeterminate push": ([push(10, 1, type="info")], VALID),
    },
)
def test_each_indeterminate_pop_excuses_one_missing_element(steps, expected):
    assert_queue([*steps, final([])], expected)


@table(
    "steps, expected",
    {
        "after the push": ([push(10, 1, until=20), pop(20), final([1])], EMPTY),
        "during the push": ([push(10, 1, until=20), pop(19, until=30), final([1])], VALID),
        "during the element's pop": (
            [push(10, 1), pop(20, until=30), pop(29, 1), final([])],
            VALID,
        ),
        "before the element's pop": (
            [push(10, 1), pop(20, until=30), pop(30, 1), final([])],
            EMPTY,
        ),
        "during an indeterminate pop": (
            [push(10, 1), pop(20, until=30), pop(29, type="info"), final([])],
            VALID,
        ),
        "before an indeterminate pop": (
            [push(10, 1), pop(20, until=30), pop(30, type="info"), final([])],
            EMPTY,
        ),
        "after an indeterminate pop that left the element": (
            [push(10, 1), pop(15, type="info"), pop(20), final([1])],
            EMPTY,
        ),
        "after an indeterminate push": ([push(10, 1, type="info"), pop(20), final([1])], VALID),
        "after a read showed that push": (
            [push(10, 1, type="info"), read(15, [1]), pop(20), final([1])],
            EMPTY,
        ),
    },
)
def test_a_pop_may_find_nothing_only_if_the_queue_can_have_been_empty(steps, expected):
    assert_queue(steps, expected)


@pytest.mark.parametrize(("second_push", "expected"), [(19, VALID), (20, REORDERED)])
@table(
    "steps",
    {
        "pops": [pop(30, 2), pop(31, 1), final([])],
        "a pop and a read": [pop(30, 2), final([1])],
        "a read": [final([2, 1])],
    },
)
def test_only_concurrent_pushes_may_change_places(steps, second_push, expected):
    assert_queue([push(10, 1, until=20), push(second_push, 2), *steps], expected)


@table(
    "steps, expected",
    {
        "concurrent pops in any order": (
            [push(12, 2), pop(30, 2, until=32), pop(31, 1), final([])],
            VALID,
        ),
        "the last two of three are swapped": (
            [push(12, 2), push(14, 3), final([1, 3, 2])],
            REORDERED,
        ),
        "the last two of three pops are swapped": (
            [push(12, 2), push(14, 3), pop(20, 1), pop(22, 3), pop(24, 2), final([])],
            REORDERED,
        ),
        "an indeterminate push may be late": (
            [push(12, 2, type="info"), push(14, 3), final([1, 3, 2])],
            VALID,
        ),
        "popped twice": ([pop(20, 1), pop(30, 1), final([])], REDELIVERED),
        "popped and still there": ([pop(20, 1), final([1])], REDELIVERED),
        "popped during a read": ([pop(20, 1, until=22), read(21, [1]), final([])], VALID),
        "listed twice": ([final([1, 1])], "queue-element-duplicated"),
        "never pushed": ([final([1, 2])], "element-never-pushed"),
        "popped before its push": (
            [pop(20, 1), pop(30, 2), push(31, 2), final([])],
            "element-never-pushed",
        ),
        "popped as its push begins": (
            [pop(20, 1), pop(30, 2, until=32), push(31, 2), final([])],
            VALID,
        ),
        "its push failed": ([push(12, 2, type="fail"), final([1, 2])], "failed-push-visible"),
        "no final read": ([], UNKNOWN),
        "an unread queue may have an element": (
            [push(12, 2, key=1, type="info"), final([1])],
            UNKNOWN,
        ),
        "an unread queue has no element": ([push(12, 2, key=1, type="fail"), final([1])], VALID),
        "a failed read and a failed pop": (
            [read(20, None, type="fail"), pop(30, type="fail"), final([1])],
            VALID,
        ),
        "an indeterminate pop took the first of two": (
            [push(12, 2), pop(20, type="info"), pop(30, 2), final([])],
            VALID,
        ),
        "read before its push, and popped after it": (
            [read(15, [1, 2]), push(17, 2), pop(20, 1), pop(30, 2), final([])],
            "element-never-pushed",
        ),
        "one of two pushes to an unread queue failed": (
            [push(12, 2, key=1), push(14, 3, key=1, type="fail"), final([1])],
            UNKNOWN,
        ),
    },
)
def test_each_element_leaves_once_and_in_order(steps, expected):
    assert_queue([push(10, 1), *steps], expected)


@table(
    "steps, remaining, lengths",
    {
        "no other operation": ([], [1, 9], {2}),
        "a concurrent pop": ([pop(29, 1)], [9], {1, 2}),
        "an earlier pop": ([pop(15, 1)], [9], {1}),
        "a later pop": ([pop(31, 1)], [9], {2}),
        "an indeterminate pop": ([pop(15, type="info")], [9], {1, 2}),
        "a later indeterminate pop": ([pop(31, type="info")], [9], {2}),
        "a concurrent push": ([push(21, 2)], [1, 2, 9], {2, 3}),
        "a later push": ([push(31, 2)], [1, 9, 2], {2}),
        "a failed push": ([push(15, 2, type="fail")], [1, 9], {2}),
    },
)
@pytest.mark.parametrize("length", [0, 1, 2, 3, 4])
def test_the_length_that_a_push_returns(steps, remaining, lengths, length):
    steps = [push(0, 100), pop(4, 100), push(10, 1), push(20, 9, length, until=30), *steps]
    expected = VALID if length in lengths else "queue-wrong-length"
    assert_check(judge([*steps, final(remaining)]), "queue", expected, alone=False)


@table(
    "steps",
    {
        "no pop": [push(0, 1), final([1])],
        "no acknowledged push": [push(0, 1, type="info"), pop(10, 1), final([])],
    },
)
def test_a_verdict_needs_a_push_and_a_pop(steps):
    assert_check(judge(steps), "queue", UNKNOWN)
