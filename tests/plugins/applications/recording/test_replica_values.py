"""Replica reads of an application may be stale, but must return a value that was written."""

import pytest

from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import QUEUED, check_recording
from tests.support.verdicts import violation_ids

LONG = "é" * 200
ONE = b":1\r\n"


def array(*values):
    return b"*%d\r\n" % len(values) + b"".join(bulk(value.encode()) for value in values)


def tape_with_replica_connection(path):
    """Return a traffic recording with connection 1 to n1, and READONLY connection 2 to n2."""
    tape = Tape(path / "traffic.bin")
    tape.open()
    tape.open(2, "n2")
    tape.exchange("READONLY", connection=2)
    return tape


def check_replica_values(tape, **options):
    return check_recording(tape, **options)["replica-values"]


@pytest.mark.parametrize(
    ("write", "write_reply", "read", "correct", "wrong"),
    [
        ("SET a 1", b"+OK\r\n", "GET a", bulk(b"1"), bulk(b"2")),
        ("set a é", b"+OK\r\n", "get a", bulk("é".encode()), bulk(b"e")),
        (f"SET a {LONG}", b"+OK\r\n", "GET a", bulk(LONG.encode()), bulk(LONG[1:].encode())),
        ("MSET a 1 b 2", b"+OK\r\n", "MGET a b", array("1", "2"), array("2", "1")),
        ("HSET a f v", ONE, "HGETALL a", array("f", "v"), array("f", "w")),
        ("RPUSH a x", ONE, "LRANGE a 0 -1", array("x"), array("x", "y")),
        ("SADD a x", ONE, "SMEMBERS a", array("x"), array("y")),
        ("ZADD a 1.50 x", ONE, "ZRANGE a 0 -1 WITHSCORES", array("x", "1.5"), array("y", "1.5")),
    ],
    ids=lambda given: given[:10] if isinstance(given, str) else "",
)
def test_a_stale_value_is_valid_but_an_unwritten_value_is_not(
    tmp_path, write, write_reply, read, correct, wrong
):
    tape = tape_with_replica_connection(tmp_path)
    tape.exchange(write, write_reply)
    tape.exchange("DEL a", ONE)
    tape.exchange(read, correct, 2)
    verdict = check_replica_values(tape)
    assert (verdict.valid, verdict.judged) == (True, True)
    tape.exchange(read, wrong, 2)
    verdict = check_replica_values(tape)
    assert verdict.valid is False
    assert violation_ids(verdict) == {"application-value-never-written"}
    assert "at n2" in verdict.why
    assert "no recorded command had written that value" in verdict.why


def test_a_value_whose_write_came_later_or_was_refused_is_invalid(tmp_path):
    tape = tape_with_replica_connection(tmp_path)
    tape.exchange("SET a 1", b"-OOM command not allowed\r\n")
    tape.exchange("GET a", bulk(b"1"), 2)
    tape.exchange("SET a 1")
    assert check_replica_values(tape).valid is False


def test_a_write_without_a_reply_may_be_visible(tmp_path):
    tape = tape_with_replica_connection(tmp_path)
    tape.request("SET a 1")
    tape.close()
    tape.exchange("GET a", bulk(b"1"), 2)
    assert check_replica_values(tape).valid is True


@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize(
    "write",
    [
        "INCRBY a 7",
        "APPEND a 7",
        "RENAMENX b a",
        "COPY b a",
        "EVAL x 0",
        "FCALL f 0",
        "JSON.SET a",
    ],
)
def test_values_that_the_server_may_have_computed_are_not_checked(tmp_path, write, together):
    tape = tape_with_replica_connection(tmp_path)
    if together:
        tape.exchange("MULTI")
        tape.exchange(write, QUEUED)
        tape.exchange("EXEC", b"*1\r\n" + ONE)
    else:
        tape.exchange(write, ONE)
    tape.exchange("GET a", bulk(b"7 and more"), 2)
    verdict = check_replica_values(tape)
    assert (verdict.valid, verdict.judged) == (True, False)


def test_replica_values_are_not_checked_if_the_servers_were_not_empty(tmp_path):
    tape = tape_with_replica_connection(tmp_path)
    tape.exchange("GET a", bulk(b"old"), 2)
    assert check_replica_values(tape).valid is False
    assert check_replica_values(tape, empty=False).judged is False
