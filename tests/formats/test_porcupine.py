"""Porcupine's list of call and return events is read in real-time order."""

import json

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.errors import UsageError


def call(number, op, value="", client=0):
    value = {"Op": op, "Key": "k", "Value": value}
    return {"ClientId": client, "Kind": False, "Value": value, "Id": number}


def reply(number, value="", client=0):
    return {"ClientId": client, "Kind": True, "Value": {"Value": value}, "Id": number}


def check(folder, events, model="text", **options):
    (folder / "events.json").write_text(json.dumps(events))
    return check_file(folder / "events.json", HistoryFileOptions(model=model, **options))


@pytest.mark.parametrize(
    ("events", "valid"),
    [
        ([call(0, 1, "a"), reply(0), call(1, 0), reply(1, "a")], True),
        ([call(0, 1, "a"), reply(0), call(1, 1, "b"), reply(1), call(2, 0), reply(2, "a")], False),
        ([call(0, 1, "a"), reply(0), call(1, 1, "b"), call(2, 0), reply(1), reply(2, "a")], True),
        ([call(0, 1, "a", client=1), call(1, 0, client=2), reply(1, "a", client=2)], True),
        ([call(1, 0), reply(1, "a"), call(0, 1, "a"), reply(0)], False),
    ],
    ids=["sequential", "stale", "concurrent", "pending write", "read from the future"],
)
def test_the_order_of_events_decides(tmp_path, events, valid):
    assert check(tmp_path, events, is_initial_known=True).verdict.valid is valid


def test_the_other_fields_of_a_return_count(tmp_path):
    events = [call(0, 1, "a"), reply(0), call(1, 0), reply(1, ""), call(2, 0), reply(2, "a")]
    assert check(tmp_path, events).verdict.valid is False
    events[1]["Error"] = "timeout"
    assert check(tmp_path, events).verdict.valid is True


@pytest.mark.parametrize("kinds", [(False, True), ("call", "return"), ("call", "ok")])
def test_a_single_client_keeps_its_session(tmp_path, kinds):
    steps = ([["append", "x", 1]], [["append", "x", 1]], [["r", "x", None]], [["r", "x", []]])
    events = [
        {"kind": kinds[n % 2], "id": n // 2, "client_id": 1, "value": value}
        for n, value in enumerate(steps)
    ]
    assert check(tmp_path, events, "strong-session-serializable").verdict.valid is False


def test_a_call_that_never_returns_does_not_end_a_session(tmp_path):
    steps = ([["append", "x", 1]], [["append", "x", 1]], [["r", "x", None]], [["r", "x", []]])
    events = [{"Kind": False, "Id": 9, "Value": [["append", "y", 1]]}]
    events += [{"Kind": n % 2 == 1, "Id": n // 2, "Value": value} for n, value in enumerate(steps)]
    assert check(tmp_path, events, "strong-session-serializable").verdict.valid is True
    events = [event | {"ClientId": 0} for event in events]
    assert check(tmp_path, events, "strong-session-serializable").verdict.valid is False


def test_inputs_may_have_names_and_outputs_may_be_plain_values(tmp_path):
    events = [
        {"kind": "call", "id": 0, "value": {"op": "write", "value": 1}},
        {"kind": "return", "id": 0, "value": None},
        {"kind": "call", "id": 1, "value": {"op": "read"}},
        {"kind": "return", "id": 1, "value": 1},
    ]
    assert check(tmp_path, events, "register").verdict.valid is True
    events[-1]["value"] = 2
    assert check(tmp_path, events, "register").verdict.valid is False


@pytest.mark.parametrize(
    ("second", "message"),
    [
        (reply(7), "the return with the id 7 has no preceding call"),
        (call(0, 0), "a second call has the id 0"),
    ],
)
def test_events_that_do_not_pair_up_are_refused(tmp_path, second, message):
    with pytest.raises(UsageError, match=f"events.json:2: {message}"):
        check(tmp_path, [call(0, 1, "a"), second])
