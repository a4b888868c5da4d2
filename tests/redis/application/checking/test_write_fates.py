"""Tests the order of evidence: what the model lacks never overrides a position."""

from __future__ import annotations

import pytest

from harness.checkers.verdict import UNKNOWN
from tests.redis.application.recording.recording_builder import MS
from tests.support.application.failover import check_failover, eval_command
from tests.support.application.recordings import check_recording
from tests.support.application.shard import Shard
from tests.support.application.traced_server import Server

# The model cannot predict the reply, because the script branches on a TTL.
LIMITER = """local n = redis.call('INCR', KEYS[1])
if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], 100) end
return n"""
TIMED_COUNTER = """local n = redis.call('INCRBY', KEYS[1], redis.call('TIME')[2])
redis.call('PEXPIRE', KEYS[1], 100) return n"""
BLIND_WRITE = "redis.call('PSETEX', KEYS[1], 100, redis.call('TIME')[2]) return 1"
HEARTBEAT = """redis.call('HSET', KEYS[1], 'at', redis.call('TIME')[2])
redis.call('PEXPIRE', KEYS[1], 100) return 1"""


class UnreadServer(Server):
    """A server on which no command has read a key yet."""

    def __call__(self, *arguments):
        return None if arguments[1] == "plain" else super().__call__(*arguments)


def check_scripts(folder, script, keys, *, measured):
    server = UnreadServer(folder, measured=measured)
    for key in keys:
        server("EVAL", script, 1, key)
    server.tape.time += 1000 * MS
    for key in keys:
        server("TYPE", key)
    found = check_recording(server.tape, monitor=server.monitor)
    return found["kept-writes"].valid, found["linearizable"].valid


@pytest.mark.parametrize("script", [BLIND_WRITE, HEARTBEAT])
@pytest.mark.parametrize(("measured", "valid"), [(True, True), (False, UNKNOWN)])
def test_positions_show_durability_without_any_read(tmp_path, script, measured, valid):
    assert check_scripts(tmp_path, script, "aa", measured=measured) == (valid, UNKNOWN)


@pytest.mark.parametrize(("restart", "valid"), [(False, True), (True, UNKNOWN)])
def test_unread_writes_need_their_own_positions(tmp_path, restart, valid):
    shard = Shard(tmp_path)
    for key in "ab":
        shard.send(f"SET {key} 1 PX 100")
    shard.replace_primary(lost=1, restart=restart)
    shard.send("DEL a")
    assert shard.check()["kept-writes"].valid == valid


def test_positions_are_no_evidence_without_a_write(tmp_path):
    shard = Shard(tmp_path)
    shard.send("GET a")
    assert shard.check()["kept-writes"].valid == UNKNOWN


@pytest.mark.parametrize("script", [LIMITER, TIMED_COUNTER])
@pytest.mark.parametrize(("keys", "valid"), [("aa", True), ("ab", UNKNOWN)])
def test_a_script_counts_as_a_read_only_of_an_earlier_write(tmp_path, script, keys, valid):
    assert check_scripts(tmp_path, script, keys, measured=True) == (True, valid)


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize("measured", [False, True])
def test_a_position_decides_a_script_whose_error_may_be_a_refusal(tmp_path, measured, lost):
    call = eval_command("$('INCR', 'k') return {err = $('GET', 'j')}")
    found = check_failover(
        tmp_path, [("SET", "j", "BUSY x")], [call], [], measured=measured, lost=lost
    )
    assert found["kept-writes"].valid == (True if measured and not lost else UNKNOWN)
