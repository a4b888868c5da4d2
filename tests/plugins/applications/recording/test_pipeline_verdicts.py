"""From recorded traffic to verdicts: pipelines that overlap with other connections."""

import hashlib

import pytest

from harness.plugins.applications.recording import frames
from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import QUEUED, verdicts

OK, NIL = b"+OK\r\n", b"$-1\r\n"
PUSH_SCRIPT_CALL = ["EVAL", "redis.call('rpush', 'l', ARGV[1]) return redis.call('llen', 'l')", "0"]
INCR_SCRIPT = "return redis.call('incr', KEYS[1])"
SHA = hashlib.sha1(INCR_SCRIPT.encode()).hexdigest()


@pytest.fixture
def tape(tmp_path):
    result = Tape(tmp_path / "traffic.bin")
    for connection in (1, 2, 3):
        result.open(connection)
    return result


def record_requests(tape, connection, *commands):
    for command in commands:
        tape.request(command, connection)


def record_replies(tape, connection, *replies):
    for reply in replies:
        tape.reply(reply, connection)


def test_a_pipelined_flush_may_be_visible_before_its_reply(tape):
    tape.exchange("SET n 7")
    record_requests(tape, 2, "FLUSHALL", "INCR n")
    tape.exchange("GET n", bulk(b"1"))
    record_replies(tape, 2, OK, b":1\r\n")
    assert False not in verdicts(tape).values()


def test_a_pipelined_key_listing_executes_in_pipeline_order(tape):
    record_requests(tape, 1, "RANDOMKEY", "SET a 5", "GET n")
    tape.exchange("SET a 3", OK, 2)
    record_replies(tape, 1, NIL, OK, NIL)
    tape.exchange("GET a", bulk(b"5"))
    assert False not in verdicts(tape).values()


def test_script_writes_to_undeclared_keys_may_be_visible_before_the_reply(tape):
    record_requests(tape, 2, [*PUSH_SCRIPT_CALL, "1"])
    record_requests(tape, 1, "LRANGE l 0 -1", "MULTI", [*PUSH_SCRIPT_CALL, "7"], "GET c", "EXEC")
    record_replies(tape, 1, b"*1\r\n$1\r\n1\r\n", OK, QUEUED, QUEUED, b"*2\r\n:2\r\n$-1\r\n")
    record_replies(tape, 2, b":1\r\n")
    tape.exchange("LRANGE l 0 -1", b"*2\r\n$1\r\n1\r\n$1\r\n7\r\n")
    assert False not in verdicts(tape).values()


@pytest.mark.parametrize("count", [0, 2])
def test_dbsize_may_execute_before_or_after_a_concurrent_flush(tape, count):
    tape.exchange("SET a 1")
    tape.exchange("SET b 1")
    tape.request("DBSIZE", 2)
    tape.exchange("FLUSHALL")
    tape.reply(b":%d\r\n" % count, 2)
    assert False not in verdicts(tape).values()


@pytest.mark.parametrize(("seen", "is_correct"), [(bulk(b"1"), True), (NIL, False)])
def test_a_transaction_becomes_visible_atomically(tape, seen, is_correct):
    record_requests(tape, 2, "MULTI", "SET u 1", "SET v 1", "EXEC")
    record_replies(tape, 2, OK, QUEUED, QUEUED)
    tape.exchange("GET u", bulk(b"1"))
    tape.exchange("GET v", seen)
    record_replies(tape, 2, b"*2\r\n+OK\r\n+OK\r\n")
    assert (False not in verdicts(tape).values()) is is_correct


@pytest.mark.parametrize(
    ("second", "then", "is_correct"),
    [
        ("SET a 2", ("GET a", bulk(b"3")), True),
        ("SET a 2", ("GET a", bulk(b"2")), False),
        ("SET b 2", ("GET b", bulk(b"2")), True),
    ],
)
def test_pending_commands_of_a_closed_connection_keep_their_order(tape, second, then, is_correct):
    record_requests(tape, 1, "SET a 1", second, "SET a 3")
    record_replies(tape, 1, OK)
    tape.close(1, by=frames.BY_SERVER)
    tape.exchange("GET a", bulk(b"3"), 2)
    tape.exchange(*then, 2)
    assert (False not in verdicts(tape).values()) is is_correct


@pytest.mark.parametrize(
    ("refused", "executed", "seen"),
    [
        ("SET b 2", "DEL a", NIL),
        (["EVALSHA", SHA, "1", "b"], "SET a 2", bulk(b"2")),
        ("INCR b", "SET a 2", bulk(b"2")),
    ],
    ids=["OOM", "NOSCRIPT", "MOVED"],
)
def test_a_command_without_a_reply_may_have_been_refused(tape, refused, executed, seen):
    """After refusing a command, the server still executes the next command of the pipeline."""
    tape.exchange("SET a 1")
    record_requests(tape, 1, refused, executed)
    tape.close(1, by=frames.BY_SERVER)
    tape.exchange("GET a", seen, 2)
    tape.exchange(["EVAL", INCR_SCRIPT, "1", "b"], b":1\r\n", 2)
    assert False not in verdicts(tape).values()


@pytest.mark.slow
@pytest.mark.parametrize(
    "reply",
    [b":7\r\n", b"*3\r\n$1\r\na\r\n*0\r\n$-1\r\n", b"*2\r\n*0\r\n:1\r\n"],
    ids=["number", "odd", "nested"],
)
@pytest.mark.parametrize(
    "command",
    [
        "KEYS *",
        "RANDOMKEY",
        "SCAN 0",
        "DBSIZE",
        "WAIT 0 0",
        "SPOP z",
        "XREAD STREAMS x 0",
        "ZRANGE y 0 -1",
        "EXEC",
        "SUBSCRIBE c",
    ],
)
def test_a_reply_that_does_not_fit_its_command_is_a_violation(tape, command, reply):
    tape.exchange("SADD z a", b":1\r\n")
    if command == "EXEC":
        tape.exchange("MULTI")
        tape.exchange("INCR n", QUEUED)
    tape.exchange(command, reply)
    is_violation = command != "SUBSCRIBE c" and (command, reply) != ("WAIT 0 0", b":7\r\n")
    assert (False in verdicts(tape).values()) is is_violation
