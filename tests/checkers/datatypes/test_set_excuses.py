"""Which elements a read of a set may have or lack, and when a run shows too little."""

from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, final, read, table

STALE, LOST = "element-stale-read", "element-lost"


def add(at, element, reply=None, **fields):
    return call(at, "add", element, reply, **fields)


def contains(at, element, is_member):
    return call(at, "contains", element, [element, is_member])


@table(
    "steps, expected",
    {
        "absent after its add": ([add(10, 2, until=20), read(20, [1]), final([1, 2])], STALE),
        "absent during its add": (
            [add(10, 2, until=20), read(19, [1], until=30), final([1, 2])],
            VALID,
        ),
        "no member after its add": (
            [add(10, 2, until=20), contains(20, 2, False), final([1, 2])],
            STALE,
        ),
        "no member during its add": (
            [add(10, 2, until=20), contains(19, 2, False), final([1, 2])],
            VALID,
        ),
        "a member after its add": ([add(10, 2), contains(20, 2, True), final([1, 2])], VALID),
        "no member, and lost": ([add(10, 2), contains(20, 2, False), final([1])], LOST),
        "indeterminate and no member": (
            [add(10, 2, type="info"), contains(20, 2, False), final([1, 2])],
            VALID,
        ),
        "indeterminate and absent": ([add(10, 2, type="info"), final([1])], VALID),
        "indeterminate, read and then lost": (
            [add(10, 2, type="info"), read(20, [1, 2]), final([1])],
            "observed-element-lost",
        ),
        "indeterminate, read and then stale": (
            [add(10, 2, type="info"), read(20, [1, 2]), read(21, [1]), final([1, 2])],
            "observed-element-stale-read",
        ),
        "indeterminate, in one of two overlapping reads": (
            [add(10, 2, type="info"), read(20, [1, 2], until=22), read(21, [1]), final([1, 2])],
            VALID,
        ),
        "present as its add begins": (
            [read(10, [1, 2], until=20), add(19, 2), final([1, 2])],
            VALID,
        ),
        "present before its add": (
            [read(10, [1, 2], until=20), add(20, 2), final([1, 2])],
            "element-never-added",
        ),
        "present although its add failed": (
            [add(10, 2, type="fail"), final([1, 2])],
            "failed-add-visible",
        ),
        "present in a set without adds": ([final([1]), final([1], key=1)], "element-never-added"),
        "present twice": ([final([1, 1])], "element-duplicated"),
        "new to its add": ([add(10, 2, [2, True]), final([1, 2])], VALID),
        "not new to its add": ([add(10, 2, [2, False]), final([1, 2])], "element-already-member"),
        "no final read": ([read(10, [1])], UNKNOWN),
        "a final read only at a replica": ([read(10, [1]), final([], role="replica")], UNKNOWN),
        "an unread key may have an element": (
            [add(10, 2, key=1, type="info"), final([1])],
            UNKNOWN,
        ),
        "an unread key has no element": ([add(10, 2, key=1, type="fail"), final([1])], VALID),
        "reads that failed": (
            [read(10, None, type="fail"), call(20, "contains", 1, type="info"), final([1])],
            VALID,
        ),
        "no member of an unread key": (
            [add(10, 2, key=1), call(20, "contains", 2, [2, False], key=1), final([1])],
            STALE,
        ),
        "one of two adds to an unread key failed": (
            [add(10, 2, key=1), add(12, 3, key=1, type="fail"), final([1])],
            UNKNOWN,
        ),
    },
)
def test_an_element(steps, expected):
    assert_check(ShortRun("set", [add(0, 1), *steps]).judge(), "set", expected)


def test_a_run_without_an_acknowledged_add_is_unknown():
    assert_check(ShortRun("set", [add(0, 1, type="info"), final([1])]).judge(), "set", UNKNOWN)
