"""A client-side cache may serve an old value only until its invalidation must have arrived."""

import pytest

from harness.history import History, Op, events
from harness.history.operations import NO_REPLY
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.drivers.client_cache import MIN_SAMPLES, FreshCache
from harness.plugins.applications.history.application import DriverCall, DriverCalled, TrafficSeen
from tests.support.history_builders import MS
from tests.support.verdicts import violation_ids

WRITER, READER, OTHER = 1, 2, 3
STALE = {"cache-stale-value"}


def check(hit_ms, *, value="old", probe=(30, READER, None), keys=1, is_busy=True, whole=True):
    """Check a driver that caches keys at 10 ms, which are overwritten at 20 ms.

    Args:
        hit_ms: When the cache returns `value`.
        probe: The time, connection and error of a command that bypasses the cache.
        is_busy: The driver completes other calls just before the hit.
    """
    ops, calls = [], []
    for number in range(keys):
        key, start = f"k{number}", 5000 * number
        for ms, connection, error, command, reply in (
            (0, WRITER, None, ["SET", key, "old"], "OK"),
            (10, READER, None, ["GET", key], "old"),
            (20, WRITER, None, ["SET", key, "new"], "OK"),
            (*probe, ["STRLEN", key], 3),
        ):
            at, f = start + ms, "write" if connection == WRITER else "read"
            ops += [
                Op(0, at * MS, "invoke", connection, f, [key, [command, None, at, None]]),
                Op(
                    0,
                    (at + 1) * MS,
                    "fail" if error else "ok",
                    connection,
                    f,
                    [key, [command, reply, at, at + 1]],
                    error,
                    "n1",
                ),
            ]
        others = [(hit_ms - 4, "STRLEN", 3), (hit_ms - 2, "STRLEN", 3)] * is_busy
        for ms, name, result in (10, "GET", "old"), *others, (hit_ms, "GET", value):
            at = (start + ms) * MS
            calls.append(DriverCall(0, at, [name, key], at + MS, result))
    for event in TrafficSeen(whole=whole), DriverCalled(calls=calls):
        ops += events.operations(event, None, 0, 5000 * keys * MS)
    ops.sort(key=lambda op: op.time)
    for index, op in enumerate(ops):
        op.index = index
    return FreshCache().check(Recorded(History(ops)))


@pytest.mark.parametrize(
    ("hit_ms", "options", "expected"),
    [
        (29, {}, set()),
        (40, {}, STALE),
        (40, {"is_busy": False}, set()),
        (40, {"whole": False}, set()),
        (40, {"value": "new"}, {"cache-value-never-read"}),
        (2000, {"probe": (15, READER, None)}, set()),
        (2000, {"probe": (30, OTHER, None)}, set()),
        (1000, {"probe": (30, READER, NO_REPLY)}, set()),
        (1100, {"probe": (30, READER, NO_REPLY)}, STALE),
        (1100, {"probe": (15, READER, "MOVED 1 n2")}, STALE),
        (1100, {"probe": (15, READER, "BUSY")}, set()),
    ],
    ids=str,
)
def test_a_hit_is_stale_only_after_a_barrier_on_its_connection(hit_ms, options, expected):
    verdict = check(hit_ms, **options)
    assert (verdict.valid, violation_ids(verdict)) == (False if expected else "unknown", expected)


@pytest.mark.parametrize(("keys", "valid"), [(MIN_SAMPLES - 1, "unknown"), (MIN_SAMPLES, True)])
def test_a_valid_verdict_needs_enough_overwritten_values(keys, valid):
    assert check(29, keys=keys).valid == valid
