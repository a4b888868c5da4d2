"""When a lock may be granted again: after a release, or once its lease of 150 ms may have ended."""

import pytest

from harness.history.events import ClocksSeen
from harness.judging.clock_exemptions import is_due_to_clock_fault
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    fault,
    final,
    read,
    replied_by,
    table,
)

HELD_TWICE, NOT_INCREASING = "lock-held-twice", "token-not-increasing"


def acquire(at, owner, token, **fields):
    return call(at, "acquire", [owner, None], [owner, token], **fields)


def release(at, owner, held=True, **fields):
    return call(at, "release", owner, [owner, held], **fields)


def judge(steps, **options):
    return ShortRun("lock", steps, **options).judge()


FIRST = acquire(1000, 1, 1, until=1010)


def second(granted, **fields):
    return acquire(granted - 1, 2, 2, **fields)


@table(
    "steps, expected",
    {
        "as the lease ends": ([second(1150)], VALID),
        "just before": ([second(1149)], HELD_TWICE),
        "during the release": ([acquire(1040, 2, 2, until=1050), release(1049, 1)], VALID),
        "before the release": ([acquire(1040, 2, 2, until=1050), release(1050, 1)], HELD_TWICE),
        "after an indeterminate release": ([release(1020, 1, type="info"), second(1050)], VALID),
        "after a failed release": ([release(1020, 1, type="fail"), second(1050)], HELD_TWICE),
        "after another owner's release": ([release(1020, 7, False), second(1050)], HELD_TWICE),
        "between two releases": ([release(1020, 1), second(1050), release(1060, 1, False)], VALID),
        "concurrently": ([second(1005)], HELD_TWICE),
        "concurrently, but it may have come and gone first": (
            [second(1005), release(1006, 2)],
            VALID,
        ),
        "afterwards, although it released the lock at once": (
            [release(1009, 2, until=1030), second(1020)],
            HELD_TWICE,
        ),
        "never": ([], UNKNOWN),
        "another lock has one grant": (
            [second(1150), acquire(10, 3, 1, key=1), final(1, key=1)],
            VALID,
        ),
    },
)
def test_the_second_grant(steps, expected):
    assert_check(judge([FIRST, *steps, final(2)]), "exclusive", expected, alone=False)


def clocks(**ahead_ms):
    ahead = {node: (least * MS, most * MS) for node, (least, most) in ahead_ms.items()}
    return event(END_MS, ClocksSeen(ahead=ahead))


def jump(began, healed, ahead_ms):
    return fault("clock-jump", began, healed, effect={"ahead_ms": ahead_ms}, node="n1", clock_ms=1)


@table(
    "steps, declared_ms, error_ms",
    {
        "twice the declared error": ([], 30, 60),
        "monitored clocks": ([clocks(n1=(0, 5))], 30, 25),
        "monitored clocks that are worse than declared": ([clocks(n1=(0, 50))], 30, 60),
        "an idle node's clock": ([clocks(n1=(0, 5), n2=(0, 30))], 30, 25),
        "two primaries": (
            [clocks(n1=(0, 5), n2=(-10, -8)), replied_by("n2", release(10, 7, False))],
            30,
            35,
        ),
        "a primary that was not monitored": (
            [clocks(n1=(0, 5)), replied_by("n2", release(10, 7, False))],
            30,
            60,
        ),
        "a jump that ended before the grant": ([jump(900, 999, 20)], 0, 0),
        "a jump after the lease": ([jump(1151, 1200, 20)], 0, 0),
    },
)
@pytest.mark.parametrize(("offset", "expected"), [(0, VALID), (-1, HELD_TWICE)])
def test_the_clock_error_shortens_a_lease(steps, declared_ms, error_ms, offset, expected):
    steps = [*steps, FIRST, second(1150 - error_ms + offset), final(2)]
    assert_check(judge(steps, info={"clock_error_ms": declared_ms}), "exclusive", expected)


@table(
    "faults, error_ms",
    {
        "a jump that ends as the lease begins": ([jump(900, 1000, 20)], 40),
        "a jump that begins as the lease ends": ([jump(1150, 1200, 20)], 40),
        "a jump backwards": ([jump(1020, 1030, -20)], 40),
        "two jumps": ([jump(1020, 1030, 20), jump(1040, 1050, 10)], 60),
    },
)
@pytest.mark.parametrize(("offset", "is_explained"), [(0, True), (-1, False)])
def test_two_owners_fail_although_a_clock_fault_explains_twice_its_offset(
    faults, error_ms, offset, is_explained
):
    results = judge([*faults, FIRST, second(1150 - error_ms + offset), final(2)])
    assert_check(results, "exclusive", HELD_TWICE)
    assert is_due_to_clock_fault(results.claims["exclusive"]) is is_explained
    assert_check(results, "true-time", NOT_REQUIRED, gated=HELD_TWICE, alone=False)


@table(
    "step, expected",
    {
        "almost the whole lease": (jump(900, 9000, 74), VALID),
        "the whole lease": (jump(900, 9000, 75), UNKNOWN),
        "only during the first lease": (jump(900, 2000, 75), VALID),
        "not measured": (fault("clock-drift", 10, 20, node="n1", ppm=1), UNKNOWN),
        "never healed": (jump(10, None, 1), UNKNOWN),
    },
)
def test_exclusion_is_unknown_if_the_clock_error_covers_every_lease(step, expected):
    results = judge([step, FIRST, second(5000), final(2)])
    assert_check(results, "exclusive", expected, alone=False)


@table(
    "steps, expected",
    {
        "increasing": ([acquire(2000, 2, 6), final(6)], VALID),
        "equal": ([acquire(1010, 2, 5), final(5)], NOT_INCREASING),
        "lower": ([acquire(1010, 2, 4), final(5)], NOT_INCREASING),
        "lower than the second": (
            [acquire(2000, 2, 7), acquire(3000, 3, 6), final(7)],
            NOT_INCREASING,
        ),
        "lower, but concurrent": ([acquire(1009, 2, 4), final(5)], VALID),
        "equal and concurrent": ([acquire(1009, 2, 5), final(5)], "token-granted-twice"),
        "forgotten at the end": ([acquire(2000, 2, 6), final(5)], "grant-forgotten"),
        "only one grant": ([acquire(1020, 2, None), final(5)], UNKNOWN),
        "no final read": ([acquire(2000, 2, 6)], UNKNOWN),
        "another lock is unread": (
            [acquire(2000, 2, 6), acquire(10, 3, 1, key=1), final(6)],
            UNKNOWN,
        ),
        "another lock has one grant": (
            [acquire(2000, 2, 6), acquire(10, 3, 1, key=1), final(6), final(1, key=1)],
            VALID,
        ),
    },
)
def test_fencing_tokens(steps, expected):
    results = judge([acquire(1000, 1, 5, until=1010), *steps])
    assert_check(results, "fencing", expected, alone=False)


def refused(at):
    return acquire(at, 3, None)


@table(
    "steps, expected",
    {
        "free as the lease may end": ([second(1150)], VALID),
        "free before that": ([second(1149)], INVALID),
        "held until the lease must end": ([refused(1160), second(2000)], VALID),
        "held after that": ([refused(1161), second(2000)], INVALID),
        "held longer by a clock that jumps": (
            [refused(1200), second(2000), jump(1155, 1300, -20)],
            VALID,
        ),
        "held longer than that explains": (
            [refused(1201), second(2000), jump(1155, 1300, -20)],
            INVALID,
        ),
        "held late, and the reply may follow a jump": (
            [acquire(1190, 3, None, until=1195), second(2000), jump(1195, 1300, -20)],
            VALID,
        ),
        "held late, and the reply precedes a jump": (
            [acquire(1190, 3, None, until=1194), second(2000), jump(1195, 1300, -20)],
            INVALID,
        ),
        "held late before a jump that was never healed": (
            [refused(1161), second(2000), jump(9000, None, 1)],
            INVALID,
        ),
        "held longer than one jump explains, before a second": (
            [
                refused(1170),
                refused(1201),
                second(2000),
                jump(1155, 1160, -20),
                jump(9000, None, 1),
            ],
            INVALID,
        ),
        "held as long as two jumps explain": (
            [
                refused(1170),
                refused(1240),
                second(2000),
                jump(1155, 1160, -20),
                jump(1180, 1190, -20),
            ],
            VALID,
        ),
        "revived by a jump, because only the token was read meanwhile": (
            [read(1170, 1), jump(1180, 1300, -20), refused(1200), second(2000)],
            VALID,
        ),
        "revived by a jump, because an acquire failed meanwhile": (
            [
                acquire(1170, 4, None, type="fail"),
                jump(1180, 1300, -20),
                refused(1200),
                second(2000),
            ],
            VALID,
        ),
        "revived by a jump, because only another lock was acquired meanwhile": (
            [acquire(1170, 4, 1, key=1), jump(1180, 1300, -20), refused(1200), second(2000)],
            VALID,
        ),
        "held by an indeterminate grant": (
            [acquire(2000, 2, None, type="info"), refused(9000)],
            VALID,
        ),
    },
)
def test_a_lease_ends_between_its_request_and_its_reply_plus_the_ttl(steps, expected):
    assert_check(judge([FIRST, *steps, final(2)]), "linearizable", expected, alone=False)


def test_the_lease_of_an_indeterminate_grant_may_end():
    steps = [acquire(1000, 1, None, type="info"), second(2000), final(2)]
    assert_check(judge(steps), "linearizable", VALID, alone=False)


@table(
    "steps, expected",
    {
        "late": ([refused(5000), second(9000)], VALID),
        "early": ([second(1149)], INVALID),
        "never, because it was released": ([release(1020, 1), second(9000)], UNKNOWN),
        "never, because it may have been released": (
            [release(1020, 1, type="info"), second(9000)],
            UNKNOWN,
        ),
        "after a failed release": ([release(1020, 1, type="fail"), second(9000)], VALID),
        "before a late release": ([second(9000), release(9001, 1, False)], VALID),
    },
)
def test_a_lease_with_a_minimum_ttl_may_end_late_but_must_be_seen_to_end(steps, expected):
    results = judge([FIRST, *steps, final(2)], info={"min_lease_ms": 1})
    assert_check(results, "linearizable", expected)


MIGRATION = fault("move-slots", 1100, 1200)
LATE = [refused(1500), second(2000)]


@table(
    "steps, spec, expected",
    {
        "late after MIGRATE": ([MIGRATION, *LATE], {}, UNKNOWN),
        "on time after MIGRATE": ([MIGRATION, second(2000)], {}, VALID),
        "early after MIGRATE": ([MIGRATION, second(1149)], {}, INVALID),
        "late without a migration": ([fault("pause", 1100, 1200, node="n2"), *LATE], {}, INVALID),
        "late after an atomic migration": (
            [MIGRATION, *LATE],
            {"options": {"moves": "atomic"}},
            INVALID,
        ),
        "late on another target": ([MIGRATION, *LATE], {"target": "memorydb"}, INVALID),
        "late, if the migration began as the lease had to end": (
            [fault("move-slots", 1160, 1200), fault("move-slots", 3000, 3100), *LATE],
            {},
            UNKNOWN,
        ),
        "late, if it began after that": ([fault("move-slots", 1161, 1200), *LATE], {}, INVALID),
    },
)
def test_only_migrate_may_postpone_an_expiry(steps, spec, expected):
    results = judge([FIRST, *steps, final(2)], **{"target": "cluster"} | spec)
    assert_check(results, "linearizable", expected)


@table(
    "steps, resource, expected",
    {
        "a stale write": ([release(2010, 2), release(2020, 1, False)], "fenced", VALID),
        "a stale write before the successor's": (
            [release(2010, 1, False), release(2020, 2)],
            "fenced",
            VALID,
        ),
        "a stale write without fencing": (
            [release(2010, 2), release(2020, 1, False)],
            "unfenced",
            "unfenced-update-lost",
        ),
        "a stale write whose release failed": (
            [release(2010, 2), release(2020, 1, type="fail")],
            "unfenced",
            "unfenced-update-lost",
        ),
        "no stale write": ([release(1020, 1), release(2010, 2)], "fenced", UNKNOWN),
        "no accepted write": ([release(2020, 1, False)], "fenced", UNKNOWN),
        "a release before its grant is no write": (
            [release(1005, 1, until=1020), release(2010, 2)],
            "fenced",
            UNKNOWN,
        ),
    },
)
def test_the_resource_is_tested_only_by_a_stale_owner(steps, resource, expected):
    steps = [FIRST, second(2000), *steps, final(2)]
    assert_check(judge(steps, workload_options={"resource": resource}), "resource", expected)
