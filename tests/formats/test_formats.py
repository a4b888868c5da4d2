"""Tests reading and writing the history formats of other tools, and the errors for bad files."""

import random
import re
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.cli import run_command
from harness.errors import HistoryError
from harness.formats import FORMATS, edn, jepsen
from harness.history import History
from harness.native import _core
from tests.conftest import NO_PUBLIC_HISTORIES, SHARED_HISTORIES
from tests.support.exploration import amount, random_for
from tests.support.histories.readers import read_edn, read_json, read_log

DATA = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.text()
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=12,
)


def parse_edn_form(text: str) -> object:
    ((_, form),) = edn.read(text)
    return form


@pytest.mark.slow
@given(DATA)
def test_data_written_as_edn_is_read_back(data: object) -> None:
    assert parse_edn_form(edn.write(data)) == data


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{:f :read, :value nil}", {"f": "read", "value": None}),
        ("; a comment\n[1 2, 3N 4.5M -7 +8 1/2]", [1, 2, 3, 4.5, -7, 8, 0.5]),
        ("#{1 2}", [1, 2]),
        ("(1 #_ 2 #_ {:a 3} 4)", [1, 4]),
        (
            '#jepsen.history.Op{:f :txn, :value #inst "2020-01-01"}',
            {"f": "txn", "value": "2020-01-01"},
        ),
        (r'"a\"b\\c\n\u0041"', 'a"b\\c\nA'),
        (r"[\a \newline \u0041 \)]", ["a", "\n", "A", ")"]),
        (":jepsen.txn/rw", "jepsen.txn/rw"),
        ("{[1 2] 3}", {(1, 2): 3}),
        ("1e3", 1000.0),
        ("[##Inf ##-Inf]", [float("inf"), float("-inf")]),
        ("{{:a [1]} 2, {:a 1, 2 3} 4}", {(("a", (1,)),): 2, (("a", 1), (2, 3)): 4}),
        ('"a\u2028b"', "a\u2028b"),
    ],
)
def test_edn_forms_are_parsed(text: str, expected: object) -> None:
    assert parse_edn_form(text) == expected


@pytest.mark.parametrize(
    ("text", "line", "why"),
    [
        ("[1\n2", 1, r"unclosed \["),
        ("1\n}", 2, "unmatched }"),
        ("{:a\n1 :b}", 2, "a key without a value"),
        ("[1\n2}", 2, r"} where \] was expected"),
        ("\n12x", 2, "12x is not a number"),
        ('\n\n"abc', 3, "cannot parse"),
        ("#_", 1, "end of input where a value was expected"),
        (r"\hello", 1, "hello is not a character"),
    ],
)
def test_malformed_edn_is_an_error_with_its_line(text: str, line: int, why: str) -> None:
    with pytest.raises(edn.EdnError, match=why) as error:
        list(edn.read(text))
    assert error.value.line == line


def write_file(tmp_path: Path, name: str, text: str) -> Path:
    path = tmp_path / name
    path.write_text(text)
    return path


def operation_tuples(history: History) -> list[tuple]:
    return [(op.type, op.process, op.f, op.value) for op in history]


def test_jepsen_edn_is_read_as_lines_or_as_a_vector(tmp_path: Path) -> None:
    lines = """
    {:index 5, :time 10, :process 0, :type :invoke, :f :cas, :value [1 2]}
    {:process :nemesis, :type :info, :f :start, :value nil}
    {:process 0, :type :fail, :f :cas, :value [1 2], :error :timeout, :time 12}
    """
    expected = [("invoke", 0, "cas", [1, 2]), ("fail", 0, "cas", [1, 2])]
    history = read_edn(write_file(tmp_path, "a.edn", lines))
    assert operation_tuples(history) == expected
    assert [(op.index, op.time, op.error) for op in history] == [(0, 10, None), (1, 12, "timeout")]
    assert operation_tuples(read_edn(write_file(tmp_path, "b.edn", f"[{lines}]"))) == expected


def test_omitted_fields_get_the_defaults_of_elle(tmp_path: Path) -> None:
    text = '[{"type":"invoke","value":[["r",1,null]]},\n{"type":"ok","value":[["r",1,2]]}]'
    assert operation_tuples(read_json(write_file(tmp_path, "a.json", text))) == [
        ("invoke", 0, "txn", [["r", 1, None]]),
        ("ok", 0, "txn", [["r", 1, 2]]),
    ]


def test_a_nil_read_is_dropped_unless_nil_is_a_value(tmp_path: Path) -> None:
    path = write_file(
        tmp_path, "a.edn", "{:process 0 :type :invoke :f :read} {:process 0 :type :ok :f :read}"
    )
    assert operation_tuples(read_edn(path)) == []
    assert len(read_edn(path, nil_is_a_value=True)) == 2


def test_a_nil_read_is_also_dropped_from_a_keyed_history(tmp_path: Path) -> None:
    path = write_file(
        tmp_path,
        "a.edn",
        "{:process 0 :type :invoke :f :write :value [7 1]}"
        "{:process 0 :type :ok :f :write :value [7 1]}"
        "{:process 0 :type :invoke :f :read :value [7 nil]}"
        "{:process 0 :type :ok :f :read :value [7 nil]}",
    )
    check = ["check", "--model", "register", "--independent", str(path)]
    assert run_command(check) == 2, "without that read, nothing was observed"
    assert run_command([*check, "--nil-is-a-value"]) == 1


def test_cas_arguments_are_not_mistaken_for_a_key_and_a_value(tmp_path: Path) -> None:
    path = write_file(
        tmp_path,
        "a.edn",
        "{:process 0 :type :invoke :f :cas :value [nil 1]}"
        "{:process 0 :type :ok :f :cas :value [nil 1]}",
    )
    assert run_command(["check", "--model", "cas-register", str(path)]) == 0


@pytest.mark.parametrize("value", ["[1]", "[]", "7"])
def test_a_value_that_the_model_rejects_is_a_usage_error(
    tmp_path: Path, value: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = write_file(tmp_path, "a.edn", f"{{:process 0 :type :invoke :f :cas :value {value}}}")
    assert run_command(["check", "--model", "cas-register", str(path)]) == 254
    assert "cannot be checked with model cas-register: " in capsys.readouterr().err


def test_processes_may_be_strings_and_nemesis_events_are_dropped(tmp_path: Path) -> None:
    text = '{:process "a" :type :invoke :f :read} {:process :nemesis :type :info :f :kill}'
    assert operation_tuples(read_edn(write_file(tmp_path, "a.edn", text))) == [
        ("invoke", "a", "read", None)
    ]


def test_lock_operations_have_their_process_as_value(tmp_path: Path) -> None:
    text = "{:process 7 :type :invoke :f :acquire}{:process 7 :type :ok :f :acquire}"
    assert [op.value for op in read_edn(write_file(tmp_path, "a.edn", text))] == [7, 7]


def test_a_jepsen_etcd_log_is_parsed(tmp_path: Path) -> None:
    text = (
        "some header\nINFO  jepsen.util - 0\t:invoke\t:write\t3\n"
        "INFO  jepsen.util - :nemesis\t:info\t:start\tnil\n"
        "INFO  jepsen.util - 1\t:invoke\t:cas\t[1 2]\n"
        "INFO  jepsen.util - 0\t:info\t:write\t:timed-out\n"
        "INFO  jepsen.util - 1\t:ok\t:cas\t[1 2]\n"
    )
    history = read_log(write_file(tmp_path, "a.log", text))
    assert operation_tuples(history) == [
        ("invoke", 0, "write", 3),
        ("invoke", 1, "cas", [1, 2]),
        ("info", 0, "write", None),
        ("ok", 1, "cas", [1, 2]),
    ]


def test_key_value_text_format_is_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = (
        '{:process 0, :type :invoke, :f :append, :key "k", :value "x"}\n'
        '{:process 0, :type :ok, :f :append, :key "k", :value "x"}\n'
        '{:process 0, :type :invoke, :f :get, :key "k", :value nil}\n'
        '{:process 0, :type :ok, :f :get, :key "k", :value "x"}\n'
    )
    path = write_file(tmp_path, "a.txt", text)
    assert run_command(["check", "--model", "text", str(path)]) == 0
    assert capsys.readouterr().out.startswith("valid ")
    path.write_text(text[: text.rindex('"x"')] + '"z"}\n')
    assert run_command(["check", "--model", "text", str(path)]) == 1
    assert "key k: client 0 got z" in capsys.readouterr().out
    assert (
        run_command(
            ["check", "--model", "text", "--explain", "--seconds", "5", "--memory", "64", str(path)]
        )
        == 1
    )
    line, *explanation = capsys.readouterr().out.splitlines()
    assert line.startswith("invalid ")
    assert explanation[0] == "    event 2 to event 3: client 0 got z"
    assert explanation[-1].startswith(
        "    longest linearizable prefix: empty; cannot be extended by client 0 got"
    )


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        (
            "a.edn",
            "{:process 0 :type :invoke :f :read}\n{:process 0 :type :invoke :f :read}",
            "a.edn:2: process 0 invokes read while its operation from line 1 is still in flight",
        ),
        (
            "a.edn",
            "{:process 1 :type :invoke :f :read}\n{:process 0 :type :ok :f :read :value 1}",
            "a.edn:2: process 0 completes read, which it never invoked",
        ),
        (
            "a.edn",
            "{:process 0 :type :invoked :f :read}",
            "a.edn:1: expected an operation with :type invoke, ok, fail or info",
        ),
        ("a.edn", "\n[1 2", "a.edn:2: invalid EDN"),
        ("a.json", '{"type":"invoke","process":0}\n{"type"\n', "a.json:2: invalid JSON"),
        # Python 3.14 limits nesting only by the size of the stack.
        ("a.json", "[" * 500_000, "a.json: values are nested too deeply"),
        ("a.edn", "[" * 20_000, "a.edn:1: invalid EDN: values are nested more than 200 levels"),
        ("a.edn", "{:type :invoke :process [1]}", r"a.edn:1: \[1\] is not a valid :process"),
        ("a.txt", '{:process 0, :type :okay, :f :put, :key "k", :value "x"}', "a.txt:1: expected"),
        ("a.txt", '{:process [1], :type :ok, :f :put, :key "k", :value "x"}', "a.txt:1: .* valid"),
        ("a.json", '[{"type"', "a.json: invalid JSON"),
        ("a.log", "nothing", "expected Jepsen log lines such as"),
        (
            "a.log",
            "INFO  jepsen.util - 0\t:invoke\t:write\t(",
            "a.log:1: '\\(' is not a valid EDN value",
        ),
        ("a.txt", "{:process 0}", "a.txt: the file has no field for the role operation"),
        ("a.jsonl", "x\n", "a.jsonl:1: not an operation"),
    ],
)
def test_a_malformed_file_is_an_error_with_its_line(
    tmp_path: Path, name: str, text: str, why: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = write_file(tmp_path, name, text)
    read = next(f for f in FORMATS.values() if f.suffix == path.suffix).read
    with pytest.raises(HistoryError, match=why):
        read(path, False, False)
    assert run_command(["check", "--model", "register", str(path)]) == 254
    assert re.search(why, capsys.readouterr().err)


def test_a_missing_file_and_an_unknown_extension_are_usage_errors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(["check", "--model", "register", str(tmp_path / "no.edn")]) == 254
    assert "cannot read" in capsys.readouterr().err
    path = write_file(tmp_path, "a.xyz", "")
    assert run_command(["check", "--model", "register", str(path)]) == 254
    assert "unknown file extension; pass --format" in capsys.readouterr().err


# --- The native EDN parser, compared with the complete Python parser

ATOMS = ("nil", "true", "false", "1", "-7", "0", "1.5", "12N", "007", "3/4", ":a", ":a/b", "word",
         "null", "+x", r"\a", r"\newline", '"a b"', r'"\"\n"', r'"\q"', '"\n"',
         "123456789012345678901", "##Inf", "#inst", "#_", "; text\n", ",", "")  # fmt: skip


def random_edn(rng: random.Random, depth: int = 0) -> str:
    if depth > 3 or rng.random() < 0.5:
        return rng.choice(ATOMS[: rng.choice((3, 6, 12, len(ATOMS)))])
    inner = [random_edn(rng, depth + 1) for _ in range(rng.randrange(5))]
    kind = rng.choice(("[]", "()", "{}", "#{}", "{", "]"))
    if kind == "{}":
        inner = [part for each in inner for part in (rng.choice((":k", ":l", '"m"', "1")), each)]
    return f"{kind[:-1]}{rng.choice((' ', ', '))[:1].join(inner)}{kind[-1]}"


@pytest.mark.slow
def test_native_edn_parser_matches_python_or_declines() -> None:
    rng = random_for(1)
    parsed = declined = 0
    for _ in range(20_000):
        text = " ".join(f"{{:k {random_edn(rng)}}}" for _ in range(rng.randint(1, 3)))
        text = f"[{text}]" if rng.random() < 0.3 else text
        lines = _core.edn_lines(text.encode())
        try:
            forms = [form for _, form in edn.read(text)]
        except edn.EdnError:
            assert lines is None, text
            continue
        expected = [part for form in forms for part in (form if isinstance(form, list) else [form])]
        if lines is None:
            declined += 1
            continue
        parsed += 1
        assert [msgspec.json.decode(line) for line in lines.splitlines()] == expected, text
    assert parsed > 5000
    assert declined > 1000


@pytest.mark.slow
def test_native_and_python_edn_parsers_return_the_same_histories(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    files = sorted(SHARED_HISTORIES.rglob("*.edn"))
    if not files:
        pytest.skip(NO_PUBLIC_HISTORIES)
    parsed_natively = 0
    for path in [path for path in files if path.stat().st_size < amount(30_000, 300_000)]:
        for options in ({}, {"independent": True}, {"nil_is_a_value": True}):
            monkeypatch.undo()
            found = read_edn(path, **options)
            monkeypatch.setattr(jepsen._core, "edn_lines", lambda text: None)
            assert found == read_edn(path, **options), path
            monkeypatch.undo()
            parsed_natively += _core.edn_lines(path.read_bytes()) is not None
    assert parsed_natively > 3


COMMITTED = """{"type": "ok", "process": 0, "value": [["append", 1, 1]]}
{"type": "ok", "process": 1, "value": [["r", 1, [1]]]}
"""


@pytest.mark.parametrize(
    ("name", "text", "model", "code"),
    [
        ("a.json", COMMITTED, "serializable", 0),
        ("a.jsonl", COMMITTED, "serializable", 0),
        ("a.jsonl", COMMITTED.replace("[1]]]", "[2]]]"), "serializable", 1),
        ("a.txt", "op,value,start,end\nwrite,1,0,1\nread,2,3,4\n", "register", 1),
        ("a.out", "op\tvalue\tstart\tend\nwrite\t1\t0\t1\nread\t1\t3\t4\n", "register", 0),
        ("a.txt", "Dear reader,\nthere is no history here.\n", "register", 254),
    ],
)
def test_format_is_detected_from_content(
    tmp_path: Path, name: str, text: str, model: str, code: int
) -> None:
    assert run_command(["check", "--model", model, str(write_file(tmp_path, name, text))]) == code
