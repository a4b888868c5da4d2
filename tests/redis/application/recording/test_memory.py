"""Checking a recording uses bounded memory, however much the application sends."""

from __future__ import annotations

import pytest

from harness.history.files import encode, read_history
from harness.redis.application.recording.compaction import InterningDecoder
from tests.redis.application.recording.conversation import MS, Tape, bulk


@pytest.fixture
def tape(tmp_path):
    made = Tape(tmp_path / "traffic.bin")
    made.open()
    return made


def test_what_there_is_no_room_for_is_left_out_from_one_moment_on(tape):
    for n in range(10):
        tape.say(f"SET k{n} 1")
        tape.say(f"GET k{n}", bulk(b"1"))
    whole = tape.recording()
    assert whole.cut is None

    def never(written, number):
        raise AssertionError("a final read would also see the writes after the truncation")

    made = tape.recording(most_bytes=20_000, last=never)
    told = list(made.operations)
    assert 0 < len(told) < len(list(whole.operations))
    assert MS < made.cut < tape.time
    assert all(op.time <= made.cut for op in told)
    assert made.seen.commands < whole.seen.commands == 20


def elements(number):
    return b"*1000\r\n" + bulk(b"%d" % number) * 1000


def test_long_replies_take_room_once(tape):
    for number in (1, 1, 1, 1, 2, 3, 4):
        tape.say("LRANGE a 0 -1", elements(number))
    assert tape.recording(most_bytes=220_000).seen.commands == 6


def test_long_replies_that_are_equal_are_one_object(tape, tmp_path):
    said = ["0" * 90] * 10
    for number in (1, 1, 2, 1):
        tape.say("LRANGE a 0 -1", elements(number))
    tape.say(["RPUSH", "b", *said], b":10\r\n")  # the arguments equal the reply below
    tape.say("LRANGE b 0 -1", b"*10\r\n" + bulk(said[0].encode()) * 10)
    ops = list(tape.recording().operations)
    first, again, other, last, _, _ = (op.value[1][1] for op in ops if op.type == "ok")
    assert first is again is last
    assert first != other

    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _numbered(ops)))
    shared, _ = read_history(path, InterningDecoder().decode)
    assert shared == read_history(path)[0]
    first, again, other, last, _, _ = (op.value[1][1] for op in shared if op.type == "ok")
    assert first is again is last
    assert first != other


def test_operations_share_their_words_and_stay_the_same(tape, tmp_path):
    tape.say("SET a 1")
    tape.say("EVAL x 1 a", b":1\r\n")
    tape.say(["SET", "a", b"\xff"])
    tape.ask("INCR a")
    path = tmp_path / "history.jsonl"
    ops = tape.recording().operations
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _numbered(ops)))
    plain, _ = read_history(path)
    shared, _ = read_history(path, InterningDecoder().decode)
    assert shared == plain
    invoke, done = shared[:2]
    assert invoke.value[1][0] is done.value[1][0]


def test_the_elements_of_a_list_that_grows_are_shared(tape, tmp_path):
    names = [b"job-%d" % n for n in range(120)]
    for count in (100, 120):
        reply = b"*%d\r\n" % count + b"".join(map(bulk, names[:count]))
        tape.say("LRANGE a 0 -1", reply)
    ops = list(tape.recording().operations)
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _numbered(ops)))
    for some in (ops, read_history(path, InterningDecoder().decode)[0]):
        first, second = (op.value[1][1] for op in some if op.type == "ok")
        assert list(second) == [name.decode() for name in names]
        assert all(one is other for one, other in zip(first, second, strict=False))


def _numbered(ops):
    for index, op in enumerate(ops):
        op.index = index
        yield op
