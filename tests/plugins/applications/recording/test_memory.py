"""Checking a recording uses bounded memory, however much the application sends."""

import pytest

from harness.history.files import encode, read_history
from harness.plugins.applications.recording.compaction import InterningDecoder
from tests.plugins.applications.recording.recording_builder import MS, Tape, bulk


@pytest.fixture
def tape(tmp_path):
    result = Tape(tmp_path / "traffic.bin")
    result.open()
    return result


def test_a_recording_over_the_memory_limit_is_truncated_at_one_point_in_time(tape):
    for n in range(10):
        tape.exchange(f"SET k{n} 1")
        tape.exchange(f"GET k{n}", bulk(b"1"))
    whole = tape.recording()
    assert whole.cut is None

    def fail_on_final_read(written, number):
        raise AssertionError("a final read would also see the writes after the truncation")

    truncated = tape.recording(most_bytes=20_000, last=fail_on_final_read)
    ops = list(truncated.operations)
    assert 0 < len(ops) < len(list(whole.operations))
    assert MS < truncated.cut < tape.time
    assert all(op.time <= truncated.cut for op in ops)
    assert truncated.seen.commands < whole.seen.commands == 20


def long_array_reply(number):
    return b"*1000\r\n" + bulk(b"%d" % number) * 1000


def test_equal_long_replies_count_once_toward_the_memory_limit(tape):
    for number in (1, 1, 1, 1, 2, 3, 4):
        tape.exchange("LRANGE a 0 -1", long_array_reply(number))
    assert tape.recording(most_bytes=220_000).seen.commands == 6


def test_long_replies_that_are_equal_are_one_object(tape, tmp_path):
    values = ["0" * 90] * 10
    for number in (1, 1, 2, 1):
        tape.exchange("LRANGE a 0 -1", long_array_reply(number))
    # the pushed values equal the reply to the next LRANGE
    tape.exchange(["RPUSH", "b", *values], b":10\r\n")
    tape.exchange("LRANGE b 0 -1", b"*10\r\n" + bulk(values[0].encode()) * 10)
    ops = list(tape.recording().operations)
    first, again, other, last, _, _ = (op.value[1][1] for op in ops if op.type == "ok")
    assert first is again is last
    assert first != other

    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _assign_indices(ops)))
    shared, _ = read_history(path, InterningDecoder().decode)
    assert shared == read_history(path)[0]
    first, again, other, last, _, _ = (op.value[1][1] for op in shared if op.type == "ok")
    assert first is again is last
    assert first != other


def test_interning_shares_arguments_without_changing_operations(tape, tmp_path):
    tape.exchange("SET a 1")
    tape.exchange("EVAL x 1 a", b":1\r\n")
    tape.exchange(["SET", "a", b"\xff"])
    tape.request("INCR a")
    path = tmp_path / "history.jsonl"
    ops = tape.recording().operations
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _assign_indices(ops)))
    plain, _ = read_history(path)
    shared, _ = read_history(path, InterningDecoder().decode)
    assert shared == plain
    invoke, done = shared[:2]
    assert invoke.value[1][0] is done.value[1][0]


def test_the_elements_of_a_list_that_grows_are_shared(tape, tmp_path):
    names = [b"job-%d" % n for n in range(120)]
    for count in (100, 120):
        reply = b"*%d\r\n" % count + b"".join(map(bulk, names[:count]))
        tape.exchange("LRANGE a 0 -1", reply)
    ops = list(tape.recording().operations)
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(encode(op) + b"\n" for op in _assign_indices(ops)))
    for some in (ops, read_history(path, InterningDecoder().decode)[0]):
        first, second = (op.value[1][1] for op in some if op.type == "ok")
        assert list(second) == [name.decode() for name in names]
        assert all(one is other for one, other in zip(first, second, strict=False))


def _assign_indices(ops):
    for index, op in enumerate(ops):
        op.index = index
        yield op
