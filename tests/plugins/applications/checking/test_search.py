"""Tests that verdicts do not depend on how the search splits a history into segments.

Also tests writes whose reply the server sent but the application never received.
"""

import pytest

from harness.checkers.verdict import UNKNOWN
from harness.plugins.applications.checking.search import MIN_SEGMENT_OPS
from tests.plugins.applications.recording.recording_builder import bulk
from tests.support.application.probed_tape import ProbedTape
from tests.support.application.recordings import QUEUED, check_recording, verdicts

SAME_NODE, NEW_PRIMARY = 2, 3  # connection numbers


@pytest.fixture
def measured():
    return False


@pytest.fixture
def tape(tmp_path, measured):
    tape = ProbedTape(tmp_path / "traffic.bin", measured=measured)
    tape.open()
    tape.open(SAME_NODE)
    send(tape, "SET k first")
    return tape


def send(tape, write, *, delivered=True):
    tape.request(write)
    tape.advance("n1")
    tape.reply(b"+OK\r\n", delivered=delivered)


def send_undelivered(tape, command):
    """Record a command whose reply the server sends, but the application never receives."""
    send(tape, command, delivered=False)
    tape.close()


def read_first_value(tape, reader, fork):
    if reader == NEW_PRIMARY:
        tape.promote("n2", fork)
        tape.open(NEW_PRIMARY, "n2")
    tape.exchange("GET k", bulk(b"first"), reader)


@pytest.mark.slow
@pytest.mark.parametrize("writes", range(MIN_SEGMENT_OPS - 3, MIN_SEGMENT_OPS + 1))
def test_an_ignored_watch_is_found_at_the_end_of_a_segment(tape, writes):
    for number in range(writes):
        tape.exchange(f"SET k {number}")
    tape.exchange("WATCH k")
    tape.exchange("SET k x", connection=SAME_NODE)
    tape.exchange("MULTI")
    tape.exchange("SET k y", QUEUED)
    tape.exchange("EXEC", b"*1\r\n+OK\r\n")
    tape.exchange("GET k", bulk(b"y"))
    assert False in verdicts(tape).values()


@pytest.mark.parametrize("was_executed", [False, True])
def test_an_unanswered_write_takes_effect_in_only_one_segment(tape, was_executed):
    tape.request("SET k unanswered", SAME_NODE)
    tape.close(SAME_NODE)
    tape.exchange("GET k", bulk(b"unanswered" if was_executed else b"first"))
    for number in range(MIN_SEGMENT_OPS + 10):
        tape.exchange(f"SET k {number}")
    tape.exchange("GET k", bulk(b"unanswered"))
    assert (False in verdicts(tape).values()) == was_executed


@pytest.mark.parametrize(("reads", "valid"), [(2, True), (3, False)])
def test_two_unanswered_writes_explain_only_two_segments(tape, reads, valid):
    for connection in 8, 9:
        tape.open(connection)
        tape.request("SET k unanswered", connection)
        tape.close(connection)
    for _ in range(reads):
        tape.exchange("GET k", bulk(b"unanswered"))
        for number in range(MIN_SEGMENT_OPS + 10):
            tape.exchange(f"SET k {number}")
    assert all(each is True for each in verdicts(tape).values()) == valid
    assert (False not in verdicts(tape).values()) == valid


@pytest.mark.parametrize(
    ("reader", "measured"), [(SAME_NODE, False), (NEW_PRIMARY, False), (NEW_PRIMARY, True)]
)
class TestALostWriteWithAnUndeliveredReply:
    @pytest.mark.parametrize("command", ["SET k x", "FLUSHALL"])
    def test_is_not_a_violation(self, tape, reader, command):
        fork = tape.offset("n1")
        send_undelivered(tape, command)
        read_first_value(tape, reader, fork)
        assert set(verdicts(tape).values()) == {True}

    def test_does_not_hide_the_loss_of_an_earlier_write(self, tape, reader):
        """Without a change of primary, the loss of both writes appears as a wrong reply."""
        fork = tape.offset("n1")
        send(tape, "SET k acknowledged")
        send_undelivered(tape, "SET k x")
        read_first_value(tape, reader, fork)
        found = check_recording(tape)
        if reader == SAME_NODE:
            assert found["linearizable"].valid is False
        else:
            assert found["kept-writes"].valid is False
            assert "SET k acknowledged" in found["kept-writes"].why

    def test_is_a_violation_if_the_application_has_read_it(self, tape, reader):
        """A failover without positions may leave this unknown."""
        fork = tape.offset("n1")
        send_undelivered(tape, "SET k x")
        tape.exchange("GET k", bulk(b"x"), SAME_NODE)
        read_first_value(tape, reader, fork)
        is_guessed = reader == NEW_PRIMARY and not tape.measured
        assert verdicts(tape)["linearizable"] in ((False, UNKNOWN) if is_guessed else (False,))
