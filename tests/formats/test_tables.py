"""Tests histories in tables, as databases, spreadsheets and data frames save them."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import run_command
from harness.errors import UsageError
from harness.formats import format_of
from harness.formats.events import Interval, add_in_time_order
from harness.formats.history_builder import HistoryBuilder


def check_table(tmp_path: Path, text: str, model: str = "register", name: str = "a.csv") -> int:
    path = tmp_path / name
    path.write_text(text)
    return run_command(["check", "--model", model, "--initial", "null", str(path)])


EVENTS = """process,type,op,value,time
0,invoke,write,1,1
0,ok,write,1,2
1,invoke,read,,3
1,ok,read,{},4
"""


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: text,
        lambda text: text.replace(",", ";"),
        lambda text: "sep=;\n" + text.replace(",", ";"),
        lambda text: text.replace(",", "\t"),
        lambda text: text.replace("\n", "\r\n"),
        lambda text: "Register test of 17 May,,,,\n,,,,\n" + text,
        lambda text: text.replace("process,type,op", "Session ID,TYPE,Operation"),
        lambda text: text.replace("\n0,", "\n0.0,").replace("ok", "OK"),
        lambda text: text.replace("1,ok", "9,ok").replace("1,invoke", "9,invoke"),
        lambda text: "\ufeff" + text,
        lambda text: text.replace("\n", "\r"),
        lambda text: "".join(
            sorted(text.splitlines(keepends=True), key=lambda line: "op" not in line)
        ),
    ],
)
def test_an_event_table_is_read_in_any_csv_dialect(tmp_path: Path, saved) -> None:
    assert check_table(tmp_path, saved(EVENTS.format(1))) == 0
    assert check_table(tmp_path, saved(EVENTS.format(2))) == 1


def test_event_rows_need_not_be_sorted_by_time(tmp_path: Path) -> None:
    header, *rows = EVENTS.format(1).splitlines()
    assert check_table(tmp_path, "\n".join([header, *reversed(rows)])) == 0


OPERATIONS = """client,op,key,value,start_ms,end_ms,status
a,write,x,1,0,5,ok
a,read,y,,5,9,ok
b,write,x,2,10,20,{}
a,read,x,1,25,26,ok
"""


@pytest.mark.parametrize(
    ("status", "code"),
    [("ok", 1), ("", 2), ("NULL", 2), ("failed", 0), ("timeout", 0), ("perhaps", 254)],
)
def test_the_status_column_determines_the_outcome_of_an_operation(
    tmp_path: Path, status: str, code: int
) -> None:
    assert check_table(tmp_path, OPERATIONS.format(status)) == code


def test_an_operation_without_an_end_has_an_unknown_outcome(tmp_path: Path) -> None:
    assert check_table(tmp_path, OPERATIONS.format("").replace("10,20", "10,")) == 0


STEPS = """session,txn,op,key,value
1,1,START TRANSACTION,,
1,1,w,x,1
1,1,r,y,{}
1,1,commit,,
2,2,w,y,1
2,2,r,x,
2,2,{},,
"""


@pytest.mark.parametrize(
    ("seen", "end", "code"),
    [("", "commit", 1), ("1", "commit", 0), ("", "rollback", 0), ("1", "rollback", 1)],
)
def test_a_table_with_one_row_per_transaction_step_is_checked(
    tmp_path: Path, seen: str, end: str, code: int
) -> None:
    assert check_table(tmp_path, STEPS.format(seen, end), "serializable") == code


def test_a_table_without_timestamps_has_no_real_time_order(tmp_path: Path) -> None:
    assert check_table(tmp_path, STEPS.format("1", "commit"), "strict-serializable") == 254
    assert check_table(tmp_path, "client,op,value\n1,write,1\n2,read,1\n", "sequential") == 0


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (
            "client,value,start,end\n",
            "no column for the role operation; use one of the names f, op",
        ),
        ("op,value,start\nread,1,2\n", "no column for the role end; "),
        ("session,txn,op,value\n", "no column for the role key; "),
        ("time,type,op,value\n", "no column for the role process; "),
        ("op,value\n", "no column for the role process; "),
        ("time,client,tx,type,op,key,value\n", "cannot also have separate rows"),
        ("1,2,3\n", "no column for the role operation; "),
        ("", "no column for the role operation; "),
    ],
)
def test_a_missing_column_is_named(tmp_path: Path, text: str, why: str) -> None:
    path = tmp_path / "a.csv"
    path.write_text(text)
    with pytest.raises(UsageError, match=why):
        format_of(path, None)


@pytest.mark.parametrize(
    ("row", "why"),
    [
        ("read,1,02/05/2024 10:00,3", "a.csv:3: cannot parse '02/05/2024 10:00' as a time"),
        (",1,3,4", "a.csv:3: the row has no operation"),
        ("read,1,5,3", "a.csv:3: the operation ends before it starts"),
        ("read,1,,3", "a.csv:3: the operation has no start"),
    ],
)
def test_a_malformed_row_is_reported_with_its_line(
    tmp_path: Path, row: str, why: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert check_table(tmp_path, f"op,value,start,end\nwrite,1,1,2\n{row}\n") == 254
    assert why in capsys.readouterr().err


OPERATIONS_HEADER = "client,op,value,start,end,error,result\n"
TRANSACTIONS_HEADER = "session,txn,op,key,value,status\n"
EVENTS_HEADER = "time,client,type,op,value\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "model", "code"),
    [
        # A write that timed out may not have happened, and a failed CAS has no effect.
        (OPERATIONS_HEADER + "a,write,1,0,5\na,write,2,6,7,timeout\nb,read,1,8,9\n", "register", 0),
        (OPERATIONS_HEADER + "a,write,1,0,5\na,write,2,6,7,0\nb,read,1,8,9\n", "register", 1),
        (OPERATIONS_HEADER + 'a,write,1,0,5\na,cas,"[0, 2]",6,7,,false\nb,read,1,8,9\n',
         "cas-register", 0),
        (OPERATIONS_HEADER + 'a,write,1,0,5\na,cas,"[1, 2]",6,7,,true\nb,read,1,8,9\n',
         "cas-register", 1),
        # A read's result may be in the result column. A read of nil shows that the write was lost.
        (OPERATIONS_HEADER + "a,write,1,0,5\nb,read,x,8,9,,1\n", "register", 0),
        (OPERATIONS_HEADER + "a,write,1,0,5\nb,read,,8,9\n", "register", 1),
        (OPERATIONS_HEADER + "b,read,None,0,1\na,write,1,2,5\nb,read,1,6,7\n", "register", 0),
        # The owner of a lock is the client.
        (OPERATIONS_HEADER + "a,acquire,,0,5\nb,acquire,,8,9\n", "reentrant-lock", 1),
        (OPERATIONS_HEADER + "a,acquire,,0,5\na,acquire,,8,9\n", "reentrant-lock", 0),
        (OPERATIONS_HEADER + "a,acquire,,0,5\nb,acquire,,8,9\n", "all", 1),
        # An op_id column is not the operation. The unit of one time column applies to all.
        ("op_id,client,op,value,start_ms,end\n7,a,write,1,0,5\n8,b,read,1,6,7\n", "register", 0),
        ("op_id,client,op,value,start,end_ms\n7,a,write,1,0,5\n8,b,read,,6,7\n", "register", 1),
        ("event_time,client,event,op,value\n1,a,invoke,read,\n2,a,ok,read,1\n", "register", 1),
        # Transactions with no session, with no commit row, or with a successful rollback.
        ("txn,op,key,value\n1,w,x,1\n1,w,y,1\n2,r,x,1\n2,r,y,\n", "read-atomic", 1),
        (TRANSACTIONS_HEADER + "1,1,w,x,1\n1,2,r,x,\n1,2,commit\n",
         "strong-session-serializable", 0),
        (TRANSACTIONS_HEADER + "1,1,w,x,1\n1,1,commit\n1,2,r,x,\n1,2,commit\n",
         "strong-session-serializable", 1),
        (TRANSACTIONS_HEADER + "1,1,w,x,1,ok\n1,1,rollback,,,ok\n2,2,r,x,1\n2,2,commit\n",
         "read-committed", 1),
        (TRANSACTIONS_HEADER + "1,1,w,x,1,timeout\n1,1,commit\n1,2,r,x,\n1,2,commit\n",
         "strong-session-serializable", 0),
        # Several operations of one client with the same timestamp, and fractional times.
        (OPERATIONS_HEADER + "a,write,1,5,5\na,write,2,5,5\na,read,1,5,5\n", "register", 1),
        (OPERATIONS_HEADER + "a,write,1,0.1,0.2\nb,read,,0.3,0.4\n", "register", 1),
        (OPERATIONS_HEADER + "a,write,1,2024-05-17 09:30:00.1,2024-05-17 09:30:00.25\n"
         "b,read,,2024-05-17 09:30:00.5,2024-05-17 09:30:00.6\n", "register", 1),
        # Concatenated client logs: equal timestamps are concurrent. Rows may be newest first.
        (EVENTS_HEADER + "1,a,invoke,write,1\n5,a,ok,write,1\n5,a,invoke,write,2\n9,a,ok,write,2\n"
         "2,b,invoke,read,\n5,b,ok,read,2\n", "register", 0),
        (EVENTS_HEADER + "1,a,invoke,write,1\n5,a,ok,write,1\n6,a,invoke,write,2\n9,a,ok,write,2\n"
         "2,b,invoke,read,\n5,b,ok,read,2\n", "register", 1),
        (EVENTS_HEADER + "3,b,ok,read,1\n2,b,invoke,read,\n2,a,ok,write,1\n2,a,invoke,write,1\n",
         "register", 0),
        ("ts,client,op,value\n3,a,read,2\n2,a,write,2\n1,a,write,1\n", "sequential", 0),
        # Tables in the text format that database shells print, and in Markdown.
        (" client | op    | value | start | end \n--------+-------+-------+-------+-----\n"
         " a      | write | 1     | 0     | 5\n b      | read  | 2     | 8     | 9\n(2 rows)\n",
         "register", 1),
        ("| client | op | value | start | end |\n|---|:--|---|---|--:|\n| a | read | 1 | 0 | 5 |\n",
         "register", 1),
        ("op,value,start,end\nread,1,2024-05-17 09:30:00 UTC,2024-05-17 11:30:00.5+02\n",
         "register", 1),
    ],
)  # fmt: skip
def test_common_table_conventions_are_interpreted_correctly(
    tmp_path: Path, text: str, model: str, code: int
) -> None:
    assert check_table(tmp_path, text, model) == code


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (
            "client,op,value,start,end\na,write,1,0,1\n,write,2,2,3\n",
            ":3: the row does not identify the process",
        ),
        ("op,key,value,start,end\nwrite,x,1,0,1\nread,,1,2,3\n", "a.csv:3: the row has no key"),
        ("time,client,type,op\n1,a,invoke,read\n0,a,invoke,read\n2,a,ok,read\n", ":2: process a "),
        ("time,client,type,op\n2,a,ok,read\n1,b,invoke,read\n3,b,ok,read\n", ":2: process a comp"),
    ],
)
def test_incomplete_row_is_rejected(
    tmp_path: Path, text: str, why: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert check_table(tmp_path, text) == 254
    assert why in capsys.readouterr().err


TIMES = st.tuples(st.integers(0, 2), st.integers(0, 6), st.integers(0, 3))


@pytest.mark.slow
@given(st.lists(TIMES, max_size=8))
def test_operations_follow_each_other_only_if_their_times_show_it(
    found: list[tuple[int, int, int]],
) -> None:
    assembly = HistoryBuilder(Path("a.csv"))
    add_in_time_order(
        assembly,
        [
            Interval(i, process, "write", i, i, start, start + length)
            for i, (process, start, length) in enumerate(found)
        ],
    )
    history, _ = assembly.history()
    pairs = {pair.value: pair for pair in history.pairs()}
    assert len(pairs) == len(found)
    for one, (process, start, length) in enumerate(found):
        for other, (its_process, its_start, _) in enumerate(found):
            assert pairs[one].done is not None
            follows = pairs[one].done.index < pairs[other].invoke.index
            if start + length < its_start:
                assert follows
            elif follows:
                assert process == its_process
                assert start + length == its_start
