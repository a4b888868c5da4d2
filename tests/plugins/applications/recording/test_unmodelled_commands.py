"""A command that the model lacks excuses changes only to the keys that it can write."""

import pytest

from harness.plugins.applications.checking.streaming import StreamingVerifier
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.redis.command_table import COMMANDS, CommandFacts, CommandTable, KeySpec
from harness.topology import slot_of
from tests.plugins.applications.recording.recording_builder import Tape, bulk
from tests.support.application.recordings import QUEUED, check_recording

OK = b"+OK\r\n"
FLUSHSLOT = f"CLUSTER FLUSHSLOT {slot_of('a')}"
FUTURE_COMMANDS = {
    "PEEK": CommandFacts(frozenset({"readonly"}), (KeySpec(),)),
    "OBJECT|PEEK": CommandFacts(frozenset({"readonly"}), (KeySpec(2),)),
    "POKE": CommandFacts(frozenset({"write"}), (KeySpec(2),)),
    "CASCADE": CommandFacts(frozenset({"write", "incomplete"}), (KeySpec(),)),
    "UNFLAGGED": CommandFacts(keys=(KeySpec(),)),
    "MEMORY|EVICT": CommandFacts(frozenset({"write"})),
    "STATISTICS": CommandFacts(),
}


def check(tmp_path, exchanges, missing, *, streamed=False):
    """Write a and b, record `exchanges`, and read both keys. Only the recorder has the table."""
    tape, model = Tape(tmp_path / "traffic.bin"), RecordedCommands()
    model.command_table = CommandTable(COMMANDS | FUTURE_COMMANDS)
    tape.open()
    for line, reply in [("SET a 1", OK), ("SET b 1", OK), *exchanges]:
        tape.exchange(line, reply)
    for key in "ab":
        tape.exchange(f"GET {key}", b"$-1\r\n" if key == missing else bulk(b"1"))
    options = {"check": StreamingVerifier(model, 0), "commands": 10**6} if streamed else {}
    return check_recording(tape, server=model, **options)


def is_invalid(verdicts):
    return any(verdict.valid is False for verdict in verdicts.values())


@pytest.mark.slow
@pytest.mark.parametrize("streamed", [False, True])
@pytest.mark.parametrize("missing", "ab")
@pytest.mark.parametrize(
    ("line", "reply", "reach"),
    [
        (FLUSHSLOT, OK, "a"),
        (FLUSHSLOT, b"-ERR This instance has cluster support disabled\r\n", ""),
        ("TRIMSLOTS RANGES 1 0 16383", OK, "ab"),
        ("MEMORY EVICT", OK, "ab"),
        ("CASCADE a", OK, "ab"),
        ("UNLISTED x", OK, "ab"),
        ("POKE hard a", OK, "a"),
        ("UNFLAGGED a", OK, "a"),
        ("PEEK a", OK, ""),
        ("OBJECT PEEK a", OK, ""),
        ("STATISTICS a", OK, ""),
        ("CLIENT UNLISTED", OK, ""),
    ],
)
def test_only_reachable_keys_may_vanish(tmp_path, line, reply, reach, missing, streamed):
    verdicts = check(tmp_path, [(line, reply)], missing, streamed=streamed)
    assert is_invalid(verdicts) == (missing not in reach)


@pytest.mark.parametrize(
    "exchanges",
    [
        [("MULTI", OK), (FLUSHSLOT, QUEUED), ("EXEC", b"*1\r\n" + OK)],
        [(["EVAL", f"return redis.call{tuple(FLUSHSLOT.split())}", "1", "b"], OK)],
        [(["EVAL", "return redis.call('MEMORY', 'EVICT')", "1", "b"], OK)],
    ],
)
def test_a_nested_write_without_keys_is_no_false_positive(tmp_path, exchanges):
    assert not is_invalid(check(tmp_path, exchanges, "a"))


@pytest.mark.parametrize("streamed", [False, True])
def test_a_future_read_is_reported_and_leaves_its_transaction_checked(tmp_path, streamed):
    queued = [("MULTI", OK), ("PEEK a", QUEUED), ("DEL a", QUEUED)]
    verdicts = check(tmp_path, [*queued, ("EXEC", b"*2\r\n:7\r\n:1\r\n")], "a", streamed=streamed)
    for name in "kept-writes", "linearizable", "judged-keys":
        assert verdicts[name].valid is True, verdicts[name].why
    assert "some replies to PEEK" in repr(verdicts["judged-keys"])
