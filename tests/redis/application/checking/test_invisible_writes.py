"""Tests that a write counts as unchecked if its loss would not contradict any reply."""

from __future__ import annotations

import pytest

from harness.history.operations import History
from harness.history.recorded_commands import commands_in
from harness.redis.application.checking.invisible_writes import invisible_writes, unread_metadata
from harness.redis.application.checking.operations import by_database
from harness.redis.resp import pack
from targets.engine.models.keyspace import command_bytes
from targets.engine.models.recorded import RecordedCommands
from tests.redis.application.recording.recording_builder import Tape


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("consumer", ["c", "é"])
@pytest.mark.parametrize("is_listed", [False, True])
def test_a_deleted_consumer_is_checked_only_if_it_stays_absent(
    tmp_path, in_transaction, consumer, is_listed
):
    tape = Tape(tmp_path / "traffic.bin")
    tape.open()
    if in_transaction:
        tape.exchange("MULTI")
    tape.exchange(
        f"XGROUP DELCONSUMER s g {consumer}", b"+QUEUED\r\n" if in_transaction else b":0\r\n"
    )
    if in_transaction:
        tape.exchange("EXEC", b"*1\r\n:0\r\n")
    name = consumer.encode() if is_listed else b"other"
    tape.exchange("XINFO CONSUMERS s g", b"*1\r\n" + pack([b"name", name]))
    pairs = History(list(tape.recording().operations)).pairs()
    history = by_database(pairs, RecordedCommands())["0"]
    executed = [(op, [*map(command_bytes, commands_in(op.value[0]))]) for op in history]
    assert [op for op, _ in invisible_writes(executed)] == history[:is_listed]


@pytest.mark.parametrize("kind", [b"hash", b"list"])
def test_field_ttls_need_a_read_only_if_the_key_is_still_a_hash(tmp_path, kind):
    tape, model = Tape(tmp_path / "traffic.bin"), RecordedCommands.of("redis 8.8.0")
    tape.open()
    tape.exchange("HEXPIRE k 100 FIELDS 1 f", b"*1\r\n:1\r\n")
    tape.exchange("TYPE k", b"+%b\r\n" % kind)
    tape.exchange("PTTL k", b":-1\r\n")
    history = by_database(History(list(tape.recording(model).operations)).pairs(), model)["0"]
    executed = [(op, [command_bytes(op.value[0])]) for op in history]
    unread = unread_metadata(model, b"k", executed, {history[0]: 0}.get)
    assert [op for op, _ in unread] == history[: kind == b"hash"]
