"""Long values are stored as digests, unless a command depends on their content."""

from __future__ import annotations

import pytest

from harness.errors import HistoryError
from harness.history.files import encode, read_history
from harness.redis.application.recording.compaction import remove_long_values
from targets.engine.history_encoding import shortened
from targets.engine.models.recorded import RecordedCommands
from targets.engine.models.sequential import CommandModel
from tests.redis.application.recording.conversation import Tape, bulk

LONG = "é" * 2000


@pytest.fixture
def tape(tmp_path):
    made = Tape(tmp_path / "traffic.bin")
    made.open()
    return made


def test_a_value_that_is_set_and_read_whole_is_its_digest(tape):
    tape.say(["SET", "a", LONG])
    tape.say("GET a", bulk(LONG.encode()))
    tape.say(["SET", "b", LONG + "!"])
    tape.say("MULTI")
    tape.say(["RPUSH", "c", "x", LONG], b"+QUEUED\r\n")
    tape.say("EXEC", b"*1\r\n:2\r\n")
    short = shortened(LONG.encode().decode("latin-1"))
    (_, _, _, written, _), (*_, seen), (_, _, _, other, _), (_, _, _, done, _) = tape.pairs()
    assert written == ("SET", "a", short)
    assert seen == short != other[2]
    assert done[2] == (("RPUSH", "c", "x", short),)


def test_a_value_that_is_looked_into_is_whole(tape):
    tape.say("MULTI")
    tape.say("PING", b"+QUEUED\r\n")
    tape.say(["SET", "a", LONG], b"+QUEUED\r\n")
    tape.say("EXEC", b"*2\r\n+PONG\r\n+OK\r\n")
    tape.say("STRLEN a", b":4000\r\n")
    tape.say("GET a", bulk(LONG.encode()))
    (*_, words, _), *_, (*_, seen) = tape.pairs()
    assert words[2] == (("SET", "a", LONG),)
    assert seen == shortened(LONG.encode().decode("latin-1"))


def test_bytes_and_long_keys_are_whole(tape):
    tape.say([b"SETRANGE", "k" * 200, "0", b"\xff" * 200], b":200\r\n")
    ((_, _, group, words, _),) = tape.pairs()
    assert words == ("SETRANGE", "k" * 200, "0", ("ÿ" * 200,))
    assert len(group) < 100


def test_the_model_takes_a_digest_for_the_value():
    model = CommandModel()
    short = shortened(LONG.encode().decode("latin-1"))
    after = model.step(model.init(), "write", (("SET", "a", short), "OK"), True)
    assert model.step(after, "read", (("GET", "a"), short), True) == after
    assert model.reply_of(("GET", "a"), LONG.encode()) == short
    assert shortened("a short text (in brackets)") == "a short text (in brackets)"


def written(tape, path, **given):
    """Write the tape's operations to a history file, and return the history read back."""
    ops = list(tape.recording(**given).operations)
    with path.open("wb") as file:
        for index, op in enumerate(ops):
            op.index = index
            file.write(encode(op) + b"\n")
    return read_history(path)[0]


def test_a_judged_history_is_kept_without_long_values(tape, tmp_path):
    secret = "secret " * 100
    tape.say(["SET", "whole", secret])
    tape.say(["SET", "part", secret])
    tape.say("STRLEN part", b":700\r\n")
    tape.say("MULTI")
    tape.say(["APPEND", "part", secret], b"+QUEUED\r\n")
    tape.say("GET k", b"+QUEUED\r\n")
    tape.say("EXEC", b"*2\r\n:1400\r\n$-1\r\n")
    tape.say(["GET", "key" * 100], b"$-1\r\n")
    path = tmp_path / "history.jsonl"
    before = written(tape, path)
    assert remove_long_values(path, RecordedCommands()) == 2
    after, _ = read_history(path)
    assert secret not in path.read_text()
    assert [(op.index, op.time, op.type) for op in after] == [
        (op.index, op.time, op.type) for op in before
    ]
    done = [op for op in after if op.type == "ok"]
    assert [(op.f, op.value[1][1]) for op in done] == [
        ("write", "OK"), ("other", ["part"]), ("read", 700), ("other", ["part"]), ("read", None)
    ]  # fmt: skip
    assert done[3].value[1][0][2][0][:2] == ["APPEND", "part"]
    assert [op for op in after if op.f != "other"] == [
        op for op, now in zip(before, after, strict=True) if now.f != "other"
    ]


def test_values_may_all_be_kept(tape, tmp_path):
    tape.say(["SET", "a", LONG])
    history = written(tape, tmp_path / "history.jsonl", whole=True)
    assert history[0].value[1][0] == ["SET", "a", LONG]


def test_a_history_that_can_not_be_written_again_stays(tape, tmp_path):
    tape.say(["APPEND", "a", LONG], b":4000\r\n")
    path = tmp_path / "history.jsonl"
    before = written(tape, path)
    (tmp_path / "history.jsonl.shorter").mkdir()
    with pytest.raises(HistoryError, match="cannot remove the long values from"):
        remove_long_values(path, RecordedCommands())
    assert read_history(path)[0] == before
