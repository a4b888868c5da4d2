"""Tests that the retry of a write without a reply is detected, however often the write is sent."""

import pytest
from msgspec.structs import replace

from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.connections import RetriedWritesChecker, retries
from tests.plugins.applications.recording.recording_builder import Tape


@pytest.mark.parametrize("command", ["INCRBY balance 5", "EVAL x 1 balance", "NEW.WRITE balance"])
@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        ("1? 2", [(1, 2)]),
        ("1 1? 2", [(1, 2)]),
        ("1 1? 2 2 2", [(1, 2)]),
        ("1? 2? 3", [(1, 2), (2, 3)]),
        ("1? 1? 2 2", [(1, 2), (1, 2)]),
        ("1? 2! 3", [(1, 3)]),
        ("1 2 1? 2 3", [(1, 3)]),
        ("1 2 1? 2", []),
        ("1 2 3?", []),
        ("1 1~ 2", [(1, 2)]),
    ],
)
def test_retries_are_matched_to_writes_without_a_reply(tmp_path, command, sent, expected):
    """`sent` lists the connections that send the command, each with an optional suffix.

    - `?`: the command gets no reply.
    - `~`: the reply arrives after the application has given up.
    - `!`: the command is refused.
    """
    tape = Tape(tmp_path / "traffic.bin")
    for connection in (1, 2, 3):
        tape.open(connection)
    for each in sent.split():
        tape.request(command, int(each[0]))
        if not each.endswith("?"):
            reply = b"-CLUSTERDOWN no\r\n" if each.endswith("!") else b":5\r\n"
            tape.reply(reply, int(each[0]), delivered=not each.endswith("~"))
    operations = tape.recording().operations
    pairs = History([replace(op, index=i) for i, op in enumerate(operations)]).pairs()
    found = retries([p for p in pairs if p.type != "fail"])
    assert [(a.invoke.process % 1000, b.invoke.process % 1000) for a, b in found] == expected


@pytest.mark.parametrize(
    ("commands", "warns"),
    [
        (["INCR a"], True),
        (["SET a 1 NX"], True),
        (["ZADD a INCR 1 x"], True),
        (["MULTI", "SET a 1", "INCR b", "EXEC"], True),
        (["EVAL x 1 a"], True),
        (["SET a NX"], False),
        (["HSET a b 1"], False),
        (["BRPOP a 1"], False),
        (["MULTI", "SET a 1", "DEL b", "EXEC"], False),
    ],
)
def test_only_a_non_idempotent_retry_is_a_possible_duplicate(tmp_path, commands, warns):
    tape = Tape(tmp_path / "traffic.bin")
    for connection in (1, 2):
        tape.open(connection)
        for command in commands:
            tape.request(command, connection)
    history = History([replace(op, index=i) for i, op in enumerate(tape.recording().operations)])
    verdict = RetriedWritesChecker().check(Recorded(history))
    assert verdict.valid is True
    assert [each[:10] for each in verdict.evidence.get("possible", [])] == ["possible: "] * warns
