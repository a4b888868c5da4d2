"""Tests that commands which use an index agree with a visit of all the data."""

import random
from typing import Any

import pytest

from harness.topology import slot_of
from targets.engine.datatypes import geohash
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.engine.values import EAGER_ORDER_MEMBERS, SortedSet


def run(engine: PythonEngine, command: str) -> Any:
    return engine.execute(tuple(command.encode().split()), Context(0, random.Random(0))).reply


@pytest.mark.parametrize(
    ("scan", "writes"),
    [
        ("SSCAN", ["SADD k # #", "SREM k #", "SPOP k", "SMOVE k o #", "SADD o #;SMOVE o k #"]),
        (
            "HSCAN",
            ["HSET k # 1", "HDEL k #", "HINCRBY k # 1", "HINCRBYFLOAT k # 1", "HSETNX k # 1"],
        ),
        ("ZSCAN", ["ZADD k 1 #", "ZREM k #", "ZINCRBY k 1 #", "ZPOPMIN k", "GEOADD k 1 1 #"]),
    ],
)
def test_writes_maintain_the_index_of_a_collection(scan: str, writes: list[str]) -> None:
    engine, rng = PythonEngine(), random.Random(0)
    for i in range(700):
        run(engine, writes[0].replace("#", str(i)))
    run(engine, f"{scan} k 0")
    run(engine, "COPY k copy")
    for write in rng.choices(writes, k=300):
        for command in write.replace("#", str(rng.randrange(1400))).split(";"):
            run(engine, command)
    for key in (b"k", b"copy"):
        value = engine.strings()[0][key]
        assert sorted(value.scanned) == sorted(value)


def test_writes_maintain_the_keys_of_each_slot() -> None:
    engine, rng = PythonEngine(), random.Random(0)
    writes = ["SET {} 1", "MSET {} 1 {} 2", "DEL {}", "RENAME {} {}", "SADD {} 1", "SPOP {}"]
    for write in rng.choices([*writes * 9, "FLUSHALL"], k=500):
        run(engine, write.format(*rng.sample(["{a}1", "{a}2", "a", "b", "{b}1"], 2)))
        for slot in map(slot_of, "abc"):
            expected = [key for key in engine.keys if slot_of(key) == slot]
            assert list(engine.keys.keys_in_slot(slot)) == expected


def test_a_large_sorted_set_is_ordered_before_its_first_read() -> None:
    value = SortedSet()
    for i in range(EAGER_ORDER_MEMBERS + 1):
        value.set(b"%d" % i, -i)
    assert len(value._order) == len(value)


def test_geohash_ranges_cover_the_edge_of_a_circle_or_box() -> None:
    rng = random.Random(0)
    for _ in range(1000):
        x = rng.choice([-180, 180, rng.uniform(-180, 180)])
        y = rng.choice([-85, 85, rng.uniform(-85, 85)])
        dx, dy = (rng.choice([-1, 1]) * 10 ** rng.uniform(-7, 2.5) for _ in range(2))
        score = geohash.encode((x + dx + 180) % 360 - 180, max(-85, min(85, y + dy)))
        px, py = geohash.decode(score)
        radius = geohash.distance(x, y, px, py)
        box = geohash.distance(px, py, x, py), geohash.latitude_distance(py, y)
        for reach in ((radius, radius), box, (float("inf"),) * 2):
            assert sum(a <= score < b for a, b in geohash.covering_ranges(x, y, *reach)) == 1
