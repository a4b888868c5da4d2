"""Tests which writes a WAIT or WAITAOF leaves unconfirmed."""

import pytest

from harness.redis.client import parse_concern
from tests.plugins.applications.recording.recording_builder import Tape

NO_REPLY, UNDELIVERED = "no reply", "undelivered"


def outcomes(tmp_path, steps, concern="wait=2", primaries=()):
    """Record commands, each alone or as (command, reply); return the marks and the counts."""
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    for step in steps:
        line, reply = (step, b"+OK\r\n") if isinstance(step, str) else step
        tape.request(line)
        if reply == UNDELIVERED:
            tape.reply(b":2\r\n" if line.startswith("WAIT ") else aof(1, 2), delivered=False)
        elif reply != NO_REPLY:
            tape.reply(b":%d\r\n" % reply if isinstance(reply, int) else reply)
    recording = tape.recording(concern=parse_concern(concern), primaries=primaries)
    marks = [op.how for op in recording.operations if op.type == "ok" and op.f != "read"]
    return marks, recording.seen.waits


def aof(local, replicas):
    return b"*2\r\n:%d\r\n:%d\r\n" % (local, replicas)


@pytest.mark.parametrize(
    ("concern", "waits", "outcome"),
    [
        ("wait=2", [("WAIT 2 100", 2)], "confirmed"),
        ("wait=2", [("wait 2 100", 1)], "unconfirmed"),
        ("wait=2", [("WAIT 2 100", NO_REPLY)], "unconfirmed"),
        ("wait=2", [("WAIT 2 100", UNDELIVERED)], "unconfirmed"),
        ("wait=2", [("WAIT 2 100", b"-UNBLOCKED force unblock\r\n")], "unconfirmed"),
        ("wait=2", [("WAIT 2 100", 1), ("WAIT 2 100", 2)], "confirmed"),
        ("wait=2", [("WAIT 2 100", 2), ("WAIT 2 100", 0)], "confirmed"),
        ("wait=2", [("WAIT 3 100", 2)], "confirmed"),
        ("wait=2", [("WAIT 1 100", 2)], "confirmed"),
        ("wait=2", [("WAIT 1 100", 1)], "weaker"),
        ("wait=2", [("WAIT 0 100", 0)], "weaker"),
        ("wait=2", [("WAIT 1 100", 1), ("WAIT 1 100", NO_REPLY)], "weaker"),
        ("wait=2", [("WAIT 1 100", 0)], "unconfirmed"),
        ("wait=2", [], "unwaited"),
        ("wait=2", [("WAIT two 100", b"-ERR value is not an integer\r\n")], "unwaited"),
        ("wait=2", [("WAIT 2", b"-ERR wrong number of arguments\r\n")], "unwaited"),
        ("wait=2", [("CLIENT REPLY SKIP", NO_REPLY), ("WAIT 2 1", NO_REPLY), "PING"], "unwaited"),
        ("wait=2", [("WAIT 2 100", 1), ("WAITAOF 0 2 100", aof(0, 2))], "confirmed"),
        ("wait=2", [("WAITAOF 0 2 100", aof(0, 0))], "unconfirmed"),
        ("wait=2", [("WAITAOF 1 1 100", aof(0, 1))], "weaker"),
        ("wait=2", [("WAITAOF 1 0 100", aof(0, 0))], "unwaited"),
        ("waitaof=1,1", [("WAITAOF 1 1 100", aof(1, 1))], "confirmed"),
        ("waitaof=1,1", [("WAITAOF 1 1 100", aof(0, 2))], "unconfirmed"),
        ("waitaof=1,1", [("WAITAOF 1 1 100", aof(1, 0))], "unconfirmed"),
        ("waitaof=1,1", [("WAITAOF 1 1 100", UNDELIVERED)], "unconfirmed"),
        ("waitaof=1,1", [("WAITAOF 1 0 100", aof(1, 0))], "weaker"),
        ("waitaof=1,1", [("WAIT 2 100", 0)], "unwaited"),
        ("waitaof=1,1", [("WAIT 2 100", 2), ("WAITAOF 1 1 100", aof(1, 0))], "unconfirmed"),
    ],
)
def test_the_waits_after_a_write_decide_its_outcome(tmp_path, concern, waits, outcome):
    marks, counts = outcomes(tmp_path, ["SET a 1", "SET b 1", *waits], concern)
    assert marks == [outcome if outcome.startswith("un") else None] * 2
    assert getattr(counts, outcome) == 2
    assert counts.confirmed + counts.unconfirmed + counts.weaker + counts.unwaited == 2


def test_a_wait_inside_a_transaction_is_ignored(tmp_path):
    queued = b"+QUEUED\r\n"
    steps = ["MULTI", ("SET a 1", queued), ("WAIT 2 0", queued), ("EXEC", b"*2\r\n+OK\r\n:0\r\n")]
    assert outcomes(tmp_path, ["SET b 1", *steps])[0] == ["unwaited", "unwaited"]


@pytest.mark.parametrize(
    ("primaries", "first"),
    [
        ([(0, "s1", "n1")], None),
        ([(0, "s1", "n1"), (5 * 10**6, "s1", None), (6 * 10**6, "s1", "n1")], None),
        ([(0, "s1", "n1"), (5 * 10**6, "s1", "n2"), (6 * 10**6, "s1", "n1")], "unconfirmed"),
    ],
)
def test_a_later_wait_confirms_a_write_unless_its_node_was_replaced(tmp_path, primaries, first):
    steps = ["SET a 1", ("WAIT 2 1", 0), "SET b 1", ("WAIT 2 1", 2), "SET c 1"]
    assert outcomes(tmp_path, steps, primaries=primaries)[0] == [first, None, "unwaited"]


def test_without_a_write_concern_nothing_is_marked(tmp_path):
    assert outcomes(tmp_path, ["SET a 1", ("WAIT 2 1", 0)], "none") == ([None], None)
