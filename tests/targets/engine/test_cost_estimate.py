"""Tests the engine's estimates of a command's cost, which are made before it executes."""

from __future__ import annotations

import random

import pytest

from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.engine.table import find

MEMBERS = 3000


@pytest.fixture(scope="module")
def engine() -> PythonEngine:
    populated = PythonEngine()
    for i in range(MEMBERS):
        for command in ("SADD c {i}", "RPUSH l {i}", "ZADD z {i} {i}", "XADD x {i}-1 f {i}",
                        "SET k{i} v"):  # fmt: skip
            run_command(populated, command.replace("{i}", str(i + 1)))
    return populated


def run_command(engine: PythonEngine, command: str) -> None:
    engine.execute(tuple(command.encode().split()), Context(0, random.Random(0)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "least", "most"),
    [
        ("SPOP c", 1, 2), ("SPOP c 10", 10, 11), ("SPOP c 999999", MEMBERS, MEMBERS + 1),
        ("LPOP l", 1, 2), ("RPOP l 2000", 2000, 2001), ("ZPOPMIN z", 1, 2),
        ("ZPOPMAX z 2999", 2999, 3000), ("ZPOPMIN z many", 0, 1),
        ("UNLINK z", MEMBERS, MEMBERS + 1),
        ("XADD x * f v", 1, 1), ("XADD x MAXLEN 10 * f v", MEMBERS - 9, MEMBERS - 8),
        ("XADD x MAXLEN ~ 10 * f v", MEMBERS - 9, MEMBERS - 8),
        ("XADD x MAXLEN = 3000 * f v", 1, 2), ("XADD x MINID 1001-0 * f v", 1000, 1001),
        ("XADD x NOMKSTREAM MINID = 5000 * f v", MEMBERS, MEMBERS + 1),
        ("XADD x MAXLEN y * f v", 0, 1), ("XADD none MAXLEN 1 * f v", 0, 1),
        ("SMEMBERS c", MEMBERS, MEMBERS + 1), ("KEYS *", MEMBERS + 4, MEMBERS + 4),
    ],
)  # fmt: skip
def test_estimate_approximates_the_number_of_elements(
    engine: PythonEngine, command: str, least: int, most: int
) -> None:
    arguments = tuple(command.encode().split())
    spec = find(engine.commands, arguments)
    assert spec is not None
    assert least <= engine.work(arguments, spec) <= most
    assert spec.name not in engine.brief


@pytest.mark.parametrize(
    "command", ["LPOP l #", "SPOP c #", "SCAN 0 COUNT #", "XADD x MAXLEN # * f v",
                "XADD x MINID # * f v", "XADD x MINID 1-# * f v"],
)  # fmt: skip
def test_estimate_handles_numbers_beyond_pythons_digit_limit(
    engine: PythonEngine, command: str
) -> None:
    arguments = tuple(command.replace("#", "9" * 5000).encode().split())
    spec = find(engine.commands, arguments)
    assert spec is not None
    assert 0 <= engine.work(arguments, spec) <= MEMBERS + 4


def test_the_first_scan_visits_all_keys(engine: PythonEngine) -> None:
    arguments = (b"SCAN", b"0", b"COUNT", b"100")
    spec = engine.commands[b"SCAN"]
    assert engine.work(arguments, spec) == MEMBERS + 4
    run_command(engine, "SCAN 0")
    assert engine.work(arguments, spec) == 100
    assert engine.work((b"SCAN", b"0"), spec) == 10


def test_commands_on_single_elements_need_no_estimate(engine: PythonEngine) -> None:
    assert {"GET", "SET", "INCR", "HSET", "SADD", "LPUSH", "ZADD", "EXPIRE"} <= engine.brief


def test_source_of_a_script_does_not_affect_its_estimate(engine: PythonEngine) -> None:
    command = (b"EVAL", b"for i = 1, 9 do redis.call('SMEMBERS', KEYS[1]) end", b"1", b"c")
    assert engine.work(command, engine.commands[b"EVAL"]) == 1
