"""Readers combine arguments and results as the model declares."""

import csv
import json

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.history_files.model_matching import check_all
from harness.checkers.history_files.named_models import GROUP, has_operations
from harness.errors import UsageError
from harness.formats.tables import format_cell
from harness.models.counter import Counter
from harness.models.signatures import declared_by
from harness.registry import load, names

RESULTS = ("result", "offset", "entry_id", "records")


def as_events(rows):
    for row in rows:
        request = {k: v for k, v in row.items() if k not in ("start", "end", *RESULTS)}
        yield {**request, "type": "invoke", "time": row["start"]}
        reply = {k: v for k, v in row.items() if k in ("client", "op", *RESULTS)}
        yield {**reply, "type": "ok", "time": row["end"]}


def write(path, header, operations):
    rows = [
        {"client": 1, "start": 2 * i, "end": 2 * i + 1}
        | dict(zip(header.split(), each, strict=False))
        for i, each in enumerate(operations)
    ]
    rows = list(as_events(rows)) if path.stem == "events" else rows
    with path.open("w", newline="") as file:
        if path.suffix == ".csv":
            writer = csv.DictWriter(file, list({name: 0 for row in rows for name in row}))
            writer.writeheader()
            writer.writerows({k: format_cell(v) for k, v in row.items()} for row in rows)
        else:
            file.writelines(json.dumps(row) + "\n" for row in rows)
    return path


def checked(path, model, **options):
    check = check_all if model == "all" else check_file
    return check(path, HistoryFileOptions(model=model, **options))


@pytest.fixture(params=["rows.csv", "rows.jsonl", "events.csv", "events.jsonl"])
def path(request, tmp_path):
    return tmp_path / request.param


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "first", "last", "right", "wrong"),
    [
        ("counter", ("add", 2, "OK"), ("add", 3), 5, 3),
        ("counter", ("add", 2, True), ("add", 3), [3, 5], [3, 3]),
        ("list", ("append", 7, 1), ("append", 8), 2, 1),
        ("list-queue", ("push", 7, 1), ("push", 8), 2, 1),
        ("stack", ("push", 7, 1), ("pop", None), 7, 1),
        ("set", ("add", 7, True), ("remove", 7), True, False),
        ("set", ("add", 7, 1), ("add", 7), 0, 1),
        ("hash", ("set", ["a", 7], 1), ("get", "a"), 7, 8),
        ("hash", ("set", ["a", 7], None), ("get", ["a", None]), ["a", 7], 8),
        ("sorted-set", ("add", ["a", 7], 1), ("score", "a"), 7, 8),
        ("lease", ("acquire", ["a", None], 1), ("acquire", ["b", None]), None, 2),
    ],
)
def test_results_are_checked(path, model, first, last, right, wrong) -> None:
    for result in (right, wrong):
        found = checked(
            write(path, "op value result", [first, (*last, result)]), model, independent=False
        )
        assert found.verdict.valid is (result is right), found.verdict.why
        assert not found.warnings


@pytest.mark.parametrize(("f", "right", "read"), [("add", 5, 5), ("append", 2, [2, 3])])
def test_all_checks_the_results_on_which_the_models_agree(path, f, right, read) -> None:
    for result in (right, 9):
        write(path, "op value result", [(f, 2, None), (f, 3, result), ("read", None, read)])
        verdict = checked(path, "all").verdict
        assert verdict.valid is (result == right)
        assert verdict.evidence["holds"]  # the weaker models ignore the result


@pytest.mark.parametrize(("value", "result"), [(2, "two"), ([2, 2], 1)])
def test_an_unchecked_result_causes_a_warning(tmp_path, value, result) -> None:
    path = write(tmp_path / "h.csv", "op value result", [("add", value, result), ("read", None, 2)])
    (warning,) = checked(path, "counter").warnings
    assert "the result of add is not checked" in warning


@pytest.mark.parametrize(("client", "acquires", "valid"), [(5, 1, True), (0, 2, False)])
def test_a_process_is_not_a_number_of_permits(path, client, acquires, valid) -> None:
    write(path, "client op", [(client, "acquire")] * acquires)
    assert checked(path, "semaphore").verdict.valid is valid


def test_declarations_name_the_operations_of_their_models() -> None:
    for name in {*names(GROUP)} - {"redis", "application"}:  # these accept any name
        model = load(GROUP, name)
        assert declared_by(model), name
        assert has_operations(model(), declared_by(model)), name


def test_a_model_with_its_own_step_inherits_no_declaration() -> None:
    assert declared_by(type("Same", (Counter,), {})) == Counter.signatures
    assert not declared_by(type("Other", (Counter,), {"step": None}))


LAYOUTS = {
    "plain": ("op value result key", [0, 1, 2], [10, 11, 12]),
    "one log": ("op value result", [0, 1, 2], [0, 1, 2]),
    "objects": ("op message offset topic records", [0, 1, 2], [{"n": n} for n in range(3)]),
    "redis": (
        "op fields entry_id stream records",
        ["9-9", "9-10", "10-0"],
        [["f", n] for n in "abc"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(("f", "model"), [("append", "log"), ("send", "kafka"), ("send", "all")])
def test_logs(path, layout: str, f: str, model: str) -> None:
    header, positions, values = LAYOUTS[layout]
    records = list(map(list, zip(positions, values, strict=True)))
    appends = [(f, value, position, "k") for position, value in records]
    if layout == "objects":
        records = [{"offset": position, "value": value} for position, value in records]
    for polled in (records, records[::2]):
        poll = ("poll", None, None if "records" in header else polled, "k", polled)
        found = checked(write(path, header, [*appends, poll]), model)
        assert found.verdict.valid is (polled is records), found.verdict.why
        assert not found.warnings


@pytest.mark.parametrize(("after", "valid"), [(0, True), (1, False)])
def test_a_poll_resumes_after_its_argument(path, after: int, valid: bool) -> None:
    appends = [("append", 7, 0), ("append", 8, 1)]
    polls = [("poll", None, [[0, 7]]), ("poll", None, [[1, 8]], after)]
    write(path, "op value result after", appends + polls)
    assert checked(path, "log").verdict.valid is valid


def test_a_trim_may_use_the_field_for_positions(tmp_path) -> None:
    path = tmp_path / "h.csv"
    rows = [("append", 7, 0), ("append", 8, 1), ("trim", None, 1), ("poll", None, None, [[1, 8]])]
    assert checked(write(path, "op value position records", rows), "log").verdict.valid is True


def test_an_ignored_position_proves_no_gap(path) -> None:
    polls = [("poll", None, [[0, 7]]), ("poll", None, [[1, 8]], 0)]
    write(path, "op value result cursor", [("append", 7, 0), ("append", 8, 1), *polls])
    verdict = checked(path, "log").verdict
    assert verdict.valid == "unknown"
    assert "cursor looks like a position" in verdict.why


TIMED = "client op key value offset start end"
SENDS = [(1, "send", "k", 10 + n, n, n, n + 1) for n in range(3)]


@pytest.mark.parametrize(
    ("polls", "valid"),
    [
        ([(0, 0, 1), (1, 1, 2), (2, 2, 3)], True),  # a coarse clock
        ([(0, 0, 0), (1, 1, 1), (2, 2, 2)], "unknown"),  # too coarse to order the operations
        ([(1, 0, 1), (0, 1, 2), (2, 2, 3)], False),
        ([(0, 5, 6), (1, 5, 6), (2, 5, 6)], True),  # one batch
        ([(0, 5, 6), (2, 5, 6), (1, 5, 6)], False),
        ([(0, 5, 7), (1, 6, 8), (2, 9, 10)], "unknown"),  # overlapping polls
    ],
)
def test_a_row_for_each_received_record(tmp_path, polls, valid) -> None:
    rows = [(2, "poll", "k", 10 + n, n, start, end) for n, start, end in polls]
    rows.insert(0, (2, "assign", "k", None, None, 0, 0))
    whole = write(tmp_path / "whole.csv", TIMED, rows + SENDS)
    assert checked(whole, "kafka").verdict.valid == valid
    consumer = write(tmp_path / "consumer.csv", TIMED, rows)
    producer = write(tmp_path / "producer.csv", TIMED, SENDS)
    assert checked(consumer, "all", merge=[producer]).verdict.valid == valid


def test_no_rebalance_explains_a_repetition_within_a_batch(tmp_path) -> None:
    rows = [(2, "poll", "k", 10 + n, n, 5, 6) for n in (0, 1, 1, 2)]
    rows.insert(0, (2, "subscribe", "k", None, None, 0, 0))
    assert checked(write(tmp_path / "h.csv", TIMED, rows + SENDS), "kafka").verdict.valid is False


@pytest.mark.parametrize(("polled_at", "valid"), [(5, True), (4, False)])
def test_equal_timestamps_close_no_cycle(tmp_path, polled_at: int, valid: bool) -> None:
    nothing, polled = ([["poll"]], [["poll", {}]]), [["poll", {"x": [[0, 1]]}]]
    result = [["poll", {"y": [[0, 2]]}], ["send", "x", [0, 1]]]
    rows = [
        (1, "txn", [["poll"], ["send", "x", 1]], result, 0, 9),
        (2, "poll", [["poll"]], polled, 1, polled_at),
        (2, "poll", *nothing, 5, 6),
        (3, "poll", *nothing, 2, 5),
        (3, "send", [["send", "y", 2]], [["send", "y", [0, 2]]], 5, 6),
    ]
    path = write(tmp_path / "h.jsonl", "client op value result start end", rows)
    assert checked(path, "kafka").verdict.valid is valid


@pytest.mark.parametrize(
    ("row", "why"),
    [
        (("poll", "k", 0, [[1, 8]]), "pass --operation send=append"),
        (("poll", None, None, [[0, 7]]), "a poll needs a key"),
        (("send", "k", 8, [8, 1]), "must return its offset"),
        (("send", None, 8, 1), "the send has no key"),
    ],
)
def test_an_unclear_kafka_row_is_refused(tmp_path, row, why: str) -> None:
    path = write(tmp_path / "h.csv", "op key value result", [("send", "k", 7, 0), row])
    with pytest.raises(UsageError, match=f"h.csv:3: .*{why}"):
        checked(path, "kafka")
