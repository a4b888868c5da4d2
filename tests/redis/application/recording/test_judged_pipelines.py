"""From recorded frames to verdicts: pipelines that overlap with other connections."""

from __future__ import annotations

import hashlib

import pytest

from harness.redis.application.recording import frames
from tests.redis.application.recording.conversation import Tape, bulk
from tests.redis.application.recording.test_judged import QUEUED, verdicts

OK, NIL = b"+OK\r\n", b"$-1\r\n"
PUSH = ["EVAL", "redis.call('rpush', 'l', ARGV[1]) return redis.call('llen', 'l')", "0"]
COUNT = "return redis.call('incr', KEYS[1])"
SHA = hashlib.sha1(COUNT.encode()).hexdigest()


@pytest.fixture
def tape(tmp_path):
    made = Tape(tmp_path / "traffic.bin")
    for connection in (1, 2, 3):
        made.open(connection)
    return made


def ask(tape, connection, *commands):
    for command in commands:
        tape.ask(command, connection)


def tell(tape, connection, *replies):
    for reply in replies:
        tape.tell(reply, connection)


def test_a_flush_in_a_pipeline_is_seen_before_it_is_answered(tape):
    tape.say("SET n 7")
    ask(tape, 2, "FLUSHALL", "INCR n")
    tape.say("GET n", bulk(b"1"))
    tell(tape, 2, OK, b":1\r\n")
    assert False not in verdicts(tape).values()


def test_a_listing_in_a_pipeline_has_its_turn(tape):
    ask(tape, 1, "RANDOMKEY", "SET a 5", "GET n")
    tape.say("SET a 3", OK, 2)
    tell(tape, 1, NIL, OK, NIL)
    tape.say("GET a", bulk(b"5"))
    assert False not in verdicts(tape).values()


def test_keys_that_a_script_does_not_declare_are_seen_before_it_is_answered(tape):
    ask(tape, 2, [*PUSH, "1"])
    ask(tape, 1, "LRANGE l 0 -1", "MULTI", [*PUSH, "7"], "GET c", "EXEC")
    tell(tape, 1, b"*1\r\n$1\r\n1\r\n", OK, QUEUED, QUEUED, b"*2\r\n:2\r\n$-1\r\n")
    tell(tape, 2, b":1\r\n")
    tape.say("LRANGE l 0 -1", b"*2\r\n$1\r\n1\r\n$1\r\n7\r\n")
    assert False not in verdicts(tape).values()


@pytest.mark.parametrize("count", [0, 2])
def test_keys_are_counted_before_or_after_a_flush(tape, count):
    tape.say("SET a 1")
    tape.say("SET b 1")
    tape.ask("DBSIZE", 2)
    tape.say("FLUSHALL")
    tape.tell(b":%d\r\n" % count, 2)
    assert False not in verdicts(tape).values()


@pytest.mark.parametrize(("seen", "right"), [(bulk(b"1"), True), (NIL, False)])
def test_a_transaction_is_seen_whole(tape, seen, right):
    ask(tape, 2, "MULTI", "SET u 1", "SET v 1", "EXEC")
    tell(tape, 2, OK, QUEUED, QUEUED)
    tape.say("GET u", bulk(b"1"))
    tape.say("GET v", seen)
    tell(tape, 2, b"*2\r\n+OK\r\n+OK\r\n")
    assert (False not in verdicts(tape).values()) is right


@pytest.mark.parametrize(
    ("second", "then", "right"),
    [("SET a 2", ("GET a", bulk(b"3")), True), ("SET a 2", ("GET a", bulk(b"2")), False),
     ("SET b 2", ("GET b", bulk(b"2")), True)],
)  # fmt: skip
def test_what_a_connection_sent_before_it_ended_keeps_its_order(tape, second, then, right):
    ask(tape, 1, "SET a 1", second, "SET a 3")
    tell(tape, 1, OK)
    tape.close(1, by=frames.BY_SERVER)
    tape.say("GET a", bulk(b"3"), 2)
    tape.say(*then, 2)
    assert (False not in verdicts(tape).values()) is right


@pytest.mark.parametrize(
    ("refused", "executed", "seen"),
    [("SET b 2", "DEL a", NIL), (["EVALSHA", SHA, "1", "b"], "SET a 2", bulk(b"2")),
     ("INCR b", "SET a 2", bulk(b"2"))],
    ids=["OOM", "NOSCRIPT", "MOVED"],
)  # fmt: skip
def test_a_command_without_an_answer_may_have_been_refused(tape, refused, executed, seen):
    """After refusing a command, the server still executes the next command of the pipeline."""
    tape.say("SET a 1")
    ask(tape, 1, refused, executed)
    tape.close(1, by=frames.BY_SERVER)
    tape.say("GET a", seen, 2)
    tape.say(["EVAL", COUNT, "1", "b"], b":1\r\n", 2)
    assert False not in verdicts(tape).values()


@pytest.mark.parametrize(
    "reply",
    [b":7\r\n", b"*3\r\n$1\r\na\r\n*0\r\n$-1\r\n", b"*2\r\n*0\r\n:1\r\n"],
    ids=["number", "odd", "nested"],
)
@pytest.mark.parametrize(
    "command",
    ["KEYS *", "RANDOMKEY", "SCAN 0", "DBSIZE", "WAIT 0 0", "SPOP z", "XREAD STREAMS x 0",
     "ZRANGE y 0 -1", "EXEC", "SUBSCRIBE c"],
)  # fmt: skip
def test_the_reply_to_another_command_is_a_violation(tape, command, reply):
    tape.say("SADD z a", b":1\r\n")
    if command == "EXEC":
        tape.say("MULTI")
        tape.say("INCR n", QUEUED)
    tape.say(command, reply)
    is_judged = command != "SUBSCRIBE c" and (command, reply) != ("WAIT 0 0", b":7\r\n")
    assert (False in verdicts(tape).values()) is is_judged
