"""Tests that after extreme arguments, writes can still be replicated and the data saved."""

import random

import pytest

from harness.redis.resp import Error
from targets.engine.protocol import NEVER_MS
from targets.engine.serialization import rdb, rdb_file
from targets.engine.serialization.digest import digest
from targets.engine.state import State
from tests.support.engine import execute

INT64_MAX = 2**63 - 1
CASES = [
    ["SET a 1", ("RESTORE", "x", str(INT64_MAX), rdb.dump(b"1"))],
    [
        "XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD {}",
        "XADD s 1-1 a b",
        "XREADGROUP GROUP g c STREAMS s >",
    ],
    [
        "XADD s 1-1 a b",
        "XSETID s 5-0 ENTRIESADDED {}",
        "XADD s 6-0 a b",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
    ],
    [
        "XADD s 1-1 a b",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >",
        "XCLAIM s g c 0 1-1 RETRYCOUNT {}",
        "XCLAIM s g c 0 1-1",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XAUTOCLAIM s g c 0 0",
    ],
    ["XADD s 0-1 a b", "XADD s 0-18446744073709551615 a b"],
    ["XADD s 1-0 a b", "XADD s 18446744073709551615-1 a b"],
    ["XADD s 1-18446744073709551615 a b", "XADD s 2-0 a b"],
    ["XADD s 1-9223372036854775809 a b", "XADD s 2-0 a b", "XDEL s 2-0"],
    ["SET a 1", "PEXPIREAT a {}"],
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: str(case[-1])[:30])
def test_extreme_arguments_survive_replay_and_an_rdb_round_trip(case: list) -> None:
    state, replayed, rng = State(), State(), random.Random(0)
    for step in case:
        arguments = step.format(INT64_MAX).split() if isinstance(step, str) else step
        command = tuple(w if isinstance(w, bytes) else w.encode() for w in arguments)
        for effect in execute(state, command, 10**12, rng).effects:
            if effect[0] not in (b"MULTI", b"EXEC"):
                reply = execute(replayed, effect, NEVER_MS, rng).reply
                assert not isinstance(reply, Error), (effect, reply)
    assert digest(replayed) == digest(state)
    reloaded, _ = rdb_file.read(rdb_file.write(state, {}))
    assert digest(reloaded) == digest(state)


def test_a_consumers_seen_time_is_replicated_with_its_entries() -> None:
    state, replayed, rng = State(), State(), random.Random(0)
    for time_ms, arguments in (
        (5000, "XGROUP CREATE s g 0 MKSTREAM"),
        (5000, "XADD s 1-1 a b"),
        (5000, "XADD s 1-2 a b"),
        (5000, "XREADGROUP GROUP g c COUNT 1 STREAMS s >"),
        (6000, "XREADGROUP GROUP g c STREAMS s >"),
    ):
        for effect in execute(state, tuple(arguments.encode().split()), time_ms, rng).effects:
            if effect[0] not in (b"MULTI", b"EXEC"):
                execute(replayed, effect, NEVER_MS, rng)
    seen = [s.values[b"s"].groups[b"g"].consumers[b"c"] for s in (state, replayed)]
    assert seen == [6000, 6000]


def test_sort_by_nosort_desc_reverses_the_natural_order() -> None:
    """As on Redis, lists and sorted sets are returned in the reverse of their own order."""
    state, rng = State(), random.Random(0)
    execute(state, (b"RPUSH", b"l", b"b", b"a", b"c"), 0, rng)
    execute(state, (b"ZADD", b"z", b"1", b"b", b"2", b"a"), 0, rng)
    for key, order in ((b"l", [b"c", b"a", b"b"]), (b"z", [b"a", b"b"])):
        command = (b"SORT", key, b"BY", b"nosort", b"DESC")
        assert execute(state, command, 0, rng).reply == order
        assert execute(state, (*command, b"LIMIT", b"0", b"1"), 0, rng).reply == order[:1]
