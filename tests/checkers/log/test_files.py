"""History files in the format of the workload `log`."""

import json

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.errors import UsageError


def append(value, *, placed=True):
    return "append", value, [value, value if placed else None]


def poll(*positions, start=None, f="poll"):
    records = [[each, each] for each in positions]
    return f, None, records if start is None else {"start": start, "records": records}


def read(*positions, start=None):
    return poll(*positions, start=start, f="read")


PLACED = [append(1), append(2), append(3)]
UNPLACED = [append(value, placed=False) for value in (1, 2, 3)]
APPENDED_LATER = [append(1), poll(1, start=100), append(2)]
LOST = "log-record-lost"
CASES = {
    "repeated read": ([*PLACED, poll(1), read(1, 2, 3), read(1, 2, 3)], True),
    "stale read": ([*PLACED, poll(1), read(), read(1, 2, 3)], "log-read-stale"),
    "read before append": ([append(1), poll(1), read(1), append(2), read(1, 2)], True),
    "inherited start": ([*PLACED, poll(3, start=3), read(3)], True),
    "strict read": ([*PLACED, poll(3, start=3), read(3, start=0)], LOST),
    "hole in a read": ([*PLACED, poll(1), read(1, 3, start=9)], LOST),
    "overtaken watch": ([*PLACED, poll(1, 3, start=3)], True),
    "later append unread": (APPENDED_LATER, "unknown"),
    "later append lost": ([*APPENDED_LATER, read()], LOST),
    "no position, start 0": ([*UNPLACED, read(2, 3, start=0)], LOST),
    "no position, after start": ([*UNPLACED, poll(1), read(3, start=2)], LOST),
    "no position, maybe trimmed": ([*UNPLACED, poll(1), read(3, start=3)], "unknown"),
}


@pytest.fixture(params=[False, True], ids=["parsed", "scanned"])
def check(request, tmp_path):
    def check_operations(operations):
        events = [
            {"type": type, "process": 0, "f": f, "value": [0, value]}
            for f, argument, result in operations
            for type, value in (("invoke", argument), ("ok", result))
        ]
        if not request.param:  # the scanner leaves fractional times to the parser
            events = [{"time": i + 0.5, **each} for i, each in enumerate(events)]
        path = tmp_path / "history.jsonl"
        path.write_text("".join(json.dumps(e, ensure_ascii=False) + "\n" for e in events))
        result = check_file(path, HistoryFileOptions(model="log"))
        assert (result.subject.scanned is not None) == request.param
        assert not result.warnings
        return result.verdict

    return check_operations


@pytest.mark.parametrize("case", CASES)
def test_verdict(check, case: str) -> None:
    operations, expected = CASES[case]
    verdict = check(operations)
    found = {each["id"] for each in verdict.evidence.get("findings", ())}
    assert (found or {verdict.valid}) == {expected}, verdict.why


def test_an_append_must_return_its_own_value(check) -> None:
    with pytest.raises(UsageError, match=r"operation 0, .* invoked with \[0, 7\]"):
        check([("append", 7, [1, 1]), poll(1), read(1)])


@pytest.mark.parametrize(
    "positions", [("9-9", "9-1000", "10-0"), (-2, -1, 0), ("9", "10", "11")], ids=str
)
@pytest.mark.parametrize(
    "values", [(1, "1", True), ({"a": [1]}, [1, 2], 'é"], \\'), ([], {}, "")], ids=ascii
)
def test_other_positions_and_values(check, positions, values) -> None:
    a, b, c = records = list(zip(positions, values, strict=True))
    history = [*(("append", v, [v, at]) for at, v in records), ("poll", None, records)]
    assert check([*history, ("poll", a[0], [b, c])]).valid is True
    verdict = check([*history, ("poll", a[0], [c])])
    (finding,) = verdict.evidence["findings"]
    assert (finding["id"], finding["value"]) == ("log-resume-gap", b[1])
    assert f"after position {a[0]} " in verdict.why


def test_the_order_of_fields_does_not_matter(check) -> None:
    value, same = {"a": 1, "b": 2}, {"b": 2, "a": 1}
    assert check([("append", value, [value, "5-0"]), ("poll", 0, [["5-0", same]])]).valid is True


@pytest.mark.parametrize("check", [False], indirect=True)
def test_fractions_and_long_positions(check) -> None:
    at = 10**20
    appends = [("append", 1.0, [1.0, at - 1]), ("append", 1.5, [1.5, at])]
    verdict = check([*appends, ("read", None, [[at - 1, 1]])])
    assert verdict.evidence["violations_by_id"] == {LOST: 1}
    assert f"appended 1.5 at position {at}," in verdict.why


@pytest.mark.parametrize(
    "result",
    [None, 3, [1], [[1]], [[1, 1, 1]], [[1.5, 1]], [["", 1]], [["1-0", 1]], {"records": []}],
    ids=str,
)
def test_a_malformed_poll_is_named(check, result) -> None:
    with pytest.raises(UsageError, match=r"operation 2, poll .*: expected "):
        check([append(1), ("poll", None, result)])


def test_violations_beyond_the_details_are_counted(check) -> None:
    verdict = check([*map(append, range(50)), read(0)])
    assert verdict.evidence["violations_by_id"] == {LOST: 49}
