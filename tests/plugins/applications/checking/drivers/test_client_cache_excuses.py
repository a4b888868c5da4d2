"""Until when a client library may serve a cached value, for `fresh-cache`."""

from harness.history import operations
from harness.plugins.applications.history.application import DriverCall, DriverCalled
from tests.support.application.judged_runs import (
    NO_REPLY,
    ApplicationRun,
)
from tests.support.history_builders import MS
from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.redis_plugin.judged_runs import assert_exit_code, table

WRITER, READER = 100, 101


def judge(calls_at, probe_at=30, error=None, *, keys=1):
    """Check a library that caches each key at 10 ms. A write replaces the key from 20 to 21 ms.

    Args:
        calls_at: When further calls begin, each of which takes 1 ms. The last is the cache hit.
        probe_at: When a command that bypasses the cache begins. It takes 1 ms, or gets `error`.
    """
    run, calls = ApplicationRun("cache", driver="redis-py", anchor=False), []
    for number in range(keys):
        key, start = f"k{number}", 2000 * number
        run.send(start, f"SET {key} old", process=WRITER)
        run.send(start + 10, f"GET {key}", "old", process=READER)
        run.send(start + 20, f"SET {key} new", process=WRITER)
        outcome = {"reply": NO_REPLY, "type": "fail", "error": error} if error else {"reply": 3}
        run.send(start + probe_at, f"STRLEN {key}", process=READER, **outcome)
        for at in 10, *calls_at:
            name, value = ("GET", "old") if at in (10, calls_at[-1]) else ("STRLEN", 3)
            called = round((start + at) * MS)
            calls.append(DriverCall(0, called, [name, key], called + MS, value))
    run.event(61_900, DriverCalled(calls=calls))
    return run.judge()


@table(
    ("calls_at", "probe", "is_stale"),
    {
        "two calls after the barrier": ([32, 34, 36], (30,), True),
        "one call after the barrier": ([32, 36], (30,), False),
        "the first call began with the barrier": ([31, 34, 36], (30,), False),
        "the hit began as the second call ended": ([32, 34, 35], (30,), False),
        "a probe sent as the write ended": ([32, 34, 36], (21,), False),
        "1 s after a broken connection": ([1032, 1034, 1036], (30, operations.NO_REPLY), True),
        "within that second": ([1031, 1034, 1036], (30, operations.NO_REPLY), False),
        "a broken connection before the write": (
            [1022, 1024, 1026],
            (15, operations.NO_REPLY),
            True,
        ),
        **{
            f"{code} before the write": ([1022, 1024, 1026], (15, code), True)
            for code in ("MOVED", "CLUSTERDOWN", "READONLY")
        },
        "another error before the write": ([1032, 1034, 1036], (15, "BUSY"), False),
        "another error after the write": ([1032, 1034, 1036], (30, "BUSY"), True),
    },
)
def test_a_hit_is_stale_once_the_library_has_processed_a_barrier(calls_at, probe, is_stale):
    """One overwritten value is too little evidence for a valid verdict."""
    assert_exit_code(judge(calls_at, *probe), "fresh-cache", INVALID if is_stale else UNKNOWN)


@table(("keys", "expected"), {"20 values": (20, VALID), "19 values": (19, UNKNOWN)})
def test_a_valid_verdict_needs_20_overwritten_values(keys, expected):
    assert_exit_code(judge([25], keys=keys), "fresh-cache", expected)
