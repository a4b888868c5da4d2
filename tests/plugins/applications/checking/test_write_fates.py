"""Tests the order of evidence: what the model lacks never overrides a position."""

import pytest

from harness.checkers.verdict import UNKNOWN
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.failover import check_failover, eval_command
from tests.support.application.recordings import check_recording
from tests.support.application.shard import Shard
from tests.support.application.traced_server import Server

# The model cannot predict the reply, because the script branches on a TTL.
LIMITER = """local n = redis.call('INCR', KEYS[1])
if redis.call('PTTL', KEYS[1]) < 0 then redis.call('PEXPIRE', KEYS[1], 100) end
return n"""
RENEWING_LIMITER = "redis.call('SET', KEYS[1], 0, 'PX', 100, 'NX') " + LIMITER
TIMED_COUNTER = """local n = redis.call('INCRBY', KEYS[1], redis.call('TIME')[2])
redis.call('PEXPIRE', KEYS[1], 100) return n"""
BLIND_WRITE = "redis.call('PSETEX', KEYS[1], 100, redis.call('TIME')[2]) return 1"
HEARTBEAT = """redis.call('HSET', KEYS[1], 'at', redis.call('TIME')[2])
redis.call('PEXPIRE', KEYS[1], 100) return 1"""
REFILL = ["HSET h b 1", "PEXPIRE h 2000"]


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


@pytest.mark.parametrize(("pause_ms", "valid"), [(0, False), (200, True)])
def test_a_lost_script_may_have_shown_the_loss_before_it(tmp_path, pause_ms, valid):
    """Both calls are lost and expire, but without a pause the second returned 1 instead of 2."""
    server = Server(tmp_path, measured=True)
    fork = server.tape.offset("n1")
    for node, connection in ("n2", 3), ("n3", 4):
        server("EVAL", LIMITER, 1, "k")
        server.state.drop(b"k")
        server.fail_over(fork, node, connection)
        server.tape.time += pause_ms * MS
    server.tape.time += 1000 * MS
    server("TYPE", "k")
    assert check_recording(server.tape, monitor=server.monitor)["kept-writes"].valid is valid


@pytest.mark.parametrize(
    ("script", "pause_ms", "count", "valid"),
    [
        (RENEWING_LIMITER, 70, 2, True),
        (RENEWING_LIMITER, 90, 2, UNKNOWN),  # harmless, but the model cannot check the count
        (RENEWING_LIMITER, 104, 1, UNKNOWN),
        (RENEWING_LIMITER, 128, 1, False),
        (LIMITER, 90, 2, True),  # the trace shows whether the script set a new TTL
        (LIMITER, 104, 1, False),
    ],
    ids=lambda each: {LIMITER: "traced", RENEWING_LIMITER: "ambiguous"}.get(each),
)
def test_a_script_near_the_end_of_a_window_may_begin_the_next(
    tmp_path, script, pause_ms, count, valid
):
    server = Server(tmp_path, measured=True)
    server("EVAL", script, 1, "k")
    server.tape.time += pause_ms * MS
    fork = server.tape.offset("n1")
    assert server("EVAL", script, 1, "k") == count
    server.state.drop(b"k")
    server.fail_over(fork)
    server.tape.time += 60 * MS
    server("GET", "k")
    assert check_recording(server.tape, monitor=server.monitor)["kept-writes"].valid == valid


@pytest.mark.parametrize("pause_ms", [80, 90, 96])
def test_a_script_near_the_end_of_a_window_is_valid_if_nothing_is_lost(tmp_path, pause_ms):
    def pause(ms):
        return lambda server: setattr(server.tape, "time", server.tape.time + ms * MS)

    call = "EVAL", RENEWING_LIMITER, 1, "k"
    at_risk, later = [call, pause(pause_ms), call], [pause(40), ("GET", "k")]
    found = check_failover(tmp_path, [], at_risk, later, lost=False, measured=False)
    assert found["kept-writes"].valid is True


@pytest.mark.parametrize(
    ("second_term", "valid"),
    [
        ([*REFILL, "HGETALL h"], False),
        (REFILL, True),
        (["DEL h"], False),
        (["SET h 1 PX 2000", "GET h"], True),
        (["SET h 1 PX 2000", "INCR h", "GET h"], True),
        ([*REFILL, "HGET h b"], True),
        (["SET j 1 PX 2000", "EXISTS j h"], False),
        (["SET j 1 PX 2000", "KEYS *"], False),
        (["SET j 1 PX 2000", "KEYS j"], True),
    ],
)
def test_a_read_between_two_losses_can_show_the_first(tmp_path, second_term, valid):
    shard = Shard(tmp_path)
    for line in "SET a 1", "GET a", "HSET h a 1", "PEXPIRE h 2000":
        shard.send(line)
    shard.replace_primary(lost=2)
    for line in second_term:
        shard.send(line)
    shard.replace_primary(lost=len(shard.primary.log) - 1)
    assert shard.check()["kept-writes"].valid is valid
