"""Tests the engine's estimates of a command's cost, which are made before it executes."""

import random

import pytest

from targets.engine.cost_rules import RULES
from targets.engine.protocol import Context
from targets.engine.python import PythonEngine
from targets.engine.table import find
from targets.memorydb_py.node.commands import COMMANDS as NODE_COMMANDS

MEMBERS = 3000


pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def engine() -> PythonEngine:
    return populate(MEMBERS)


@pytest.fixture(scope="module")
def small() -> PythonEngine:
    return populate(MEMBERS // 100)


def populate(size: int, *, indexed: bool = True) -> PythonEngine:
    engine = PythonEngine()
    for i in range(1, size + 1):
        for command in (
            f"SADD c {i}",
            f"RPUSH l {i}",
            f"ZADD z {i} {i}",
            f"XADD x {i}-1 f {i}",
            f"HSET h {i} v",
            f"SET k{i} v",
        ):
            run_command(engine, command)
    for command in (
        "SADD few 1 2",
        f"SETRANGE s {1000 * size} x",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g me STREAMS x >",
    ):
        run_command(engine, command)
    for command in ("SCAN 0", "SSCAN c 0", "HSCAN h 0", "ZSCAN z 0") if indexed else ():
        run_command(engine, command)
    return engine


def work(engine: PythonEngine, *texts: str) -> int:
    commands = [tuple(text.encode().split()) for text in texts]
    known = [(each, find(engine.commands | NODE_COMMANDS, each)) for each in commands]
    return engine.work(*known[0]) if len(known) == 1 else engine.transaction_work(known)


def run_command(engine: PythonEngine, command: str) -> None:
    engine.execute(tuple(command.encode().split()), Context(0, random.Random(0)))


@pytest.mark.parametrize(
    "command",
    [
        "SPOP c 10", "SRANDMEMBER c", "HRANDFIELD h 3", "ZRANDMEMBER z", "RANDOMKEY", "SCAN 0",
        "HSCAN h 0", "LPOP l", "LRANGE l -9 -1", "LTRIM l 1 -1", "LPOS l 5", "LREM l 1 5",
        "LPOS l x MAXLEN 9", "ZPOPMIN z many", "ZREVRANGE z 0 9", "ZRANGEBYSCORE z 0 inf LIMIT 5 9",
        "ZRANGE z + - BYLEX REV LIMIT 0 9", "ZREMRANGEBYSCORE z 0 9", "SINTER c few", "SDIFF few c",
        "ZINTERSTORE d 2 z few", "SINTERCARD 2 c c LIMIT 9", "GEORADIUS z 5 5 1 km", "RENAME z d",
        "XADD x * f v", "XADD x MAXLEN 3001 * f v", "XTRIM x MINID 9", "XRANGE x - + COUNT 9",
        "XREAD STREAMS x $", "XREADGROUP GROUP g me STREAMS x >", "XPENDING x g - + 9 me",
        "XAUTOCLAIM x g me 0 0 COUNT 9", "XINFO STREAM x", "GETRANGE s 0 9", "MEMORY USAGE h",
        "SMEMBERS l",
    ],
)  # fmt: skip
def test_estimate_of_bounded_work_does_not_grow_with_the_data(
    engine: PythonEngine, small: PythonEngine, command: str
) -> None:
    assert work(engine, command) <= work(small, command) < 50


@pytest.mark.parametrize(
    "command",
    [
        "SPOP c 999999", "RPOP l 2000", "ZMPOP 2 none z MIN COUNT 2999", "UNLINK z", "RENAME s z",
        "SMEMBERS c", "HGETALL h", "KEYS *", "SCAN 0 COUNT 9999", "FLUSHALL", "DEBUG DIGEST",
        "LRANGE l 0 -1", "LTRIM l 0 0", "LPOS l 1 RANK -1", "SORT l LIMIT 0 1", "ZREVRANGE z 0 -1",
        "ZREVRANGEBYSCORE z inf 0", "ZREMRANGEBYRANK z 0 -1", "ZRANGESTORE d z 0 -1", "SDIFF c few",
        "ZUNION 2 z few", "GEORADIUSBYMEMBER z 1 9 km", "XADD x MAXLEN ~ 10 * f v", "COPY x d",
        "XADD x NOMKSTREAM MINID = 5000 * f v", "XREVRANGE x + -", "XREAD STREAMS x 0", "DUMP h",
        "XPENDING x g - + 9 other", "XPENDING x g IDLE 9 - + 9", "XGROUP DELCONSUMER x g me",
        "XREADGROUP GROUP g me STREAMS x 0", "BITCOUNT s", "SETBIT s 0 1", "LCS s s",
        "SORT few STORE z", "GEORADIUS z 5 5 1 km STORE x",
        "GEOSEARCHSTORE x z FROMLONLAT 5 5 BYRADIUS 1 km",
    ],
)  # fmt: skip
def test_estimate_of_unbounded_work_grows_with_the_data(
    engine: PythonEngine, small: PythonEngine, command: str
) -> None:
    assert work(engine, command) > 5 * work(small, command)
    assert command.split()[0] not in engine.brief


def test_every_command_on_keys_has_a_rule_or_a_bounded_cost(small: PythonEngine) -> None:
    on_keys = {s.name for s in small.commands.values() if (s.keys[0] or s.movable) and not s.nested}
    assert on_keys - small.brief - RULES.keys() == {
        "BLMOVE",
        "BLPOP",
        "BRPOP",
        "BRPOPLPUSH",
        "GEODIST",
        "GEOHASH",
        "GEOPOS",
        "LINDEX",
        "LMOVE",
        "LSET",
        "MSETNX",
        "OBJECT|ENCODING",
        "OBJECT|FREQ",
        "OBJECT|IDLETIME",
        "OBJECT|REFCOUNT",
        "RPOPLPUSH",
        "XCLAIM",
        "XGROUP|CREATE",
        "XGROUP|CREATECONSUMER",
        "XGROUP|SETID",
    }


def test_estimates_accept_any_arguments_and_change_nothing(small: PythonEngine) -> None:
    words = (
        b"c l z x h s g me 0 1 2 -1 - + > inf km COUNT LIMIT RANK BY IDLE STREAMS MAXLEN".split()
    )
    words += [b"", b"%d" % (2**63 - 1), b"%d" % -(2**63)]
    rng, before = random.Random(0), small.digest()
    for spec in (small.commands | NODE_COMMANDS).values():
        name = spec.name.encode().split(b"|")
        for _ in range(200 * (spec.name in RULES)):
            length = abs(spec.arity) + rng.randrange(4) * (spec.arity < 0)
            assert small.work((*name, *rng.choices(words, k=length - len(name))), spec) >= 1
    assert small.digest() == before


@pytest.mark.parametrize(
    "command",
    [
        "LPOP l #",
        "SPOP c #",
        "SCAN 0 COUNT #",
        "XADD x MAXLEN # * f v",
        "XADD x MINID # * f v",
        "XADD x MINID 1-# * f v",
    ],
)
def test_estimate_handles_numbers_beyond_pythons_digit_limit(
    engine: PythonEngine, command: str
) -> None:
    arguments = tuple(command.replace("#", "9" * 5000).encode().split())
    spec = find(engine.commands, arguments)
    assert spec is not None
    assert 0 <= engine.work(arguments, spec) <= MEMBERS + 4


@pytest.mark.parametrize("command", ["SCAN 0", "RANDOMKEY", "SPOP c", "HRANDFIELD h", "ZSCAN z 0"])
def test_an_index_is_charged_once(command: str) -> None:
    engine = populate(600, indexed=False)
    first, twice = work(engine, command), work(engine, command, command)
    run_command(engine, command)
    assert twice - first == work(engine, command) < first / 5


def test_transaction_estimate_follows_a_renamed_value(engine: PythonEngine) -> None:
    assert work(engine, "RENAME l a", "RENAME a b", "SORT b") == 2 + work(engine, "SORT l")


def test_commands_on_single_elements_need_no_estimate(engine: PythonEngine) -> None:
    assert {"GET", "SET", "INCR", "HSET", "SADD", "LPUSH", "ZADD", "EXPIRE"} <= engine.brief


def test_source_of_a_script_does_not_affect_its_estimate(engine: PythonEngine) -> None:
    command = (b"EVAL", b"for i = 1, 9 do redis.call('SMEMBERS', KEYS[1]) end", b"1", b"c")
    assert engine.work(command, engine.commands[b"EVAL"]) == 1
