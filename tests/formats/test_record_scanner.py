"""Large files of records mean the same to the C++ reader as to the Python reader."""

import json
import random
import re
from itertools import pairwise, product

import pytest
from msgspec.structs import replace

from harness.checkers.history_files import loading
from harness.checkers.history_files.check import HistoryFileOptions, HistoryUnderCheck, check_file
from harness.errors import UsageError
from harness.formats import record_shapes
from harness.formats.layout import Assumption, FieldOptions, assuming
from harness.history.columns import columns_of
from tests.support.event_files import (
    exact_clock,
    register_events,
    transaction_events,
    write_events,
)
from tests.support.exploration import seeds
from tests.support.record_files import add_oddity, log_records, register_records, write_records

REGISTER = HistoryFileOptions(model="cas-register")
LOG = HistoryFileOptions(model="log")


@pytest.fixture(autouse=True)
def small_files_count_as_large(monkeypatch):
    monkeypatch.setattr(loading, "MIN_SCANNED_RECORD_BYTES", 0)
    monkeypatch.setattr(record_shapes, "HEAD_RECORDS", 10)


def is_scanned(path, how=REGISTER):
    """Return whether C++ reads a file. If so, assert that Python reads the same."""
    fast = HistoryUnderCheck(path, how)
    if fast.scanned is None:
        return False
    full = fast.without_shortcuts()
    assert list(map(repr, fast.pairs)) == list(map(repr, full.pairs))
    assert comparable(fast.layout) == comparable(full.layout)
    keyed = full.layout.keyed
    if (columns := fast.scanned.columns(keyed=keyed, primary=False)) is not None:
        assert rows_of(columns) == rows_of(columns_of(full.pairs, independent=keyed))
    certain = {each.reason for each in fast.layout.alternatives if not each.is_provisional}
    possible = {each.reason for each in fast.layout.alternatives}
    assert certain <= {each.reason for each in full.layout.alternatives} <= possible
    assert fast.recorded.history == full.recorded.history
    return True


def rows_of(columns):
    """Return the contents of the columns. Their tables must not hold any value twice."""
    assert len(set(columns.values)) == len(columns.values)
    assert len(set(columns.keys)) == len(columns.keys)
    return [
        (columns.call, columns.ret),
        [columns.keys[key] for key in columns.key],
        [columns.names[f] for f in columns.f],
        [columns.value(row) for row in range(len(columns))],
    ]


def comparable(layout):
    """The scanner of Jepsen's layout lists the fields in another order."""
    notes = [sorted(re.split("[:;,] ", note)) for note in layout.notes]
    return replace(layout, alternatives=[], notes=notes)


def sequential(**extra):
    """Return 200 alternating writes and reads, with the fields `extra`."""
    return [
        {
            "client": 1,
            "op": "read" if n % 2 else "write",
            "value": 5 + n // 2,
            "start": 10 * n,
            "end": 10 * n + 5,
            **extra,
        }
        for n in range(200)
    ]


def write(folder, records, suffix="jsonl"):
    return write_records(random.Random(0), folder, records, suffix)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(20))
def test_registers_in_every_style_get_the_known_verdict(tmp_path, seed):
    rng, stale = random.Random(seed), seed % 2 == 1
    path = write_records(rng, tmp_path, register_records(rng, 120, stale=stale))
    assert is_scanned(path)
    assert check_file(path, REGISTER).verdict.valid is (not stale)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(16))
def test_logs_in_every_style_get_the_known_verdict(tmp_path, seed):
    rng = random.Random(seed)
    records = log_records(rng, 60, is_kafka=seed % 2)
    for valid in (True, False):
        path = write_records(rng, tmp_path, records)
        assert is_scanned(path, LOG)
        assert check_file(path, LOG).verdict.valid is valid
        del records[-5]["result"][1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(50, nightly=2000))
def test_an_odd_cell_means_the_same_to_both_readers(tmp_path, seed):
    rng = random.Random(seed)
    records = register_records(rng, 80) if seed % 4 else log_records(rng, 60, is_kafka=seed % 8)
    add_oddity(rng, records)
    is_scanned(write_records(rng, tmp_path, records), REGISTER if seed % 4 else LOG)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(40, nightly=1000))
def test_events_in_every_style_get_the_known_verdict(tmp_path, seed):
    rng, stale = random.Random(seed), seed % 2 == 1
    path = write_events(rng, tmp_path, register_events(rng, 80, stale=stale))
    assert is_scanned(path)
    # Some styles concatenate logs with a coarse clock, whose lines do not order the ties.
    how = HistoryFileOptions(model=REGISTER.model, options=assuming(Assumption.TIME_ORDER))
    assert check_file(path, how).verdict.valid is (not stale)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(8, nightly=200))
def test_transactions_in_every_style_are_serializable(tmp_path, seed):
    rng, how = random.Random(seed), HistoryFileOptions(model="serializable")
    path = write_events(rng, tmp_path, transaction_events(rng, 50))
    assert is_scanned(path, how)
    assert check_file(path, how).verdict.valid is True


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(50, nightly=2000))
def test_an_odd_cell_of_an_event_means_the_same_to_both_readers(tmp_path, seed):
    rng = random.Random(seed)
    events = register_events(rng, 50) if seed % 4 else transaction_events(rng, 30)
    add_oddity(rng, events)
    is_scanned(write_events(rng, tmp_path, events))


def keyed_events():
    """Return 100 alternating writes and reads as events with a key field."""
    events = []
    for each in sequential(key="a")[:100]:
        common = {"process": 1, "f": each["op"], "key": "a"}
        argument = each["value"] if each["op"] == "write" else None
        events.append({"type": "invoke", **common, "value": argument, "time": each["start"]})
        events.append({"type": "ok", **common, "value": each["value"], "time": each["end"]})
    return events


@pytest.mark.parametrize(
    ("at", "change", "doubt"),
    [
        (121, {"value": 999}, "history.jsonl:122: write completed with 999 instead of 35"),
        (121, {"time": None}, "history.jsonl:122: this event has no valid timestamp"),
        (121, {"time": 3}, "history.jsonl:122: the timestamps of a process go backwards"),
        (121, {"value": "OK", "cpu": float("nan")}, None),
    ],
)
def test_one_odd_event_does_not_send_the_file_to_python(tmp_path, at, change, doubt):
    events = keyed_events()
    events[at] |= change
    path = write_events(random.Random(0), tmp_path, events, "jsonl")
    assert is_scanned(path)
    readings = HistoryUnderCheck(path, REGISTER).layout.alternatives
    assert doubt in readings[0].reason if doubt else not readings


@pytest.mark.parametrize("is_keyed", [False, True])
def test_a_java_exception_does_not_send_an_edn_file_to_python(tmp_path, is_keyed):
    events = keyed_events()
    for event in [] if is_keyed else events:
        del event["key"]
    events[121] |= {"type": "info", "error": "closed", "exception": "EXCEPTION"}
    events[140] |= {"cpu": float("nan")}
    path = write_events(random.Random(0), tmp_path, events, "edn")
    exception = '{:data {1 #object[java.net.Socket 0x1f "x"], [2] 1/3}}'
    path.write_text(path.read_text().replace('"EXCEPTION"', exception))
    assert is_scanned(path)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"key": "b"}, "does not match its invocation: it has key b"),
        ({"f": "write"}, "completes write, but at line 123 it invoked read"),
        ({"process": 2}, "which it never invoked"),
        ({"value": float("nan")}, "NaN is not a valid number in JSON"),
    ],
)
def test_a_late_event_is_refused_with_its_line(tmp_path, change, message):
    events = keyed_events()
    events[123] |= change
    with pytest.raises(UsageError, match=f"history.jsonl:124: .*{message}"):
        check_file(write_events(random.Random(0), tmp_path, events, "jsonl"), REGISTER)


@pytest.mark.parametrize("suffix", ["csv", "jsonl", "edn"])
@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize("min_scanned_bytes", [0, 1 << 30], ids=["C++", "Python"])
def test_nanoseconds_order_seconds_since_1970(
    tmp_path, monkeypatch, suffix, has_events, min_scanned_bytes
):
    """As floats, all the times are equal, and the stale read seems concurrent with both writes."""
    monkeypatch.setattr(loading, "MIN_SCANNED_RECORD_BYTES", min_scanned_bytes)
    records = []
    for client, f, value, tick in ((3, "read", 1, 70), (2, "write", 2, 40), (1, "write", 1, 10)):
        start, end = exact_clock(tick), exact_clock(tick + 10)
        common = {"process": client, "f": f, "value": value}
        if has_events:
            records.append({"type": "invoke", **common, "time": start})
            records.append({"type": "ok", **common, "time": end})
        else:
            records.append({**common, "start": start, "end": end})
    path = write_events(random.Random(0), tmp_path, records, suffix)
    assert is_scanned(path) is (min_scanned_bytes == 0)
    assert check_file(path, REGISTER).verdict.valid is False


@pytest.mark.parametrize(
    ("clock", "names"),
    [
        *product(
            [0.1, 5.0, 259200.0, 1715938200.0],
            [("start", "duration", 1), ("start_s", "latency_ms", 1000)],
        ),
        (1715938200e3, ("start_ms", "duration_ms", 1)),
    ],
)
def test_a_difference_of_floats_ends_where_the_next_operation_starts(tmp_path, clock, names):
    rng, (start, duration, scale), records = random.Random(clock), names, []
    for record in sequential():
        later = clock + rng.random() / 100
        del record["start"], record["end"]
        records.append(record | {start: clock, duration: (later - clock) * scale})
        clock = later
    path = write(tmp_path, records)
    assert is_scanned(path)
    pairs = HistoryUnderCheck(path, REGISTER).pairs
    assert {pair.invoke.process for pair in pairs} == {1}  # no overlap needs another process
    assert all(one.done.time == other.invoke.time for one, other in pairwise(pairs))


@pytest.mark.parametrize("model", ["register", "serializable"])
@pytest.mark.parametrize(
    ("written", "read", "are_equal"),
    [
        ("1.5", "15e-1", True),
        ("2", "2.0", True),
        ("0.1", "0.10000000000000001", True),
        ("0.1", "0.10000000000000002", False),
        ('"é😀/"', '"\\u00e9\\ud83d\\ude00\\/"', True),
        ('{"a":1,"b":[2,3,4,5]}', '{"b": [2.0,3,4,5], "a": 1}', True),
        ('{"a":1}', '{"a":true}', False),
        ("9007199254740993", "9007199254740993.0", False),
        ("12345678901234567890", "12345678901234567891", False),
    ],
)
def test_values_are_equal_in_any_spelling(tmp_path, model, written, read, are_equal):
    path, lines = tmp_path / "history.json", []
    for f, value in (("write", written), ("read", read)):
        if model == "serializable":
            f, value = "txn", f'[["{f[0]}","x",{value}]]'
        for kind in ("invoke", "ok"):
            lines.append(f'{{"type":"{kind}","process":0,"f":"{f}","value":{value}}}')
    path.write_text("\n".join(lines), encoding="utf-8")
    how = HistoryFileOptions(model=model)
    assert is_scanned(path, how)
    assert check_file(path, how).verdict.valid is are_equal


@pytest.mark.parametrize("suffix", ["csv", "jsonl"])
@pytest.mark.parametrize("spread", [3, 100, 10_000])
def test_numbers_of_every_length_in_any_order_mean_the_same_to_both_readers(
    tmp_path, suffix, spread
):
    rng = random.Random(spread)
    records = []
    for i in range(400):
        start = 10 ** (3 + i // 25) + i + rng.randrange(spread)
        value = rng.choice([1, 1, -1]) * rng.randrange(1, 10 ** rng.randint(1, 21))
        end = start + rng.randrange(spread)
        records.append({"process": i, "f": "write", "start": start, "end": end, "value": value})
    if spread == 100:
        rng.shuffle(records)
    assert is_scanned(write(tmp_path, records, suffix))


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("delimiter", [",", "\t", ";"])
def test_table_rows_of_every_length_mean_the_same_to_both_readers(tmp_path, delimiter, newline):
    """C++ splits the short rows without quotes and padding in another way than the rest."""
    rng, rows = random.Random(0), [["client", "op", "start", "end", "value"]]
    for n in range(240):
        value = rng.choice(["{}", "{}", " {}", "{} ", '"{}"', "{}!"]).format("7" + "a" * (n % 60))
        rows.append([str(n % 3 + 1), "write", str(10 * n + 1), str(10 * n + 5), value])
    path = tmp_path / "h.csv"
    path.write_bytes("".join(delimiter.join(row) + newline for row in rows).encode())
    assert is_scanned(path)


def test_the_first_known_field_of_an_object_holds_the_records(tmp_path):
    path = tmp_path / "history.json"
    path.write_text(json.dumps({"data": sequential(key="ignored"), "history": sequential()}))
    assert not HistoryUnderCheck(path, REGISTER).layout.keyed


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"end": 7}, "the operation ends before it starts"),
        ({"start": "02/05/2024 10:00:00"}, "cannot parse"),
        ({"status": "maybe"}, "unknown status"),
        ({"key": None}, "the row has no key"),
    ],
)
def test_a_late_row_is_refused_with_its_line(tmp_path, change, message):
    records = sequential(key="a", status="ok")
    records[150] |= change
    with pytest.raises(UsageError, match=f"history.jsonl:151: {message}"):
        check_file(write(tmp_path, records), REGISTER)


def test_one_late_value_of_an_ignored_field_makes_the_verdict_unknown(tmp_path):
    records = sequential()
    for n, record in enumerate(records):
        record["key"] = record["bucket"] = n // 2
    assert check_file(write(tmp_path, records), REGISTER).verdict.valid is True
    records[151]["bucket"] = 999
    assert "field bucket is ignored" in check_file(write(tmp_path, records), REGISTER).verdict.why


def test_all_rows_can_rule_out_a_provisional_alternative(tmp_path):
    records = [each | {"seen": each["value"]} for each in sequential()]
    records[-1]["seen"] = 3  # never written, so the field is not a result
    path = write(tmp_path, records)
    assert HistoryUnderCheck(path, REGISTER).layout.alternatives[0].is_provisional
    assert check_file(path, REGISTER).verdict.valid is True


def test_a_result_is_compared_with_its_argument_in_every_row(tmp_path):
    records = [each | {"op": "contains", "result": [3, True]} for each in sequential()]
    records[150]["value"] = 3
    assert is_scanned(write(tmp_path, records), HistoryFileOptions(model="set"))


@pytest.mark.parametrize(
    "restyle",
    [
        lambda client, **rest: rest,
        lambda start, end, **rest: {"start_s": start / 1000, "latency_ms": 2.5, **rest},
        lambda op, value, **rest: {"steps": [[op[0], "x", value], ["r", 3, None]], **rest},
        lambda client, op, value, start, end: {
            "ClientId": client,
            "Call": start,
            "Return": -1 if start == 1500 else end,
            "Input": {"Op": int(op == "write"), "Key": "k", "Value": f"v{value}" * (op == "write")},
            "Output": {"Value": f"v{value}" * (op == "read")},
        },
    ],
    ids=["no process", "durations", "transactions", "porcupine"],
)
def test_other_layouts_are_scanned(tmp_path, restyle):
    assert is_scanned(write(tmp_path, [restyle(**each) for each in sequential()]))


@pytest.mark.parametrize("cell", ["[{1 2}]", "[{nil 2}]"])
def test_a_map_whose_keys_are_not_strings_is_left_to_python(tmp_path, cell):
    records = sequential()
    records[150]["value"] = cell
    assert not is_scanned(write(tmp_path, records, "csv"))


def test_rows_that_share_no_shapes_are_left_to_python(tmp_path):
    records = [
        {"client": 1, "op": "write", "value": f"['a', {n}]", "start": 2 * n, "end": 2 * n + 1}
        for n in range(400)
    ]
    assert not is_scanned(write(tmp_path, records, "csv"))


def test_the_users_mappings_apply(tmp_path):
    records = sequential(db=3, item="a")
    records[100]["result"], records[150]["result"] = 201, 503
    options = FieldOptions(
        (("db", "key"), ("item", "key"), ("result", "result")), outcomes=(("503", "fail"),)
    )
    path, how = (
        write(tmp_path, records, "csv"),
        HistoryFileOptions(model="register", options=options),
    )
    assert is_scanned(path, how)
    assert check_file(path, how).verdict.valid is False


@pytest.mark.parametrize("clients", [range(3), range(5000), range(1_000_000, 100_000_000, 99_991)])
@pytest.mark.parametrize(("period", "longest"), [(1, 0), (300, 3), (10**6, 10**3), (10**3, 10**15)])
def test_intervals_keep_their_clients_and_their_order(tmp_path, clients, period, longest):
    """Covers ties, overlaps within a client, and ends long after the last start."""
    rng, records = random.Random(period), []
    for n in range(1500):
        start = rng.randrange(period)
        end = start + rng.randint(0, rng.choice([min(longest, 5), longest]))
        client, op = rng.choice(clients), rng.choice(["read", "write"])
        records.append({"client": client, "op": op, "value": 5 + n, "start": start, "end": end})
    assert is_scanned(write(tmp_path, records, "csv"))
