"""Errors that are definite replies, and writes with a condition."""

import json

import pytest

from harness.checkers.history_files import loading
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.verdict import UNKNOWN
from harness.formats.layout import FieldOptions


@pytest.fixture(params=["table", "rows", "events", "scanned table", "scanned events"])
def check(request, tmp_path, monkeypatch):
    """Return a function that checks sequential operations, each a (request, reply) of fields."""
    if "scanned" in request.param:
        monkeypatch.setattr(loading, "MIN_SCANNED_RECORD_BYTES", 0)

    def run(operations, model="register", /, **options):
        records = []
        for i, (key, (call, reply)) in enumerate((k, op) for k in "abc" for op in operations):
            both = {"client": 1, "key": key, "op": call["op"]}
            if "events" in request.param:
                records.append({"type": "call", "time": 10 * i, **both, **call})
                records.append({"type": "return", "time": 10 * i + 5, **both, **reply})
            else:
                records.append({"start": 10 * i, "end": 10 * i + 5, **both, **call, **reply})
        path, lines = tmp_path / "history.json", map(json.dumps, records)
        if "table" in request.param:
            path, names = tmp_path / "history.csv", sorted({n for r in records for n in r})
            rows = [names, *([str(r.get(n, "")) for n in names] for r in records)]
            lines = map(",".join, rows)
        path.write_text("\n".join(lines) + "\n")
        return check_file(path, HistoryFileOptions(model=model, options=FieldOptions(**options)))

    return run


def put(value, reply=(), **fields):
    return {"op": "put", "value": value, **fields}, dict(reply)


def get(**reply):
    return {"op": "get"}, reply


@pytest.mark.parametrize("error", ["redis: nil", "ErrNoKey", "key not found"])
def test_an_absent_key_is_a_doubtful_reading(check, error):
    lost = [put(7), get(value=7), get(error=error)]
    assert check(lost).verdict.valid == UNKNOWN
    assert check(lost, outcomes=((error, "ok"),)).verdict.valid is False
    assert check(lost, outcomes=((error, "info"),)).verdict.valid is True
    assert check([get(error=error), put(7), get(value=7)]).verdict.valid is True


def test_a_rejected_write_is_a_doubtful_reading(check):
    writes = [put(7), put(8, {"error": "ErrVersion"})]
    assert check([*writes, get(value=7)]).verdict.valid is True
    assert check([*writes, get(value=8)]).verdict.valid == UNKNOWN
    assert check([*writes, get(value=8)], outcomes=(("ErrVersion", "fail"),)).verdict.valid is False


def test_a_timeout_stays_indeterminate(check):
    operations = [put(7), put(8, {"error": "connection aborted"}), get(value=8)]
    assert check([*operations, get(error="i/o timeout")]).verdict.valid is True


def test_options_that_match_nothing_are_reported(check):
    options = {"outcomes": (("nope", "ok"),), "operations": (("put", "write"), ("x", "read"))}
    warnings = check([put(7), get(value=7)], **options).warnings
    assert sum("has no effect" in each for each in warnings) == 2


@pytest.mark.parametrize(("expected", "valid"), [(9, True), (10, False)])
def test_a_put_with_an_expected_value_is_a_cas(check, expected, valid):
    operations = [put(10), put(9, expected=10), put(8, expected=expected), get(value=8)]
    assert check(operations, "cas-register").verdict.valid is valid


@pytest.mark.parametrize(("second", "seen", "valid"), [(1, 2, True), (0, 2, False), (1, 3, False)])
def test_a_put_needs_the_current_version(check, second, seen, valid):
    operations = [put(7, if_version=0), put(8, if_version=second), get(value=8, version=seen)]
    assert check(operations, "versioned-register").verdict.valid is valid
    assert check(operations).verdict.valid == UNKNOWN


def test_the_version_of_a_reply_is_metadata(check):
    assert check([put(7, {"version": 4}), get(value=7, version=4)]).verdict.valid is True


def test_a_plain_version_of_0_belongs_to_a_request(check):
    operations = [put(7, version=0), put(8, version=0), get(value=8, version=2)]
    assert check(operations).verdict.valid == UNKNOWN
    assert check(operations, "versioned-register").verdict.valid is False
    assert check(operations, fields=(("version", "ignore"),)).verdict.valid is True


def test_a_condition_that_no_model_checks_prevents_a_pass(check):
    assert check([put(7, nx=1), put(8, nx=1), get(value=8)]).verdict.valid == UNKNOWN
    assert check([put(7, nx=0), put(8, nx=0), get(value=8)]).verdict.valid is True


def test_a_zero_next_to_a_cas_is_a_placeholder(check):
    cas = {"op": "cas", "expected": 7, "value": 8}, {}
    assert check([put(7, expected=0), cas, get(value=8)], "cas-register").verdict.valid is True


def test_an_assertion_is_not_a_condition(check):
    operations = [put(7, expected=7), ({"op": "get", "expected": 7}, {"value": 7})]
    assert check(operations, "cas-register").verdict.valid == UNKNOWN
    assert check(operations, fields=(("expected", "ignore"),)).verdict.valid is True


def test_an_absent_key_may_be_reported_in_the_result(check):
    absent, written = get(result="ERR no such key"), [put(7), get(result=7)]
    assert check([*written, absent]).verdict.valid == UNKNOWN
    assert check([*written, absent], outcomes=(("ERR no such key", "ok"),)).verdict.valid is False
    assert check([absent, *written]).verdict.valid is True


@pytest.mark.parametrize("model", ["text", "versioned-register", "sequential"])
def test_other_models_accept_an_absent_key(check, model):
    absent, written = get(error="ErrNoKey", value=""), [put("x", if_version=0), get(value="x")]
    options = {"fields": () if "version" in model else (("if_version", "ignore"),)}
    assert check([absent, *written], model, **options).verdict.valid is True
    assert check([*written, absent], model, **options).verdict.valid == UNKNOWN


@pytest.mark.parametrize("outcome", ["fail", "info"])
@pytest.mark.parametrize(("suffix", "error"), [
    ("jsonl", '"redis: nil"'), ("edn", ":not-found"), ("edn", '[:no-node "/x"]'),
])  # fmt: skip
def test_a_jepsen_read_may_fail_with_an_absent_key(tmp_path, outcome, suffix, error):
    def valid(*operations):
        form = '{"process":0,"type":"%s","f":"%s","value":%s%s}\n'
        nil, field = "null", ',"error":'
        if suffix == "edn":
            form, nil, field = "{:process 0 :type :%s :f :%s :value %s%s}\n", "nil", " :error "
        text = ""
        for f, value, why in operations:
            text += form % ("invoke", f, value if f == "write" else nil, "")
            text += form % ((outcome, f, nil, field + why) if why else ("ok", f, value, ""))
        path = tmp_path / f"history.{suffix}"
        path.write_text(text)
        return check_file(path, HistoryFileOptions(model="register")).verdict.valid

    written = ("write", 7, None), ("read", 7, None)
    assert valid(*written, ("read", None, error)) == UNKNOWN
    assert valid(("read", None, error), *written) is True
    assert valid(*written, ("read", None, '"timeout"')) is True


def test_a_reply_may_have_the_previous_value(check):
    operations = [put(7), put(8, {"old": 7}), get(value=8)]
    assert check(operations, "cas-register").verdict.valid is True


@pytest.mark.parametrize(
    "reply",
    [{"error": "key connections:7 not found"}, {"exception": "KeyError"}, {"result": "ErrNoKey"}],
)
def test_other_reports_of_an_absent_key_hide_no_lost_write(check, reply):
    field = "result" if "result" in reply else "value"
    assert check([put(7), get(**{field: 7}), get(**reply)]).verdict.valid == UNKNOWN


def test_a_delete_of_an_absent_key_deletes_nothing(check):
    delete, outcomes = ({"op": "del"}, {"error": "ErrNoKey"}), (("ErrNoKey", "ok"),)
    operations = [put(7), get(value=7), delete, get(error="ErrNoKey")]
    assert check(operations, outcomes=outcomes).verdict.valid is False


def test_a_rejected_write_is_no_success_in_any_field(check):
    rejected = put(8, {"result": "ErrVersion"})
    assert check([put(7, {"result": "OK"}), rejected, get(result=7)]).verdict.valid is True
    ok, absent = {"status": "ok"}, {"status": "ErrNoKey"}
    operations = [put(8, absent), get(**absent), put(7, ok), get(value=7, **ok)]
    assert check(operations, outcomes=(("ErrNoKey", "ok"),)).verdict.valid is True


@pytest.mark.parametrize("first", [0, "ok"])
def test_an_expected_value_is_a_placeholder_only_if_every_write_has_it(check, first):
    cas = {"op": "cas", "expected": first, "value": 8}, {}
    operations = [put(first), cas, put(9, expected=first), get(value=9)]
    assert check(operations, "cas-register").verdict.valid is False


@pytest.mark.parametrize(("error", "valid"), [("ErrNoKey", UNKNOWN), ("timeout", True)])
def test_events_with_the_native_fields_may_report_an_absent_key(tmp_path, error, valid):
    steps = [("write", 1, "ok", 1), ("read", None, "ok", 1), ("read", None, "fail", None)]
    events = [
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, argument, outcome, result in steps
        for kind, value in (("invoke", argument), (outcome, result))
    ]
    events[-1]["error"] = error
    lines = (json.dumps({"index": n, "time": 10 * n, **each}) for n, each in enumerate(events))
    (path := tmp_path / "history.jsonl").write_text("\n".join(lines) + "\n")
    assert check_file(path, HistoryFileOptions(model="register")).verdict.valid == valid
