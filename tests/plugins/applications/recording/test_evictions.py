"""Tests how samples of INFO become periods of evictions."""

import pytest
from msgspec.structs import astuple

from harness.plugins.applications.recording.evictions import EvictionLog

LRU, VOLATILE = "allkeys-lru", "volatile-lru"
FIRST = {
    "run_id": "a",
    "role": "master",
    "maxmemory": 100,
    "maxmemory_policy": LRU,
    "evicted_keys": 5,
    "total_commands_processed": 50,
}
UNCOUNTED = 0, 11, None, LRU


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ({}, {}, []),
        ({}, {"evicted_keys": 7}, [(0, 11, 2, LRU)]),
        ({}, {"run_id": "b", "evicted_keys": 7}, [(0, 11, 7, LRU), UNCOUNTED]),
        ({}, {"evicted_keys": 0}, [UNCOUNTED]),
        ({}, {"total_commands_processed": 9}, [(0, 11, 5, LRU), UNCOUNTED]),
        ({}, None, [(0, 10, None, LRU)]),
        ({"maxmemory": 0}, None, []),
        ({"maxmemory_policy": "noeviction"}, None, []),
        ({"role": "slave"}, None, []),
        ({"role": "slave", "run_id": "promoted"}, None, [(0, 10, None, LRU)]),
        ({"maxmemory_policy": VOLATILE}, {"evicted_keys": 6}, [(0, 11, 1, LRU)]),
        ({"maxmemory": 0}, {"maxmemory": 0, "evicted_keys": 6}, [(0, 11, 1, "unknown")]),
    ],
)
def test_periods_between_samples(first, second, expected):
    log = EvictionLog()
    for time, changes in (0, first), (10, second):
        if changes is not None:
            info = "".join(f"\n{name}:{value}\r" for name, value in (FIRST | changes).items())
            log.observe("n1", info, time, time + 1)
    events = log.events(10, {"promoted"}, int)
    assert [astuple(period) for event in events for period in event.periods] == expected
