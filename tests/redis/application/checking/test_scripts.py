"""Tests the checks of Lua scripts whose results depend on the server's time, IDs or ordering."""

from __future__ import annotations

from typing import Any

import pytest

from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.redis.application.workload import Application
from harness.workloads.base import WorkloadOptions

MS = 1_000_000
BEGAN_MS = 1_800_000_000_000
RARELY = """if ARGV[1] == 'tidy' then return redis.call('LASTSAVE') end
return redis.call('INCR', KEYS[1])"""
BY_VARIABLE = "local call = redis.call; return call('TIME')[1]"
LOGGED = """redis.call('XADD', KEYS[1], '*', 'n', ARGV[1])
return redis.call('INCR', KEYS[2])"""
STAMPED = """local id = redis.call('XADD', KEYS[1], '*', 'n', ARGV[1])
return redis.call('SET', KEYS[2], id)"""
FIELDS = "return redis.call('HGETALL', KEYS[1])"
MOVED = """for _, member in ipairs(redis.call('SMEMBERS', KEYS[1])) do
redis.call('RPUSH', KEYS[2], member) end return 1"""
NAMELESS = """local n = redis.call('INCR', KEYS[1])
redis.call('SET', KEYS[1] .. ':' .. n, ARGV[1]) return n"""

LIMIT = """local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end
return {n, redis.call('PTTL', KEYS[1])}"""
DATED = """local now = redis.call('TIME')
redis.call('SET', KEYS[1], now[2])
return redis.call('INCR', KEYS[2])"""


def verdicts(*sent: tuple[Any, ...]) -> dict[str, Any]:
    """Check commands, and return the verdict of each property.

    Each command is (arguments, reply), optionally followed by its call and return times in ms.
    """
    ops = []
    for i, (words, reply, *times) in enumerate(sent):
        called, returned = times or (2 * i, 2 * i + 1)
        f = "script" if words[0] == "EVAL" else "read" if words[0] in ("GET", "XLEN") else "write"
        at = BEGAN_MS + called, BEGAN_MS + returned
        ops.append((called, "invoke", i, f, [0, [words, None, at[0], None]]))
        ops.append((returned, "ok", i, f, [0, [words, reply, *at]]))
    history = History()
    for index, (at_ms, kind, process, f, value) in enumerate(sorted(ops, key=lambda op: op[0])):
        history.append(Op(index, at_ms * MS, kind, process, f, value))
    made = Application(WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15"))
    return {name: claim.check(Recorded(history)) for name, claim in made.claims().items()}


@pytest.mark.parametrize(
    ("sent", "valid"),
    [
        ([(["EVAL", RARELY, "1", "n", ""], 1), (["GET", "n"], "1")], True),
        ([(["EVAL", RARELY, "1", "n", ""], 1), (["GET", "n"], "2")], False),
        ([(["EVAL", BY_VARIABLE, "0"], "1800000000")], True),
        ([(["EVAL", LOGGED, "2", "log", "n", "a"], 1), (["XLEN", "log"], 1)], True),
        ([(["EVAL", LOGGED, "2", "log", "n", "a"], 1), (["GET", "n"], "0")], False),
        ([(["EVAL", STAMPED, "2", "log", "id", "a"], "OK"), (["GET", "id"], "17-3")], True),
        ([(["HSET", "h", "a", "1", "b", "2"], 2),
          (["EVAL", FIELDS, "1", "h"], ["b", "2", "a", "1"])], True),
        ([(["HSET", "h", "a", "1", "b", "2"], 2),
          (["EVAL", FIELDS, "1", "h"], ["b", "2", "a", "3"])], False),
        ([(["SADD", "s", "a", "b"], 2), (["EVAL", MOVED, "2", "s", "l"], 1),
          (["LPOP", "l"], "b")], True),
    ],
)  # fmt: skip
def test_scripts_are_judged_by_what_they_did(sent: list[Any], valid: bool) -> None:
    found = verdicts(*sent)
    assert all(verdict.valid is not False for verdict in found.values()) is valid, found


def test_writes_that_do_not_depend_on_the_time_are_checked_without_a_trace() -> None:
    first = (["EVAL", LIMIT, "1", "n"], [1, 60000])
    for sent, valid in [
        ([first, (["EVAL", LIMIT, "1", "n"], [2, 59998]), (["GET", "n"], "2")], True),
        ([first, (["EVAL", LIMIT, "1", "n"], [2, 59998]), (["GET", "n"], "1")], False),
    ]:
        found = verdicts(*sent)
        assert all(verdict.valid is not False for verdict in found.values()) is valid
        assert not found["judged-keys"].evidence["unchecked"]
    dated = ["EVAL", DATED, "2", "at", "n"], 1
    found = verdicts(dated, (["GET", "at"], "777"), (["GET", "n"], "1"))
    assert found["judged-keys"].evidence["unjudged"] == {"TIME in a script": 1}
    assert found["linearizable"].valid is not False
    assert verdicts(dated, (["GET", "n"], "2"))["linearizable"].valid is False


def test_another_order_is_found_for_scripts_that_make_keys_which_they_do_not_name() -> None:
    found = verdicts(
        (["EVAL", NAMELESS, "1", "job", "a"], 2, 0, 5),
        (["EVAL", NAMELESS, "1", "job", "b"], 1, 1, 6),
        (["GET", "job:1"], "b", 7, 8),
        (["GET", "job:2"], "a", 9, 10),
        (["GET", "job:3"], None, 11, 12),
    )
    assert found["linearizable"].valid is True, found
    assert found["judged-keys"].evidence["written_keys"] == 3


def test_a_key_is_not_judged_because_it_was_read_after_its_last_write() -> None:
    tidy = ["EVAL", RARELY, "1", "n", "tidy"]
    found = verdicts((["SET", "n", "1"], "OK"), (tidy, 5), (["GET", "n"], "7"))
    assert found["judged-keys"].evidence["unjudged"] == {"EVAL": 1}


def test_a_stream_is_judged_until_the_server_may_trim_it() -> None:
    add = ["XADD", "x", "MAXLEN", "~", "2", "*", "f", "v"]
    two = [(add, "5-1"), (add, "6-1")]
    found = verdicts(*two, (["XLEN", "x"], 2))
    assert not found["judged-keys"].evidence["unchecked"]
    assert verdicts(*two, (["XLEN", "x"], 1))["kept-writes"].valid is False
    assert verdicts(*two, (add, "7-1"), (["XLEN", "x"], 2))["kept-writes"].valid is True
