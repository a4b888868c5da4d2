"""No verdict rests on coarse times, a file's beginning, a value's shape or half a line."""

import csv
import gzip
import json
import random

import pytest

from harness.checkers.history_files import loading
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.history_files.model_matching import check_all
from harness.checkers.verdict import UNKNOWN
from harness.errors import UsageError
from harness.formats import lazy_history, record_shapes
from tests.support.exploration import seeds


@pytest.fixture(autouse=True, params=["python", "native"])
def reader(request, monkeypatch):
    """Let each reader take small files, and make their beginning and their sample short."""
    is_native = request.param == "native"
    monkeypatch.setattr(loading, "MIN_SCANNED_RECORD_BYTES", 0 if is_native else 1 << 40)
    monkeypatch.setattr(record_shapes, "HEAD_RECORDS", 10)
    monkeypatch.setattr(lazy_history, "WINDOW_OPERATIONS", 20)


def operations(rng, count, *, prefix=0, step=4, keys=3, is_stale=False):
    """Return sequential operations of four clients, `step` ms apart, on a correct register."""
    state, found = {}, []
    for n in range(prefix + count):
        key = n % keys if n < prefix + keys else rng.randrange(keys)
        is_write = n < prefix + keys or rng.random() < 0.5
        if is_write:
            state[key] = 100 + n
        found.append(record(n % 4, "write" if is_write else "read", key, state[key], n * step))
    if is_stale:
        found += [
            record(at, f, 0, value, (len(found) + at) * step)
            for at, (f, value) in enumerate([("write", 7), ("write", 8), ("read", 7)])
        ]
    return found


def record(client, f, key, value, start):
    return {"client": client, "op": f, "key": key, "start": start, "end": start + 1, "value": value}


def as_events(records):
    for each in records:
        common = {name: each[name] for name in ("client", "op", "key")}
        argument = each["value"] if each["op"] == "write" else None
        yield {"type": "invoke", **common, "value": argument, "time": each["start"]}
        completion = {name: each[name] for name in each.keys() - {"start", "end"}}
        yield {"type": "ok", **dict(sorted(completion.items())), "time": each["end"]}


def write(path, records):
    records = list(records)
    with path.open("w", newline="") as file:
        if path.suffix == ".csv":
            writer = csv.DictWriter(file, {n: 0 for r in records for n in r}, lineterminator="\n")
            writer.writeheader()
            writer.writerows(records)
        else:
            file.writelines(f"{json.dumps(each)}\n" for each in records)
    return path


def check(path, model="register", **options):
    return check_file(path, HistoryFileOptions(model=model, **options))


def outcome(path):
    try:
        return check(path).verdict.valid
    except UsageError:
        return "refused"


# --- the beginning of a file

LAYOUTS = {
    "a result that only acknowledges": lambda r: r | {"result": "OK"},
    "a status code as the result": lambda r: r | {"result": 200},
    "data as the result": lambda r: (
        r | {"result": r["value"], "value": None} if r["op"] == "read" else r
    ),
    "data in an unknown field": lambda r: (
        r | {"zz": r["value"], "value": None} if r["op"] == "read" else r
    ),
    "a nested response": lambda r: (
        r | {"value": None, "response": {"value": r["value"]}} if r["op"] == "read" else r
    ),
}


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("is_stale", [False, True])
@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_prefix_of_writes_changes_no_verdict(tmp_path, layout, has_events, is_stale, seed):
    found = []
    for prefix in 0, 60:
        records = operations(random.Random(seed), 12, prefix=prefix, is_stale=is_stale)
        records = [LAYOUTS[layout](each) for each in records]
        path = write(tmp_path / f"{prefix}.jsonl", as_events(records) if has_events else records)
        found.append(outcome(path))
    assert found[0] == found[1] is not is_stale


@pytest.mark.slow
def test_a_prefix_beyond_any_sample_changes_no_verdict(tmp_path):
    records = (each | {"result": "OK"} for each in operations(random.Random(0), 9, prefix=4100))
    assert outcome(write(tmp_path / "history.jsonl", as_events(records))) is True


# --- the field `expected`


@pytest.mark.parametrize("suffix", ["csv", "jsonl"])
@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize("spell", [lambda n: [n, 0], lambda n: [n, 0, 0], lambda n: n])
@pytest.mark.parametrize(("expected", "valid"), [(1, True), (3, False)])
def test_expected_outranks_the_shape_of_a_value(
    tmp_path, suffix, has_events, spell, expected, valid
):
    records = [
        record(0, "cas", 0, spell(1), 0) | {"expected": None},
        record(1, "cas", 0, spell(2), 2) | {"expected": spell(expected)},
        record(2, "read", 0, spell(2), 4),
    ]
    if has_events:  # only an invocation states what it expects
        events = list(as_events(records))
        for invocation, completion in zip(events[:4:2], events[1:4:2], strict=True):
            invocation |= {"expected": completion.pop("expected"), "value": completion["value"]}
        records = events
    assert check(write(tmp_path / f"h.{suffix}", records), "cas-register").verdict.valid is valid


def test_a_pair_is_old_and_new_if_no_record_states_what_it_expects(tmp_path):
    records = [
        record(0, "write", 0, 1, 0),
        record(0, "cas", 0, [1, 2], 2),
        record(0, "read", 0, 2, 4),
    ]
    path = write(tmp_path / "h.jsonl", (each | {"expected": None} for each in records))
    assert check(path, "cas-register").verdict.valid is True


@pytest.mark.parametrize("suffix", ["jsonl", "csv"])
def test_a_list_is_the_new_value_if_the_register_holds_lists(tmp_path, suffix):
    records = [record(0, "cas", 0, [1, 2], 2), record(0, "read", 0, [1, 2], 4)]
    path = write(tmp_path / f"h.{suffix}", [each | {"expected": None} for each in records])
    assert check(path, "cas-register").verdict.valid is True


# --- coarse times


def rounded(records, unit):
    return [each | {"start": each["start"] // unit, "end": each["end"] // unit} for each in records]


@pytest.mark.parametrize("seed", seeds(3, nightly=60))
def test_whole_seconds_never_give_a_silent_pass(tmp_path, seed):
    rng = random.Random(seed)
    records = operations(rng, rng.randrange(20, 300), step=rng.randrange(2, 150), is_stale=True)
    fine = check(write(tmp_path / "fine.csv", records))
    assert (fine.verdict.valid, fine.warnings) == (False, [])
    coarse = check(write(tmp_path / "coarse.csv", rounded(records, 1000)))
    assert coarse.verdict.valid is not True


@pytest.mark.parametrize(
    ("count", "per_tick", "valid"),
    [
        (200, 2, True),
        (200, 3, True),
        (200, 100, True),  # just under half of the pairs are tied
        (200, 120, UNKNOWN),
        (200, 200, UNKNOWN),  # all times are equal
        (2, 2, True),
    ],
)
def test_a_pass_in_line_order_is_withheld_if_most_pairs_are_tied(tmp_path, count, per_tick, valid):
    records = [record(n % 4, "read" if n else "write", 0, 1, 2 * n) for n in range(count)]
    path = write(tmp_path / "history.csv", rounded(records, 2 * per_tick))
    for result in check(path), check_all(path, HistoryFileOptions(model="all")):
        assert (result.verdict.valid, result.warnings) == (valid, [])


def test_a_load_phase_does_not_hide_ties(tmp_path, monkeypatch):
    monkeypatch.setattr(lazy_history, "WINDOW_OPERATIONS", 250)
    load = [record(0, "write", 10 + n, n, 2 * n) for n in range(1500)]
    tied = [record(n % 5, "write", 0, n, 9000) | {"end": 9000} for n in range(200)]
    path = write(tmp_path / "h.csv", [*load, *tied, record(0, "read", 0, 7, 9005)])
    assert outcome(path) == UNKNOWN


def test_ties_are_counted_for_each_key(tmp_path):
    records = [record(n % 4, "read" if n % 4 else "write", n // 4, 1, 2 * n) for n in range(400)]
    assert outcome(write(tmp_path / "history.csv", rounded(records, 8))) == UNKNOWN


def test_ties_hide_nothing_from_one_client_from_events_or_from_a_level_without_order(tmp_path):
    records = rounded(operations(random.Random(0), 20), 1000)
    alone = write(tmp_path / "alone.csv", (each | {"client": 0} for each in records))
    events = write(tmp_path / "events.csv", as_events(records))
    tied = write(tmp_path / "tied.csv", records)
    for result in check(alone), check(events), check(tied, "serializable"):
        assert (result.verdict.valid, result.warnings) == (True, [])
    assert check(tied, "strong-session-serializable").verdict.valid == UNKNOWN


# --- the last line


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", ["value-last.csv", "time-last.csv", "h.jsonl", "events.jsonl"])
@pytest.mark.parametrize("is_stale", [False, True])
@pytest.mark.slow
def test_half_a_line_changes_no_verdict(tmp_path, name, is_stale, seed):
    records = operations(random.Random(seed), 9, is_stale=is_stale)
    records += [record(0, "write", 0, 12345, 900), record(1, "read", 0, 12345, 910)]
    if name == "time-last.csv":
        records = [{"value": each["value"]} | each for each in records]
    path = write(tmp_path / name, as_events(records) if name == "events.jsonl" else records)
    text = path.read_text()[:-1]
    for end in range(text.rindex("\n") + 2, len(text), 1 if name.endswith("csv") else 7):
        path.write_text(text[:end])
        result = check(path)
        assert result.verdict.valid is not is_stale, text[:end]
        assert any("the last line" in each for each in result.warnings), text[:end]


HEADER = "client,op,start,end,value\n"


@pytest.mark.parametrize(
    ("rows", "valid"),
    [
        pytest.param("0,write,0,1,1\n0,write,2,3,2\n1,read,4,5,1", False, id="complete"),
        pytest.param("0,write,0,1,1\n0,write,2,3,12\n1,read,4,5,1", UNKNOWN, id="ambiguous"),
        pytest.param("0,write,0,1,1\n0,write,2,3,12\n1,read,4,5,1\n", False, id="terminated"),
        pytest.param("0,write,0,1,1\n1,read,2,3,1\n1,read,4,5,ni", UNKNOWN, id="a new value"),
        pytest.param("0,write,0,1,1\n1,read,2,3,1\n1,read,4,5,[1", True, id="an open bracket"),
        pytest.param("0,write,0,1,1\n1,read,3,4,2\n0,write,2", UNKNOWN, id="its value was read"),
        pytest.param(
            "0,write,0,1,1\n1,read,3,4,2\n1,read,8,9,1\n0,write,8", False, id="read too early"
        ),
    ],
)
def test_a_violation_stands_unless_the_last_line_may_explain_it(tmp_path, rows, valid):
    (tmp_path / "h.csv").write_text(HEADER + rows)
    (tmp_path / "h.csv.gz").write_bytes(gzip.compress((HEADER + rows).encode()))
    assert outcome(tmp_path / "h.csv") == outcome(tmp_path / "h.csv.gz") == valid


@pytest.mark.parametrize(("others", "valid"), [("", False), ("0,write,2,30,10\n", UNKNOWN)])
def test_a_short_duration_matters_only_if_an_operation_may_follow(tmp_path, others, valid):
    rows = f"client,op,value,start,duration\n0,write,1,0,10\n{others}1,read,2,20,1"
    (tmp_path / "h.csv").write_text(rows)
    assert outcome(tmp_path / "h.csv") == valid


@pytest.mark.parametrize("last", ["1,frobnicate,4,5,1", "1,read,x,5,1"])
def test_a_complete_last_line_with_an_error_is_refused(tmp_path, last):
    (tmp_path / "h.csv").write_text(f"{HEADER}0,write,0,1,1\n1,read,2,3,1\n{last}")
    assert outcome(tmp_path / "h.csv") == "refused"


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("h.edn", "{{:process 0, :type :{}, :f :{}, :value {}}}"),
        ("history.txt", "0\t:{}\t:{}\t{}"),
        ("h.log", "INFO  jepsen.util - 0\t:{}\t:{}\t{}"),
    ],
)
def test_half_a_line_of_jepsen_is_no_violation(tmp_path, name, line):
    steps = [("write", 123, 123), ("read", "nil", 123), ("read", "nil", 123)]
    events = (e for f, a, b in steps for e in (("invoke", f, a), ("ok", f, b)))
    text = "\n".join(line.format(*each) for each in events)
    for missing in range(1, 14):
        (tmp_path / name).write_text(text[:-missing])
        assert outcome(tmp_path / name) in (True, UNKNOWN), text[:-missing]


@pytest.mark.parametrize(
    ("read", "line", "valid"),
    [
        (1, '{"f": "write", "value": 1, "sta', UNKNOWN),
        (1, '{"f": "write", "value": 3, "sta', False),
        (1, '{"f": "read", "value": 1, "sta', False),
        (None, '{"f": "del", "ke', UNKNOWN),
    ],
)
def test_the_legible_part_of_half_a_line_may_explain_a_read(tmp_path, read, line, valid):
    records = [record(0, "write", 0, 1, 0), record(0, "write", 0, 2, 2), record(1, "read", 0, 2, 4)]
    path = write(tmp_path / "h.jsonl", [*records, record(1, "read", 0, read, 6)])
    path.write_text(path.read_text() + line)
    assert outcome(path) == valid


def test_each_merged_file_may_end_in_half_a_line(tmp_path):
    (tmp_path / "a.csv").write_text(f"{HEADER}0,write,0,1,1\n0,wri")
    (tmp_path / "b.csv").write_text(f"{HEADER}1,read,2,3,1\n1,read,4")
    result = check(tmp_path / "a.csv", merge=[tmp_path / "b.csv"])
    assert (result.verdict.valid, len(result.warnings)) == (True, 2)
