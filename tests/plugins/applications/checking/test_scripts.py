"""Tests the checks of Lua scripts whose results depend on the server's time, IDs or ordering."""

from typing import Any

import pytest

from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from harness.plugins.applications.workload import Application
from harness.workloads.base import WorkloadOptions

MS = 1_000_000
BEGAN_MS = 1_800_000_000_000
INCR_OR_LASTSAVE = """if ARGV[1] == 'tidy' then return redis.call('LASTSAVE') end
return redis.call('INCR', KEYS[1])"""
TIME_VIA_VARIABLE = "local call = redis.call; return call('TIME')[1]"
XADD_THEN_INCR = """redis.call('XADD', KEYS[1], '*', 'n', ARGV[1])
return redis.call('INCR', KEYS[2])"""
STORE_STREAM_ID = """local id = redis.call('XADD', KEYS[1], '*', 'n', ARGV[1])
return redis.call('SET', KEYS[2], id)"""
RETURN_HGETALL = "return redis.call('HGETALL', KEYS[1])"
COPY_SET_TO_LIST = """for _, member in ipairs(redis.call('SMEMBERS', KEYS[1])) do
redis.call('RPUSH', KEYS[2], member) end return 1"""
WRITE_UNDECLARED_KEY = """local n = redis.call('INCR', KEYS[1])
redis.call('SET', KEYS[1] .. ':' .. n, ARGV[1]) return n"""

RATE_LIMITER = """local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end
return {n, redis.call('PTTL', KEYS[1])}"""
STORE_TIME = """local now = redis.call('TIME')
redis.call('SET', KEYS[1], now[2])
return redis.call('INCR', KEYS[2])"""


def check_commands(*sent: tuple[Any, ...]) -> dict[str, Any]:
    """Check commands, and return the verdict of each property.

    Each command is (arguments, reply), optionally followed by its call and return times in ms.
    """
    ops = []
    for i, (arguments, reply, *times) in enumerate(sent):
        called, returned = times or (2 * i, 2 * i + 1)
        f = (
            "script"
            if arguments[0] == "EVAL"
            else "read"
            if arguments[0] in ("GET", "XLEN")
            else "write"
        )
        at = BEGAN_MS + called, BEGAN_MS + returned
        ops.append((called, "invoke", i, f, [0, [arguments, None, at[0], None]]))
        ops.append((returned, "ok", i, f, [0, [arguments, reply, *at]]))
    history = History()
    for index, (at_ms, kind, process, f, value) in enumerate(sorted(ops, key=lambda op: op[0])):
        history.append(Op(index, at_ms * MS, kind, process, f, value))
    workload = Application(WorkloadOptions(nodes=("n1",), concurrency=1, server="redis 7.0.15"))
    return {name: claim.check(Recorded(history)) for name, claim in workload.claims().items()}


@pytest.mark.parametrize(
    ("sent", "valid"),
    [
        ([(["EVAL", INCR_OR_LASTSAVE, "1", "n", ""], 1), (["GET", "n"], "1")], True),
        ([(["EVAL", INCR_OR_LASTSAVE, "1", "n", ""], 1), (["GET", "n"], "2")], False),
        ([(["EVAL", TIME_VIA_VARIABLE, "0"], "1800000000")], True),
        ([(["EVAL", XADD_THEN_INCR, "2", "log", "n", "a"], 1), (["XLEN", "log"], 1)], True),
        ([(["EVAL", XADD_THEN_INCR, "2", "log", "n", "a"], 1), (["GET", "n"], "0")], False),
        ([(["EVAL", STORE_STREAM_ID, "2", "log", "id", "a"], "OK"), (["GET", "id"], "17-3")], True),
        (
            [
                (["HSET", "h", "a", "1", "b", "2"], 2),
                (["EVAL", RETURN_HGETALL, "1", "h"], ["b", "2", "a", "1"]),
            ],
            True,
        ),
        (
            [
                (["HSET", "h", "a", "1", "b", "2"], 2),
                (["EVAL", RETURN_HGETALL, "1", "h"], ["b", "2", "a", "3"]),
            ],
            False,
        ),
        (
            [
                (["SADD", "s", "a", "b"], 2),
                (["EVAL", COPY_SET_TO_LIST, "2", "s", "l"], 1),
                (["LPOP", "l"], "b"),
            ],
            True,
        ),
    ],
)
def test_scripts_are_checked_by_the_commands_that_they_executed(
    sent: list[Any], valid: bool
) -> None:
    found = check_commands(*sent)
    assert all(verdict.valid is not False for verdict in found.values()) is valid, found


def test_writes_that_do_not_depend_on_the_time_are_checked_without_a_trace() -> None:
    first = (["EVAL", RATE_LIMITER, "1", "n"], [1, 60000])
    for sent, valid in [
        ([first, (["EVAL", RATE_LIMITER, "1", "n"], [2, 59998]), (["GET", "n"], "2")], True),
        ([first, (["EVAL", RATE_LIMITER, "1", "n"], [2, 59998]), (["GET", "n"], "1")], False),
    ]:
        found = check_commands(*sent)
        assert all(verdict.valid is not False for verdict in found.values()) is valid
        assert not found["judged-keys"].evidence["unchecked"]
    store_time = ["EVAL", STORE_TIME, "2", "at", "n"], 1
    found = check_commands(store_time, (["GET", "at"], "777"), (["GET", "n"], "1"))
    assert found["judged-keys"].evidence["unjudged"] == {"TIME in a script": 1}
    assert found["linearizable"].valid is not False
    assert check_commands(store_time, (["GET", "n"], "2"))["linearizable"].valid is False


def test_concurrent_scripts_that_write_undeclared_keys_can_be_reordered() -> None:
    found = check_commands(
        (["EVAL", WRITE_UNDECLARED_KEY, "1", "job", "a"], 2, 0, 5),
        (["EVAL", WRITE_UNDECLARED_KEY, "1", "job", "b"], 1, 1, 6),
        (["GET", "job:1"], "b", 7, 8),
        (["GET", "job:2"], "a", 9, 10),
        (["GET", "job:3"], None, 11, 12),
    )
    assert found["linearizable"].valid is True, found
    assert found["judged-keys"].evidence["written_keys"] == 3


def test_a_read_after_an_unsupported_script_does_not_make_its_key_checked() -> None:
    call_lastsave = ["EVAL", INCR_OR_LASTSAVE, "1", "n", "tidy"]
    found = check_commands((["SET", "n", "1"], "OK"), (call_lastsave, 5), (["GET", "n"], "7"))
    assert found["judged-keys"].evidence["unjudged"] == {"EVAL": 1}


def test_stream_length_is_checked_until_approximate_trimming_may_apply() -> None:
    add = ["XADD", "x", "MAXLEN", "~", "2", "*", "f", "v"]
    two = [(add, "5-1"), (add, "6-1")]
    found = check_commands(*two, (["XLEN", "x"], 2))
    assert not found["judged-keys"].evidence["unchecked"]
    assert check_commands(*two, (["XLEN", "x"], 1))["kept-writes"].valid is False
    assert check_commands(*two, (add, "7-1"), (["XLEN", "x"], 2))["kept-writes"].valid is True
