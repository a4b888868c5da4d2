"""Tests that exported histories match the formats of other tools and keep their verdict."""

import contextlib
import csv
import io
import tempfile
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.cli import run_command
from harness.history import HistoryWriter, Op
from tests.support.exploration import amount

OperationValues = tuple[str, Any, Any]  # (function, invocation value, completion value)


def keyed_value(key: int, value: Any) -> Any:
    return [key, value]


NUMBERS = st.sampled_from([None, 0, 1, 2, "1", "a b", True, 1.5, "NULL"])
WRITTEN = NUMBERS.filter(lambda value: value is not None)
KEYS = st.integers(0, 1)
REGISTER = st.one_of(
    st.tuples(st.just("read"), st.none(), st.none()),  # valid before the first write
    st.tuples(st.just("read"), st.none(), NUMBERS),
    WRITTEN.map(lambda value: ("write", value, value)),
    st.tuples(st.sampled_from(["cas", "cas-watch"]), NUMBERS, WRITTEN, NUMBERS).map(
        lambda cas: (cas[0], [cas[1], cas[2]], [cas[1], cas[2], cas[3]])
    ),
)
SET = st.one_of(
    st.tuples(st.just("read"), st.none(), st.lists(st.integers(0, 2), unique=True)),
    st.tuples(st.sampled_from(["add", "remove", "contains"]), st.integers(0, 2), st.booleans()).map(
        lambda found: (found[0], found[1], [found[1], found[2]])
    ),
)


def steps(reads: st.SearchStrategy[Any], write: str) -> st.SearchStrategy[OperationValues]:
    """Generate transactions on the keys x and y. `histories` fills in the written values."""
    micro_op = st.tuples(st.sampled_from(["r", write]), st.sampled_from(["x", "y"]), reads)
    names = st.sampled_from(["txn", "script", "read"])
    return st.tuples(names, st.lists(micro_op, min_size=1, max_size=3)).map(
        lambda found: (
            found[0],
            [[what, key, None] for what, key, _ in found[1]],
            [list(step) for step in found[1]],
        )
    )


@st.composite
def histories(draw: st.DrawFn, operations: st.SearchStrategy[OperationValues]) -> list[Op]:
    """Generate a history of three processes on two keys, with random outcomes and interleaving."""
    ops: list[Op] = []
    pending: dict[int, tuple[str, Any, Any]] = {}
    written = 0
    for process in draw(st.lists(st.integers(0, 2), max_size=14)):
        at = len(ops)
        if process in pending:
            f, invoked_value, completed_value = pending.pop(process)
            kind = draw(st.sampled_from(["ok", "ok", "ok", "fail", "info"]))
            ops.append(
                Op(
                    at,
                    at * 10,
                    kind,
                    process,
                    f,
                    completed_value if kind == "ok" else invoked_value,
                    None if kind == "ok" else "no route",
                )
            )
            continue
        f, invoked_value, completed_value = draw(operations)
        key = draw(KEYS)
        if isinstance(invoked_value, list) and invoked_value and isinstance(invoked_value[0], list):
            for step, seen in zip(invoked_value, completed_value, strict=True):
                if step[0] != "r":  # each value is written once
                    written += 1
                    step[2] = seen[2] = written
        pending[process] = f, keyed_value(key, invoked_value), keyed_value(key, completed_value)
        ops.append(Op(at, at * 10, "invoke", process, f, keyed_value(key, invoked_value)))
    return ops


def export_history(ops: list[Op], folder: Path, name: str) -> Path:
    run = folder / "run"
    run.mkdir()
    (run / "test.json").write_text("{}")
    writer = HistoryWriter(run / "history.jsonl")
    for op in ops:
        writer.append(op)
    writer.close()
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        assert run_command(["export", str(run), "--format", name]) == 0
    path = folder / f"h.{name}"
    path.write_text(printed.getvalue())
    return path


@pytest.mark.slow
@pytest.mark.parametrize("name", ["edn", "json", "csv"])
@pytest.mark.parametrize(
    ("model", "operations"),
    [
        ("cas-register", REGISTER),
        ("set", SET),
        ("serializable", steps(st.sampled_from([None, 1, 2, 3]), "w")),
        ("strict-serializable", steps(st.sampled_from([[], [1], [1, 2], [2]]), "append")),
    ],
)
def test_an_exported_history_has_the_same_verdict(
    name: str, model: str, operations: st.SearchStrategy[OperationValues]
) -> None:
    found = set()

    @given(histories(operations))
    @settings(max_examples=amount(40), deadline=None)
    def check(ops: list[Op]) -> None:
        with tempfile.TemporaryDirectory() as folder:
            path = export_history(ops, Path(folder), name)
            run = Path(folder) / "run"
            keyed = not model.endswith("serializable")
            before = check_file(
                run, HistoryFileOptions(model=model, independent=True)
            ).verdict.valid
            how = HistoryFileOptions(model=model, independent=keyed or None, nil_is_a_value=True)
            assert check_file(path, how).verdict.valid == before
            found.add(before)

    if model.endswith("serializable"):  # random transactions are rarely valid
        write, observed = ("w", 1) if model == "serializable" else ("append", [1])
        check = example(
            [
                Op(0, 0, "invoke", 0, "txn", [0, [[write, "x", 1]]]),
                Op(1, 10, "ok", 0, "txn", [0, [[write, "x", 1]]]),
                Op(2, 20, "invoke", 1, "txn", [0, [["r", "x", None]]]),
                Op(3, 30, "ok", 1, "txn", [0, [["r", "x", observed]]]),
            ]
        )(check)
    check()
    assert {True, False} <= found


# --- Compatibility with other tools, checked with a third-party EDN parser


def parse_edn_lines(text: str) -> list[dict[str, Any]]:
    """Parse one EDN map per line into Python values. Keywords become strings such as `:type`."""
    edn_format = pytest.importorskip("edn_format")

    def plain(form: Any) -> Any:
        if isinstance(form, edn_format.Keyword):
            return f":{form.name}"
        if isinstance(form, edn_format.ImmutableDict):
            return {plain(key): plain(value) for key, value in form.items()}
        if isinstance(form, edn_format.ImmutableList):
            return [plain(each) for each in form]
        return form

    return [plain(edn_format.loads(line)) for line in text.splitlines()]


OPS = [
    Op(0, 5, "invoke", 0, "write", [7, 3]),
    Op(1, 6, "invoke", "nemesis", "start-partition", {"n1": ["n2"]}),
    Op(2, 7, "fail", 0, "write", [7, 3], 'no "route"\n'),
    Op(3, 7, "info", "nemesis", "start-partition", "done"),
    Op(4, 9, "invoke", 1, "cas-watch", [7, [1, "a b"]]),
    Op(5, 11, "ok", 1, "cas-watch", [7, [1, "a b", 1]]),
    Op(6, 12, "invoke", 1, "cas", [8, [1, 2]]),
    Op(7, 13, "ok", 1, "cas", [8, [1, 2, 5]]),
    Op(8, 14, "invoke", 1, "add", [8, 4]),
    Op(9, 15, "ok", 1, "add", [8, [4, True]]),
]


def test_registers_are_exported_in_knossos_format(tmp_path: Path) -> None:
    found = parse_edn_lines(export_history(OPS, tmp_path, "edn").read_text())
    assert [(op[":type"], op[":process"], op[":f"], op[":value"]) for op in found] == [
        (":invoke", 0, ":write", [7, 3]),
        (":info", ":nemesis", ":start-partition", {":n1": ["n2"]}),
        (":fail", 0, ":write", [7, 3]),
        (":info", ":nemesis", ":start-partition", "done"),
        (":invoke", 1, ":cas", [7, [1, "a b"]]),
        (":ok", 1, ":cas", [7, [1, "a b"]]),
        (":invoke", 1, ":read", [8, None]),  # a compare-and-set that found another value is a read
        (":ok", 1, ":read", [8, 5]),
        (":invoke", 1, ":add", [8, 4]),
        (":ok", 1, ":add", [8, 4]),
    ]
    assert found[2][":error"] == 'no "route"\n'
    assert found[-1][":returned"] is True
    assert [op[":index"] for op in found] == list(range(10))


def test_transactions_are_exported_in_elle_format(tmp_path: Path) -> None:
    invoked, completed = [["append", 0, 1], ["r", 1, None]], [["append", 0, 1], ["r", 1, [2, 3]]]
    ops = [
        Op(0, 1, "invoke", 0, "script", [5, invoked]),
        Op(1, 2, "ok", 0, "script", [5, completed]),
    ]
    found = parse_edn_lines(export_history(ops, tmp_path, "edn").read_text())
    assert [(op[":f"], op[":value"]) for op in found] == [
        (":txn", [[":append", "5/0", 1], [":r", "5/1", None]]),
        (":txn", [[":append", "5/0", 1], [":r", "5/1", [2, 3]]]),
    ]


def test_export_with_keys_writes_one_history_file_per_key(tmp_path: Path) -> None:
    export_history(OPS, tmp_path, "edn")
    keys = tmp_path / "keys"
    assert run_command(["export", str(tmp_path / "run"), "--keys", str(keys)]) == 0
    assert sorted(path.name for path in keys.iterdir()) == ["7.edn", "8.edn"]
    values = [op[":value"] for op in parse_edn_lines((keys / "7.edn").read_text())]
    assert values == [3, 3, [1, "a b"], [1, "a b"]]
    assert run_command(["check", "--model", "cas-register", str(keys / "7.edn")]) == 1


def test_csv_export_preserves_values(tmp_path: Path) -> None:
    text = export_history(OPS, tmp_path, "csv").read_text()
    rows = list(csv.DictReader(io.StringIO(text)))
    assert [(row["key"], row["value"]) for row in rows if row["type"] == "ok"] == [
        ("7", '[1,"a b"]'),
        ("8", "5"),
        ("8", "[4,true]"),
    ]


def test_histories_of_other_tools_are_exported_too(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.edn"
    path.write_text(
        "{:type :invoke, :f :read, :process 0}{:type :ok, :f :read, :process 0, :value 0x1F}"
    )
    assert run_command(["export", "--format", "json", str(path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [msgspec.json.decode(line)["value"] for line in lines] == [None, 31]


def test_exporting_a_missing_file_is_a_usage_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command(["export", str(tmp_path / "no.jsonl")]) == 254
    assert "cannot read" in capsys.readouterr().err


def test_a_jepsen_history_is_exported_as_one_file_per_key(tmp_path: Path) -> None:
    source, keys = tmp_path / "a.edn", tmp_path / "keys"
    source.write_text(
        "".join(
            f"{{:type :{kind}, :process {key}, :f :write, :value [{key} 1]}}\n"
            for key in (7, 8)
            for kind in ("invoke", "ok")
        )
    )
    assert run_command(["export", str(source), "--keys", str(keys)]) == 0
    assert sorted(path.name for path in keys.iterdir()) == ["7.edn", "8.edn"]
    assert [op[":value"] for op in parse_edn_lines((keys / "8.edn").read_text())] == [1, 1]


@pytest.mark.parametrize(("result", "code"), [(3, 0), (2, 1)])
def test_exported_json_keeps_its_results_under_any_file_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], result: int, code: int
) -> None:
    (tmp_path / "run").mkdir()
    events = [("invoke", 1), ("ok", [1, 1]), ("invoke", 2), ("ok", [2, result])]
    history = tmp_path / "run" / "history.jsonl"
    history.write_bytes(
        b"".join(
            msgspec.json.encode(Op(i, i, kind, 0, "add", value)) + b"\n"
            for i, (kind, value) in enumerate(events)
        )
    )
    assert run_command(["check", str(history), "--model", "counter"]) == code
    capsys.readouterr()
    assert run_command(["export", str(history), "--format", "json"]) == 0
    saved = tmp_path / "saved.jsonl"
    saved.write_text(capsys.readouterr().out)
    assert run_command(["check", str(saved), "--model", "counter"]) == code
