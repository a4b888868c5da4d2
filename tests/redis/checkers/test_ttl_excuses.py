"""The interval in which a key may expire, and the evidence that `ttl` needs."""

from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import RedisRun, assert_exit_code, table
from tests.support.verdicts import violation_ids

PRESENT, ABSENT = "present", "absent"


def run_of(*reads, keys=5, set_type="ok", clock_error_ms=0):
    """Return a run whose first key gets the (ms, result) `reads`, each of which takes 1 ms.

    Each key is set from 0 to 10 ms with a TTL of 100 ms, so it expires from 100 to 110 ms. The
    other `keys` are read before and after that. A result that is a number is a remaining TTL.
    """
    run = RedisRun("ttl", clock_error_ms=clock_error_ms)
    for key in range(1, keys + 2):
        run.operation(0, "set", [key, 100], until=10, type=set_type if key == 1 else "ok")
        for at, result in reads if key == 1 else [(20, PRESENT), (500, ABSENT)]:
            if isinstance(result, int):
                run.operation(at, "left", [key, None], [key, result])
            else:
                run.operation(at, "read", [key, None], [key, key if result == PRESENT else None])
    return run


@table(
    ("reads", "options", "violation"),
    {
        "absent at the earliest expiry": ([(99, ABSENT)], {}, None),
        "absent before": ([(98.999, ABSENT)], {}, "key-expired-early"),
        "absent within twice the clock error": ([(89, ABSENT)], {"clock_error_ms": 5}, None),
        "absent before that": ([(88.999, ABSENT)], {"clock_error_ms": 5}, "key-expired-early"),
        "present at the latest expiry": ([(110, PRESENT)], {}, None),
        "present after": ([(110.001, PRESENT)], {}, "key-expired-late"),
        "present within twice the clock error": ([(120, PRESENT)], {"clock_error_ms": 5}, None),
        "present after that": ([(120.001, PRESENT)], {"clock_error_ms": 5}, "key-expired-late"),
        "absent during the set": ([(9.5, ABSENT)], {}, None),
        "absent after a read during the set": (
            [(2, PRESENT), (5, ABSENT)],
            {},
            "key-expired-early",
        ),
        "absent after an indeterminate set": ([(20, ABSENT)], {"set_type": "info"}, None),
        "present after an indeterminate set": ([(900, PRESENT)], {"set_type": "info"}, None),
        "still present a TTL later": (
            [(20, PRESENT), (121.001, PRESENT)],
            {"set_type": "info"},
            "key-expired-late",
        ),
        "present after a failed set": ([(20, PRESENT)], {"set_type": "fail"}, "key-never-set"),
        "present during the read that saw it expire": ([(102, ABSENT), (102.5, PRESENT)], {}, None),
        "present after that read": (
            [(102, ABSENT), (104, PRESENT), (108, ABSENT)],
            {},
            "key-reappeared",
        ),
        "the shortest remaining TTL": ([(50, 48)], {}, None),
        "a shorter remaining TTL": ([(50, 47)], {}, "ttl-changed"),
        "the longest remaining TTL": ([(50, 60)], {}, None),
        "a longer remaining TTL": ([(50, 61)], {}, "ttl-changed"),
        "two TTLs with a common expiry time": ([(50, 50), (60, 42)], {}, None),
        "two TTLs without": ([(50, 50), (60, 43)], {}, "ttl-changed"),
        "two TTLs within the clock error": ([(50, 50), (60, 44)], {"clock_error_ms": 1}, None),
    },
)
def test_a_key_expires_within_its_interval(reads, options, violation):
    results = run_of(*reads, **options).judge()
    assert_exit_code(results, "ttl", INVALID if violation else VALID)
    assert violation_ids(results.claims["ttl"]) == ({violation} if violation else set())


@table(("jump", "expected"), {"during the read": (121, VALID), "after it": (121.001, INVALID)})
def test_a_clock_fault_excuses_no_earlier_reply(jump, expected):
    run = run_of((120, PRESENT))
    run.fault("clock-jump", jump, 200, effect={"ahead_ms": -20}, node="n1", clock_ms=1)
    codes = run.judge().exit_codes()
    assert (codes["ttl"], codes["linearizable"]) == (expected, expected)


@table(("keys", "expected"), {"five keys": (5, VALID), "four keys": (4, UNKNOWN)})
def test_enough_keys_must_be_seen_to_expire(keys, expected):
    assert_exit_code(run_of((20, PRESENT), keys=keys).judge(), "ttl", expected)


@table(
    ("present", "absent", "expected"),
    {
        "reads on both sides of the interval": (98.999, 110.001, VALID),
        "no read before it": (99, 110.001, UNKNOWN),
        "no read after it": (98.999, 110, UNKNOWN),
    },
)
def test_reads_must_enclose_an_expiry(present, absent, expected):
    run = RedisRun("ttl")
    for key in range(1, 6):
        run.operation(0, "set", [key, 100], until=10)
        run.operation(present, "read", [key, None], [key, key])
        run.operation(absent, "read", [key, None])
    assert_exit_code(run.judge(), "ttl", expected)
