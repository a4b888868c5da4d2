"""Tests values in history files: equality, size limits, and matching replies to invocations."""

import time
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import run_command
from harness.errors import HistoryError
from harness.formats import edn, tables
from harness.formats.completions import match_completion
from harness.formats.layout import ReaderOptions, RecordSource
from harness.formats.records import read_fast_path, read_records
from harness.history.values.strict_bool import Truth, with_strict_bools
from harness.models.set import Set

VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.text()
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=8,
)


def test_parsed_true_equals_python_true_but_not_1() -> None:
    read: Any = with_strict_bools([True, 1, {"a": False}])
    assert read == [True, 1, {"a": False}]
    assert read[0] != 1 != read[0]
    assert (read[0],) != (1,)
    assert read[0] not in {1: "one"}
    assert not read[2]["a"]
    assert read[2]["a"] != 0
    assert str(read[0]) == "true"


def test_model_accepts_a_parsed_boolean() -> None:
    state = Set().init()
    assert Set().step(state, "add", (1, Truth.YES), True) == frozenset({1})


def write_register_history(tmp_path: Path, name: str, written: str, read: str) -> Path:
    path = tmp_path / name
    if name.endswith(".edn"):
        path.write_text(
            f"{{:process 0 :type :invoke :f :write :value {written}}}"
            f"{{:process 0 :type :ok :f :write :value {written}}}"
            "{:process 0 :type :invoke :f :read}"
            f"{{:process 0 :type :ok :f :read :value {read}}}"
        )
    elif name.endswith(".csv"):
        path.write_text(f"op;value;start;end\nwrite;{written};1;2\nread;{read};3;4\n")
    else:
        index = '"index":{0},"time":{0},' if name.endswith(".jsonl") else ""
        lines = [
            f'"type":"{kind}","process":0,"f":"{f}","value":{value}'
            for f, invoked_value, value in (("write", written, written), ("read", "null", read))
            for kind, value in (("invoke", invoked_value), ("ok", value))
        ]
        path.write_text("".join(f"{{{index.format(i)}{line}}}\n" for i, line in enumerate(lines)))
    return path


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.edn", "a.json", "a.jsonl", "a.csv"])
@pytest.mark.parametrize(
    ("written", "read", "equal"),
    [
        ("1", "1.0", True),  # many writers of JSON print each number as a float
        ("true", "true", True),
        ("true", "1", False),
        ("0", "false", False),
        ("[1, true]", "[1, 1]", False),
        ("1e400", "1e400", True),
        ("1e400", "1e500", False),
        ("123456789012345678901", "123456789012345678902", False),
    ],
)
def test_value_equality_is_the_same_in_all_formats(
    tmp_path: Path, name: str, written: str, read: str, equal: bool
) -> None:
    path = write_register_history(tmp_path, name, written, read)
    assert run_command(["check", "--model", "register", str(path)]) == (0 if equal else 1)


@pytest.mark.parametrize(
    ("written", "read", "equal"),
    [
        ("0.1M", "0.1", True),
        ("0.1M", "0.10000000000000000001M", False),
        ("0x1F", "31", True),
        ("-0xff", "-255N", True),
        ("2r101", "5", True),
        ("36rZ", "35", True),
        ("017", "15", True),
        (r"\o101", r"\A", True),
        ("1/3", "1/4", False),
    ],
)
def test_clojure_number_literals_are_compared_by_value(
    tmp_path: Path, written: str, read: str, equal: bool
) -> None:
    path = write_register_history(tmp_path, "a.edn", written, read)
    assert run_command(["check", "--model", "register", str(path)]) == (0 if equal else 1)


@pytest.mark.parametrize(
    "printed",
    [
        '#object[demo.Timeout 0x19fec3d6 "demo.Timeout@19fec3d6"]',
        '#"a+\\d"',
        "#'clojure.core/inc",
        "'(1 2)",
        '^{:line 3} ["a"]',
        "#<FutureTask java.util.concurrent.FutureTask@1 <x> {>",
        '#error {:via [{:type java.net.SocketException}], :trace [[a.b$fn__12 <init> "b" -1]]}',
        '#demo.Record{:a #inst "2024-05-17"}',
        "#:jepsen{:a 1}",
        "##NaN",
    ],
)
def test_an_unused_field_may_contain_any_clojure_form(tmp_path: Path, printed: str) -> None:
    path = write_register_history(tmp_path, "a.edn", "1", "1")
    path.write_text(path.read_text().replace(":f :read}", f":f :read :exception {printed}}}"))
    assert run_command(["check", "--model", "register", str(path)]) == 0
    path.write_text(path.read_text().replace(":f :read :value 1", ":f :read :value 2"))
    assert run_command(["check", "--model", "register", str(path)]) == 1


@pytest.mark.slow
@given(VALUES)
def test_a_value_in_a_cell_is_read_back(value: Any) -> None:
    assert tables.parse_cell(tables.format_cell(value)) == value


@pytest.mark.slow
@given(VALUES)
def test_a_value_in_edn_is_read_back_with_its_type(value: Any) -> None:
    ((_, read),) = edn.read(edn.write(value))
    assert read == value
    assert with_strict_bools(read) == with_strict_bools(value)


@pytest.mark.parametrize("text", ["NULL", "true", "1", " a", "", "[1]", "\\N", '"', "1e5", "Nil"])
def test_a_string_that_looks_like_another_type_round_trips_as_a_string(text: str) -> None:
    assert tables.parse_cell(tables.format_cell(text)) == text
    assert type(tables.parse_cell(tables.format_cell(text))) is str


HUGE = "1" * 1_000_000


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.edn", "a.json", "a.jsonl", "a.csv"])
@pytest.mark.parametrize("value", [HUGE, "[" * 100_000, '{"a":' * 5_000, f"1e{HUGE}"])
def test_oversized_value_is_rejected_in_one_line(
    tmp_path: Path, name: str, value: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = write_register_history(tmp_path, name, value, "1")
    began = time.process_time()
    code = run_command(["check", "--model", "register", str(path)])
    stderr = capsys.readouterr().err
    assert time.process_time() - began < 5
    assert code == 254 or (name == "a.csv" and value[0] in "[{")  # CSV treats it as a string
    assert len(stderr.splitlines()) <= 1
    assert len(stderr) < 1_000


@pytest.mark.slow
def test_a_line_of_100_mb_is_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "a.json"
    first = '{"type": "invoke", "process": 0, "f": "read"}\n'
    path.write_text(first + '{"type": "ok", "process": 0, "f": "read", "value": "' + "x" * 10**8)
    assert run_command(["check", "--model", "register", str(path)]) == 254
    assert "a.json:2: the line is longer than the limit of 32 MB" in capsys.readouterr().err


# --- Matching completions to invocations


@pytest.mark.parametrize(
    ("f", "asked", "value", "wrong"),
    [
        ("txn", [["r", 1, None]], [["append", 1, [2]]], "[append, 1, [2]] instead of [r, 1, nil]"),
        ("txn", [["r", 1, None]], [["r", 2, 5]], "[r, 2, 5] instead of [r, 1, nil]"),
        ("txn", [["r", 1, None], ["w", 2, 1]], [["r", 1, 5]], "1 step instead of 2"),
        ("txn", [["r", 1, None]], [["r", 1, 5]], None),
        ("txn", [["r", 1]], [["r", 1, 5]], None),
        ("write", 1, 1, None),
        ("cas", [1, 2], [1, 2], None),
        ("cas", [1, 2], False, "false instead of [1, 2]"),
    ],
)
def test_mismatched_completion_is_detected(
    f: str, asked: Any, value: Any, wrong: str | None
) -> None:
    assert match_completion(f, asked, value).wrong == wrong
    assert match_completion(f, [7, asked], [7, value], keyed=True).wrong == wrong
    assert match_completion(f, [7, asked], [8, value], keyed=True).wrong == "key 8 instead of 7"


STEP = st.lists(st.sampled_from(["r", "w", "append", 1, None, []]), max_size=4)


@pytest.mark.slow
@given(
    st.sampled_from(["txn", "cas", "write", "read"]),
    VALUES | st.lists(STEP | VALUES),
    VALUES | st.lists(STEP | VALUES),
    st.booleans(),
)
def test_any_two_values_can_be_compared(f: str, asked: Any, value: Any, keyed: bool) -> None:
    found = match_completion(f, asked, value, keyed=keyed)
    assert found.value in (value, asked) or value is None or keyed
    assert match_completion(f, asked, asked, keyed=keyed) == (asked, None, None)


@pytest.mark.slow
@given(VALUES | st.lists(STEP | VALUES), VALUES | st.lists(STEP | VALUES))
def test_fast_and_general_readers_agree(asked: Any, value: Any) -> None:
    ops = [
        {"type": "invoke", "process": 0, "f": "txn", "value": asked},
        {"type": "ok", "process": 0, "f": "txn", "value": value},
    ]
    source = RecordSource(Path("a.json"), ops, [1, 2], list(ops[0]))
    quick = read_fast_path(source, ReaderOptions())
    with mock.patch("harness.formats.records.read_fast_path", return_value=None):
        try:
            found = read_records([source], ReaderOptions()).history
        except HistoryError:
            found = None
    assert quick is None or quick.history == found


def test_differing_written_value_is_used_and_reported() -> None:
    assert match_completion("write", 6, 7) == (7, None, "7 instead of 6")
    assert match_completion("write", 1, True).differs == "true instead of 1"
    assert match_completion("write", 1, 1.0).differs is None
    assert (
        match_completion("txn", [["w", 1, 6]], [["w", 1, 7]]).differs
        == "[w, 1, 7] instead of [w, 1, 6]"
    )
    # the completion adds a result to the argument
    assert match_completion("add", 6, [6, 10]).differs is None
    assert match_completion("read", None, 7).differs is None


def test_completion_without_a_value_uses_the_invocation_value() -> None:
    assert match_completion("write", 6, None).value == 6
    assert match_completion("write", [1, 6], [1, None], keyed=True).value == [1, 6]
    # the result of the read is unknown, so the read is dropped
    steps = [["w", 1, 2], ["r", 1, None]]
    assert match_completion("txn", steps, None).value == [["w", 1, 2]]


def test_numbers_too_large_for_a_float_become_decimals() -> None:
    assert list(edn.read("1e400")) == [(1, Decimal("1e400"))]
    assert edn.write(Decimal("1e400")) == "1E+400M"


@pytest.mark.parametrize(
    ("cell", "value"),
    [
        ("[1, 2]", [1, 2]),
        ("{1, 2}", [1, 2]),
        ("#{2 1}", [1, 2]),
        ("[1 :a]", [1, "a"]),
        ("['a', 'b']", ["a", "b"]),
        ("{'a'}", ["a"]),
        ("{'0': 50}", {"0": 50}),
        ("{a}", "{a}"),
        ("{", "{"),
        ("[draft] of May", "[draft] of May"),
        ("#1", "#1"),
        ("#", "#"),
        ("['it\"s']", "['it\"s']"),
    ],
)
def test_cells_may_contain_python_and_clojure_collections(cell: str, value: Any) -> None:
    assert tables.parse_cell(cell) == value
    assert tables.parse_cell(tables.format_cell(cell)) == cell
