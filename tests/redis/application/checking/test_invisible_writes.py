"""A write whose loss contradicts no reply counts as unchecked."""

from __future__ import annotations

import pytest

from harness.history.operations import History
from harness.redis.application.checking.invisible_writes import invisible_writes
from harness.redis.application.checking.operations import by_database
from harness.redis.application.recording.values import commands_in
from harness.redis.resp import pack
from targets.engine.models.keyspace import encoded
from targets.engine.models.recorded import RecordedCommands
from tests.redis.application.recording.conversation import Tape


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("consumer", ["c", "é"])
@pytest.mark.parametrize("is_listed", [False, True])
def test_a_deleted_consumer_is_checked_only_if_it_stays_absent(
    tmp_path, in_transaction, consumer, is_listed
):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    if in_transaction:
        tape.say("MULTI")
    tape.say(f"XGROUP DELCONSUMER s g {consumer}", b"+QUEUED\r\n" if in_transaction else b":0\r\n")
    if in_transaction:
        tape.say("EXEC", b"*1\r\n:0\r\n")
    name = consumer.encode() if is_listed else b"other"
    tape.say("XINFO CONSUMERS s g", b"*1\r\n" + pack([b"name", name]))
    pairs = History(list(tape.recording().operations)).pairs()
    history = by_database(pairs, RecordedCommands())["0"]
    executed = [(op, [*map(encoded, commands_in(op.value[0]))]) for op in history]
    assert [op for op, _ in invisible_writes(executed)] == history[:is_listed]
