"""Tests history files whose records are not Jepsen events, and the options that map their
fields."""

import csv
import gzip
import io
import json

import pytest

from harness.cli import run_command
from harness.formats import tables
from harness.formats.scalars import parse_timestamp


@pytest.fixture
def check(tmp_path, capsys):
    """Return a function that runs `harness check` on a text, or on records saved as JSON Lines.

    The function returns the exit code, and stderr followed by stdout.
    """

    def run(content, *options, model="register", name="h.jsonl"):
        lines = content if isinstance(content, str) else "\n".join(map(json.dumps, content))
        (tmp_path / name).write_text(lines)
        code = run_command(["check", "--model", model, *options, str(tmp_path / name)])
        printed = capsys.readouterr()
        return code, printed.err + printed.out

    return run


def csv_text(*rows, header="client,op,key,value,start_ms,end_ms"):
    return "\n".join([header, *rows])


def event(kind, process, f, value=None, **more):
    return {"type": kind, "process": process, "f": f, "value": value, **more}


@pytest.mark.parametrize("reply", ["OK", None])
@pytest.mark.parametrize("key", [{}, {"key": "x"}])
def test_the_acknowledgement_of_a_synonym_is_not_its_value(check, reply, key):
    events = [
        event("invoke", 0, "SET", 1, **key),
        event("ok", 0, "SET", reply, **key),
        event("invoke", 0, "GET", **key),
        event("ok", 0, "GET", 1, **key),
    ]
    assert check(events)[0] == 0
    events[-1]["value"] = "OK"
    assert check(events)[0] == 1


def test_an_indeterminate_synonym_without_a_value_may_explain_any_read(check):
    events = [event(kind, 1, "SET", 1) for kind in ("invoke", "ok")]
    events += [event("invoke", 1, "GET"), event("ok", 1, "GET", 7)]
    assert check(events)[0] == 1
    assert check([event("invoke", 0, "SET"), event("info", 0, "SET"), *events])[0] == 2


def test_a_request_may_be_nested_under_call(check):
    records = [
        {"client": 1, "call": {"op": "write", "value": 1}, "invoke_ns": 1, "return_ns": 2},
        {"client": 1, "call": {"op": "write", "value": 2}, "invoke_ns": 3, "return_ns": 4},
        {"client": 2, "call": {"op": "read"}, "result": 1, "invoke_ns": 5, "return_ns": 6},
    ]
    assert check(records)[0] == 1
    records[2]["invoke_ns"] = 3
    assert check(records)[0] == 0


def test_the_rounding_error_of_a_duration_does_not_order_operations(check):
    """The second write ends at 0.3, when the read begins."""
    rows = ["a,write,1,0,0.05", f"a,write,2,0.1,{0.3 - 0.1}", "b,read,1,0.3,0.1"]
    text = csv_text(*rows, header="client,op,value,start,duration")
    assert check(text, name="h.csv")[0] == 0
    assert check(text.replace("1,0.3,", "1,0.30000000001,"), name="h.csv")[0] == 1


def test_used_and_ignored_fields_are_listed_on_stderr(tmp_path, capsys):
    path = tmp_path / "h.csv"
    path.write_text(
        csv_text("a,write,1,0,5,n1", "b,read,1,6,7,n2", header="client,op,val,call,end,node")
    )
    assert run_command(["check", "--model", "register", "--json", str(path)]) == 0
    printed = capsys.readouterr()
    note = (
        f"{path}: fields used: client (process), op (operation), val (value), call (start), end; "
        "ignored: node"
    )
    assert printed.err == f"note: {note}\n"
    assert json.loads(printed.out)["notes"] == [note]


@pytest.mark.slow
def test_a_field_that_appears_late_in_a_large_file_is_not_missed(check):
    pair = [event("invoke", 0, "write", 1), event("ok", 0, "write", 1)]
    late = [event("invoke", 0, "write", 2), event("ok", 0, "write", 2, success=False)]
    read = [event("invoke", 0, "read"), event("ok", 0, "read", 1)]
    code, printed = check([*pair * 2500, *late, *read])
    assert code == 0
    assert "success (status)" in printed


def test_a_key_field_added_to_the_native_format_is_used(check):
    ops = [("write", "x", 1), ("write", "y", 2), ("read", "x", 1)]
    events = [event(kind, 0, f, v, key=k) for f, k, v in ops for kind in ("invoke", "ok")]
    assert check([{"index": i, "time": i, **each} for i, each in enumerate(events)])[0] == 0


def test_extra_fields_in_jepsen_events_do_not_replace_the_value(check):
    code, printed = check(
        [
            event("invoke", 0, "write", 1, key="unused"),
            event("ok", 0, "write", 1, status=200),
            event("invoke", 0, "read"),
            event("ok", 0, "read", 1, result={"rows": 7}),
        ]
    )
    assert code == 0
    assert "warning: " in printed
    assert "--field result=ignore" in printed


def test_an_ignored_key_like_field_is_reported_with_the_option_that_maps_it(check):
    text = csv_text("a,write,x,1,0,5", "a,write,y,2,6,7", "b,read,x,1,8,9").replace(
        "key", "account"
    )
    code, printed = check(text, name="h.csv")
    assert code == 2
    assert "--field account=key" in printed
    assert check(text, "--field", "account=key", name="h.csv")[0] == 0
    assert check(text, "--field", "key=Account", name="h.csv")[0] == 0
    assert check(text, "--field", "account=ignore", name="h.csv")[0] == 1


def test_several_fields_can_form_the_key(check):
    text = csv_text(
        "a,write,x,1,0,5,0",
        "a,write,x,2,6,7,1",
        "b,read,x,1,8,9,0",
        header="client,op,key,value,start,end,db",
    )
    assert check(text, name="h.csv")[0] == 2
    assert check(text, "--field", "db=key", "--field", "key=key", name="h.csv")[0] == 0


@pytest.mark.parametrize(
    ("options", "why"),
    [
        (["--field", "vaule=result"], "no field vaule; did you mean value?"),
        (["--field", "a=b"], "'b' is not a role"),
        (["--field", "value"], "expected NAME=ROLE"),
        (["--outcome", "200=fine"], "'fine' is not one of ok, fail, info"),
    ],
)
def test_a_wrong_mapping_is_refused(check, options, why):
    code, printed = check(csv_text("a,read,x,1,0,5"), *options, name="h.csv")
    assert code == 254
    assert why in printed


@pytest.mark.parametrize(("read", "codes"), [(1, [0, 0, 0]), (2, [2, 1, 0])])
def test_a_write_with_success_false_is_ambiguous_until_its_outcome_is_mapped(check, read, codes):
    text = csv_text(
        "a,write,1,0,5,TRUE",
        "a,write,2,6,7,FALSE",
        f"b,read,{read},8,9,TRUE",
        header="client,op,value,start,end,success",
    )
    options = [[], ["--outcome", "false=fail"], ["--outcome", "false=info"]]
    assert [check(text, *each, name="h.csv")[0] for each in options] == codes


def test_operations_and_outcomes_can_be_mapped(check):
    text = csv_text(
        "a,store,1,0,5,200",
        "a,store,2,6,7,409",
        "b,Fetch,1,8,9,200",
        header="client,op,value,start,end,status",
    )
    assert "--outcome 200=ok" in check(text, name="h.csv")[1]
    options = ["--operation", "store=write", "--operation", "fetch=read", "--outcome", "200=ok"]
    assert check(text, *options, "--outcome", "409=fail", name="h.csv")[0] == 0
    assert check(text, *options, "--outcome", "409=ok", name="h.csv")[0] == 1


@pytest.mark.parametrize(
    "model", ["register", "cas-register", "text", "strict-serializable", "all"]
)
@pytest.mark.parametrize(("last", "code"), [("", 0), ("1", 1)])
def test_set_get_and_del_need_no_mapping(check, model, last, code):
    text = csv_text("a,SET,x,1,0,5", "a,GET,x,1,6,7", "a,DEL,x,,8,9", f"a,GET,x,{last},10,11")
    assert check(text, model=model, name="h.csv")[0] == code


def test_a_get_that_returns_nil_reveals_a_lost_set(check):
    assert (
        check(
            [
                event("invoke", 0, "SET", 1),
                event("ok", 0, "SET", "OK"),
                event("invoke", 0, "GET"),
                event("ok", 0, "GET"),
            ]
        )[0]
        == 1
    )


@pytest.mark.parametrize("model", ["hash", "all"])
def test_set_and_get_remain_operations_of_a_hash(check, model):
    text = csv_text(
        'a,set,h,"[""f"", 1]",0,5', 'a,set,h,"[""g"", 2]",6,7', 'a,get,h,"[""f"", 1]",8,9'
    )
    assert check(text, model=model, name="h.csv")[0] == 0


def test_writes_without_values_are_rejected_and_a_write_only_history_is_unknown(check):
    code, printed = check(csv_text("a,write,x,,0,5", "b,read,x,,6,7"), name="h.csv")
    assert (code, "no write operation has a value" in printed) == (254, True)
    code, printed = check(csv_text("a,write,x,1,0,5"), name="h.csv")
    assert (code, "no read returned a value" in printed) == (2, True)


def test_a_counter_that_is_never_read_is_unknown(check):
    code, printed = check(csv_text("a,add,x,1,0,5"), model="counter", name="h.csv")
    assert (code, "no read returned a value" in printed) == (2, True)


@pytest.mark.parametrize(("remark", "code"), [("checked by hand", 1), ("timed out", 2)])
def test_a_remarks_column_makes_the_verdict_unknown_only_if_it_looks_like_an_error(
    check, remark, code
):
    text = csv_text(
        "a,write,1,0,5,",
        f"a,write,2,6,7,{remark}",
        "b,read,1,8,9,",
        header="client,op,value,start,end,Remarks",
    )
    assert check(text, name="h.csv")[0] == code


WITH_RESULT = "client,op,value,result,start,end"


@pytest.mark.parametrize(
    ("header", "rows", "model", "code"),
    [
        # A result cell may hold an error or an acknowledgement instead of a value.
        (WITH_RESULT, "a,write,1,OK,0,1 b,read,,1,4,5 b,read,,timeout,6,7", "register", 0),
        (WITH_RESULT, "a,write,1,OK,0,1 a,write,2,refused,2,3 b,read,,1,4,5", "register", 0),
        (WITH_RESULT, "a,write,error,,0,1 a,write,2,,2,3 b,read,,error,4,5", "register", 1),
        (WITH_RESULT, "a,write,1,true,0,1 b,read,1,true,4,5", "register", 0),
        (WITH_RESULT, "a,acquire,,true,0,1 b,acquire,,false,4,5", "mutex", 0),
        (WITH_RESULT, "a,add,,1,0,1 b,read,,1,4,5", "counter", 254),
        (WITH_RESULT, "a,SET,1,OK,0,1 a,DEL,,1,2,3 b,GET,,(nil),4,5", "register", 0),
        (
            "op,old,value,result,start,end",
            "write,,1,,0,1 cas,1,2,0,2,3 read,,,1,4,5",
            "cas-register",
            2,  # the cas may have been refused although the value matched
        ),
        (
            "op,old,value,result,start,end",
            "write,,1,,0,1 cas,1,2,0,2,3 read,,,2,4,5",
            "cas-register",
            2,
        ),
        ("op,value,start,end,err", "write,1,0,1,<nil> write,2,2,3,- read,1,4,5,no", "register", 1),
        # A version column correlates with the value, as a key would. Treating it as the key would
        # hide the stale read.
        ("op,value,start,end,version", "write,1,0,1,1 write,2,2,3,2 read,1,4,5,1", "register", 1),
        (
            "op,key,value,start,end",
            "write,1.1,1,0,1 write,1.10,2,2,3 read,1.1,1,4,5",
            "register",
            0,
        ),
        ("op,value,start,latency_ms", "write,1,100,5 write,2,101,5 read,1,103,5", "register", 254),
        ("op,value,start_s,latency_ms", "write,1,100,5 write,2,101,5 read,1,103,5", "register", 1),
        (
            "session,txn,op,key,value",
            "1,1,w,x,1 1,1,commit 1,1,w,x,2 1,1,rollback 2,1,r,x,1 2,1,commit",
            "serializable",
            0,
        ),
    ],
)
def test_ambiguous_cells_are_not_misinterpreted(check, header, rows, model, code):
    text = csv_text(*rows.split(), header=header) + "\n"  # otherwise the last cell may be cut
    assert check(text, model=model, name="h.csv")[0] == code


@pytest.mark.parametrize(
    ("field", "options"),
    [
        ({"status": 503}, ["--field", "status=status", "--outcome", "503=info"]),
        ({"timed_out": True}, ["--field", "timed_out=error"]),
    ],
)
@pytest.mark.parametrize("end", ["ok", "return"])
def test_a_field_that_contradicts_the_event_type_is_reported(check, field, options, end):
    events = [
        event("invoke", 0, "write", 1),
        event("ok", 0, "write", 1),
        event("invoke", 0, "write", 2),
        event("ok", 0, "write", 2, **field),
        event("invoke", 0, "read"),
        event("ok", 0, "read", 1),
    ]
    events = [each | {"type": end} if each["type"] == "ok" else each for each in events]
    code, printed = check(events)
    assert code in (2, 254)
    assert ("--outcome 503=" if code == 254 else " ".join(options[:2])) in printed
    assert check(events, *options)[0] == 0


@pytest.mark.parametrize("ending", [{"finish": 3}, {"latency": 1}])
def test_records_of_one_file_may_use_different_end_time_fields(check, ending):
    assert (
        check(
            [
                {"op": "write", "value": 1, "start": 0, "end": 1},
                {"op": "write", "value": 2, "start": 2, **ending},
                {"op": "read", "value": 1, "start": 4, "end": 5},
            ]
        )[0]
        == 1
    )


def test_a_row_with_too_many_cells_is_refused(check):
    code, printed = check(
        csv_text("a,cas,0,5,[1,2]", header="client,op,start,end,value"), name="h.csv"
    )
    assert code == 254
    assert "h.csv:2: the row has 6 cells" in printed


@pytest.mark.parametrize("index", [{}, {"index": 0, "time": 0}])
@pytest.mark.parametrize(("value", "code"), [(2, 0), (3, 1), (None, 2)])
def test_a_value_may_appear_only_in_an_indeterminate_completion(check, index, value, code):
    events = [
        event("invoke", 0, "write"),
        event("ok", 0, "write", 1),
        event("invoke", 0, "write"),
        event("info", 0, "write", value),
        event("invoke", 1, "read"),
        event("ok", 1, "read", 2),
    ]
    assert check([dict.fromkeys(index, i) | each for i, each in enumerate(events)])[0] == code


def test_cas_accepts_a_key_in_its_value_or_separate_old_and_new_columns(check):
    ops = [("write", ["k", 1]), ("cas", ["k", 1, 2]), ("read", ["k", 2])]
    events = [event(kind, 0, f, value) for f, value in ops for kind in ("invoke", "ok")]
    assert "pass --independent" in check(events, model="cas-register")[1]
    assert check(events, "--independent", model="cas-register")[0] == 0
    text = csv_text("write,,1,0,1", "cas,1,2,2,3", "read,,2,4,5", header="op,old,new,start,end")
    assert check(text, model="cas-register", name="h.csv")[0] == 0


@pytest.mark.parametrize(("seen", "code"), [([1], 0), ([], 1), (None, 1)])
def test_every_read_that_is_marked_as_final_must_have_converged(check, seen, code):
    final = {"final?": True}
    assert (
        check(
            [
                event("invoke", 0, "add", 1),
                event("ok", 0, "add", 1),
                event("invoke", 1, "read", **final),
                event("ok", 1, "read", seen, **final),
                event("invoke", 0, "read", **final),
                event("ok", 0, "read", [1], **final),
            ],
            model="g-set",
        )[0]
        == code
    )


@pytest.mark.parametrize(("seen", "code"), [("ab", 0), ("a", 1)])
@pytest.mark.parametrize("indent", [None, 2])
def test_porcupine_operation_records_are_checked(check, seen, code, indent):
    steps = [(1, "a", ""), (2, "b", ""), (0, "", seen)]
    text = "\n".join(
        json.dumps(
            {
                "ClientId": i,
                "Input": {"Op": op, "Key": "k", "Value": value},
                "Call": 9 * i,
                "Output": {"Value": output},
                "Return": 9 * i + 5,
            },
            indent=indent,
        )
        for i, (op, value, output) in enumerate(steps)
    )
    found, printed = check(text, model="text")
    assert found == code
    assert "operation codes 0, 1 and 2 are interpreted as get, put and append" in printed


def test_a_field_within_an_object_can_be_mapped_by_its_path(check):
    ops = [
        {"op": op, "body": {"rows": [value]}, "start": 9 * i, "latency": 5}
        for i, (op, value) in enumerate([("write", 1), ("write", 2), ("read", 1)])
    ]
    assert "ignored fields: body" in check(ops)[1]
    assert check(ops, "--field", "body.rows.0=value")[0] == 1


def etcd_put(at, value, error="", lease=0):
    put = {"Key": "k", "Value": {"Value": value, "Hash": 0}, "LeaseID": lease}
    txn = {"Conditions": None, "OperationsOnSuccess": [{"Type": "put-operation", "Put": put}]}
    reply = None if error else {"Failure": False, "Results": [{"KVs": None}]}
    return {
        "ClientId": 1,
        "Input": {"Type": "txn", "Txn": txn, "Range": None},
        "Call": at,
        "Output": {"Txn": reply, "Error": error},
        "Return": at + 5,
    }


def etcd_get(at, value, revision=0):
    found = [] if value is None else [{"Key": "k", "Value": {"Value": value, "Hash": 0}}]
    request = {"Start": "k", "End": "", "Revision": revision}
    return {
        "ClientId": 2,
        "Input": {"Type": "range", "Txn": None, "Range": request},
        "Call": at,
        "Output": {"Range": {"KVs": found}, "Error": ""},
        "Return": at + 5,
    }


@pytest.mark.parametrize(
    ("later", "code", "warning"),
    [
        ([etcd_put(20, "b"), etcd_get(30, "b")], 0, ""),
        ([etcd_put(20, "b"), etcd_get(30, "a")], 1, ""),
        ([etcd_get(30, None)], 1, ""),
        ([etcd_put(20, "b", lease=7), etcd_get(30, "a")], 1, ""),
        ([etcd_put(20, "b", error="timeout"), etcd_get(30, "a"), etcd_get(40, "b")], 0, ""),
        ([etcd_put(20, "b"), etcd_get(30, "a", revision=2)], 2, "reads of past revisions"),
        ([etcd_put(20, "b", lease=7), etcd_get(30, None)], 2, "not checked: leases"),
    ],
)
def test_etcd_operation_records_are_checked(check, later, code, warning):
    found, printed = check([etcd_put(0, "a"), etcd_get(10, "a"), *later], model="all")
    assert found == code
    assert warning in printed


@pytest.mark.parametrize(("model", "code"), [("snapshot-isolation", 0), ("serializable", 1)])
def test_transactions_nested_in_sessions_of_a_json_document_are_checked(check, model, code):
    def write_skew_session(read, written):
        return [{"ops": [{"type": "read", "key": read}, {"type": "write", "key": written, "v": 1}]}]

    document = {
        "title": "write skew",
        "sessions": [write_skew_session("x", "y"), write_skew_session("y", "x")],
    }
    assert check(json.dumps(document, indent=1), model=model, name="h.json")[0] == code


def test_comment_lines_and_gzip_without_an_extension_are_accepted(tmp_path):
    events = [event(kind, 0, f, 1) for f in ("write", "read") for kind in ("invoke", "ok")]
    path = tmp_path / "h.jsonl"
    path.write_bytes(gzip.compress("\n".join(["# one client", *map(json.dumps, events)]).encode()))
    assert run_command(["check", "--model", "register", str(path)]) == 0


@pytest.mark.parametrize(
    "text",
    [
        "2024/05/17 21:30:00.25",
        "17 May 2024 21:30:00.250",
        "May 17, 2024 9:30:00.25 PM",
        "17.05.2024 21:30:00,25",
        "17/05/2024 21:30:00.25",
        "05/17/2024 9:30:00.25 pm",
        "Fri, 17 May 2024 21:30:00.25 GMT",
        "2024-05-17 23:30:00.25 +0200 CEST m=+0.001",
        "17/May/2024:23:30:00.25 +0200",
    ],
)
def test_an_unambiguous_date_is_parsed(text):
    assert parse_timestamp(text) == parse_timestamp("2024-05-17T21:30:00.25Z")


@pytest.mark.parametrize("text", ["02/05/2024 10:00", "17/05/24 10:00", "2024/05/17 13:00 PM"])
def test_an_ambiguous_date_is_not_guessed(text):
    assert parse_timestamp(text) is None


@pytest.mark.parametrize("text", ["=1+1", "+1", "-x", "@SUM(A1)", "\t=1", " =1", "a;=1", ["a;@b"]])
def test_csv_export_escapes_spreadsheet_formulas_and_round_trips(tmp_path, capsys, text):
    name = text if isinstance(text, str) else "a"
    path = tmp_path / "h.json"
    path.write_text(
        json.dumps(
            [event(kind, name, name, text, key=name, error=name) for kind in ("invoke", "info")]
        )
    )
    assert run_command(["export", "--format", "csv", str(path)]) == 0
    exported = capsys.readouterr().out
    for delimiter in ",;":
        for row in csv.reader(io.StringIO(exported), delimiter=delimiter):
            assert not any(cell.strip().startswith(("=", "+", "-", "@")) for cell in row)
    assert tables.parse_cell(next(csv.DictReader(io.StringIO(exported)))["value"]) == text
