"""Which sums a counter may return while increments are in flight or indeterminate."""

from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, final, read, table

LOST, TOO_HIGH, DECREASED = "increments-lost", "counter-too-high", "counter-decreased"


def add(at, amount, total=None, **fields):
    return call(at, "add", amount, [amount, total], **fields)


MAYBE = add(5, 2, type="info")


@table(
    "steps, expected",
    {
        "without an acknowledged add": ([add(10, 1), final(5)], LOST),
        "without it for a while": (
            [add(10, 1, until=20), read(20, 5), final(6)],
            "counter-stale-read",
        ),
        "without an add in flight": (
            [add(10, 1, until=20), read(19, 5, until=30), final(6)],
            VALID,
        ),
        "with an add in flight": ([read(10, 6, until=20), add(19, 1), final(6)], VALID),
        "with a future add": ([read(10, 6, until=20), add(20, 1), final(6)], TOO_HIGH),
        "with a failed add": ([add(10, 1, type="fail"), final(6)], TOO_HIGH),
        "without an indeterminate add": ([MAYBE, final(5)], VALID),
        "with an indeterminate add": ([MAYBE, final(7)], VALID),
        "with more than that": ([MAYBE, final(8)], TOO_HIGH),
        "lower than an earlier read": ([MAYBE, read(10, 7), final(5)], DECREASED),
        "lower than an overlapping read": (
            [MAYBE, read(10, 7, until=12), read(11, 5), final(7)],
            VALID,
        ),
        "an add returns the old sum": ([add(10, 1, 5), final(6)], "counter-stale-read"),
        "an add returns the sum of an earlier read": (
            [MAYBE, read(10, 7), add(20, 2, 7), final(9)],
            DECREASED,
        ),
        "two concurrent adds return one sum": (
            [add(10, 1, 6, until=20), add(11, 1, 6), final(7)],
            "counter-duplicate-sum",
        ),
        "no final read": ([read(10, 5)], UNKNOWN),
        "an unread counter may have grown": ([add(10, 1, key=1, type="info"), final(5)], UNKNOWN),
        "an unread counter has not grown": ([add(10, 1, key=1, type="fail"), final(5)], VALID),
        "lower than the higher of two overlapping reads": (
            [MAYBE, read(10, 7, until=12), read(11, 5, until=14), final(5)],
            DECREASED,
        ),
        "a failed read": ([read(10, None, type="fail"), final(5)], VALID),
    },
)
def test_a_sum(steps, expected):
    assert_check(ShortRun("counter", [add(0, 5, 5), *steps]).judge(), "counter", expected)


def test_a_run_without_an_acknowledged_add_is_unknown():
    assert_check(ShortRun("counter", [MAYBE, final(2)]).judge(), "counter", UNKNOWN)
