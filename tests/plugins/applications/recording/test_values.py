"""Long values are stored as digests, unless a command depends on their content."""

import pytest

from harness.errors import HistoryError
from harness.history.files import encode, read_history
from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording.compaction import remove_long_values
from targets.engine.history_encoding import shorten_reply_string
from targets.engine.models.sequential import CommandModel
from tests.plugins.applications.recording.recording_builder import Tape, bulk

LONG = "é" * 2000


@pytest.fixture
def tape(tmp_path):
    result = Tape(tmp_path / "traffic.bin")
    result.open()
    return result


def test_a_value_that_is_only_set_and_read_is_stored_as_a_digest(tape):
    tape.exchange(["SET", "a", LONG])
    tape.exchange("GET a", bulk(LONG.encode()))
    tape.exchange(["SET", "b", LONG + "!"])
    tape.exchange("MULTI")
    tape.exchange(["RPUSH", "c", "x", LONG], b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*1\r\n:2\r\n")
    digest = shorten_reply_string(LONG.encode().decode("latin-1"))
    (_, _, _, written, _), (*_, seen), (_, _, _, other, _), (_, _, _, done, _) = tape.pairs()
    assert written == ("SET", "a", digest)
    assert seen == digest != other[2]
    assert done[2] == (("RPUSH", "c", "x", digest),)


def test_a_value_whose_content_a_command_inspects_is_stored_in_full(tape):
    tape.exchange("MULTI")
    tape.exchange("PING", b"+QUEUED\r\n")
    tape.exchange(["SET", "a", LONG], b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*2\r\n+PONG\r\n+OK\r\n")
    tape.exchange("STRLEN a", b":4000\r\n")
    tape.exchange("GET a", bulk(LONG.encode()))
    (*_, arguments, _), *_, (*_, seen) = tape.pairs()
    assert arguments[2] == (("SET", "a", LONG),)
    assert seen == shorten_reply_string(LONG.encode().decode("latin-1"))


def test_setrange_arguments_and_long_keys_are_stored_in_full(tape):
    tape.exchange([b"SETRANGE", "k" * 200, "0", b"\xff" * 200], b":200\r\n")
    ((_, _, group, arguments, _),) = tape.pairs()
    assert arguments == ("SETRANGE", "k" * 200, "0", ("ÿ" * 200,))
    assert len(group) < 100


def test_the_model_accepts_a_digest_in_place_of_the_value():
    model = CommandModel()
    digest = shorten_reply_string(LONG.encode().decode("latin-1"))
    after = model.step(model.init(), "write", (("SET", "a", digest), "OK"), True)
    assert model.step(after, "read", (("GET", "a"), digest), True) == after
    assert model.reply_of(("GET", "a"), LONG.encode()) == digest
    assert shorten_reply_string("a short text (in brackets)") == "a short text (in brackets)"


def write_and_read_history(tape, path, **options):
    """Write the recorded operations to a history file, and return the history read back."""
    ops = list(tape.recording(**options).operations)
    with path.open("wb") as file:
        for index, op in enumerate(ops):
            op.index = index
            file.write(encode(op) + b"\n")
    return read_history(path)[0]


def test_long_values_are_removed_from_a_stored_history(tape, tmp_path):
    secret = "secret " * 100
    tape.exchange(["SET", "whole", secret])
    tape.exchange(["SET", "part", secret])
    tape.exchange("STRLEN part", b":700\r\n")
    tape.exchange("MULTI")
    tape.exchange(["APPEND", "part", secret], b"+QUEUED\r\n")
    tape.exchange("GET k", b"+QUEUED\r\n")
    tape.exchange("EXEC", b"*2\r\n:1400\r\n$-1\r\n")
    tape.exchange(["GET", "key" * 100], b"$-1\r\n")
    path = tmp_path / "history.jsonl"
    before = write_and_read_history(tape, path)
    assert remove_long_values(path, RecordedCommands()) == 2
    after, _ = read_history(path)
    assert secret not in path.read_text()
    assert [(op.index, op.time, op.type) for op in after] == [
        (op.index, op.time, op.type) for op in before
    ]
    done = [op for op in after if op.type == "ok"]
    assert [(op.f, op.value[1][1]) for op in done] == [
        ("write", "OK"),
        ("other", ["part"]),
        ("read", 700),
        ("other", ["part"]),
        ("read", None),
    ]
    assert done[3].value[1][0][2][0][:2] == ["APPEND", "part"]
    assert [op for op in after if op.f != "other"] == [
        op for op, now in zip(before, after, strict=True) if now.f != "other"
    ]


@pytest.mark.parametrize("character", ["a", '"', "\\", "\n", "é"])
def test_values_are_removed_from_101_bytes_however_they_are_escaped(tape, tmp_path, character):
    value = character * (100 // len(character.encode()))
    tape.exchange(["APPEND", "a", value], b":100\r\n")
    tape.exchange(["APPEND", "b", f"x{value}"], b":101\r\n")
    path = tmp_path / "history.jsonl"
    write_and_read_history(tape, path)
    assert remove_long_values(path, RecordedCommands()) == 1


def test_long_values_are_stored_in_full_on_request(tape, tmp_path):
    tape.exchange(["SET", "a", LONG])
    history = write_and_read_history(tape, tmp_path / "history.jsonl", whole=True)
    assert history[0].value[1][0] == ["SET", "a", LONG]


def test_a_history_that_cannot_be_rewritten_is_left_unchanged(tape, tmp_path):
    tape.exchange(["APPEND", "a", LONG], b":4000\r\n")
    path = tmp_path / "history.jsonl"
    before = write_and_read_history(tape, path)
    (tmp_path / "history.jsonl.shorter").mkdir()
    with pytest.raises(HistoryError, match="cannot remove the long values from"):
        remove_long_values(path, RecordedCommands())
    assert read_history(path)[0] == before
