"""Regression tests for `harness check` on histories from other tools."""

import gzip
import json
import re
import time
from compression import zstd
from pathlib import Path

import pytest

from harness import check_linearizable
from harness.history import History, Op
from tests.support.histories.files import CASES, Token, jsonl, run_check, txn


class Silent:
    """A model that does not declare whether its states can recur."""

    init, step = Token.init, Token.step


class Broken(Token):
    """A model whose `step` always raises."""

    def step(self, state: object, f: str, value: object, known: bool) -> object:
        raise KeyError("oh")


@pytest.mark.parametrize("name", CASES)
def test_check_prints_expected_verdict_and_message(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    model, operations, code, expected_text = CASES[name]
    path = tmp_path / "a.jsonl"
    path.write_text(jsonl(*operations))
    found, text = run_check(path, capsys, "--model", model)
    assert found == code, text
    assert expected_text in text


@pytest.mark.parametrize(
    ("model", "operations"),
    [
        (
            "register",
            [(0, "ok", "read", None, 0), (0, "ok", "write", 5), (0, "ok", "read", None, 5)],
        ),
        ("serializable", [txn(0, ["r", "x", 0]), txn(0, ["w", "x", 1])]),
        ("transactions", [txn(0, ["r", "x", 0], ["w", "x", 1]), txn(0, ["r", "x", 1])]),
        ("causal", [txn(0, ["r", "x", 0]), txn(0, ["w", "x", 1])]),
        ("counter", [(0, "ok", "add", 2, [2, 2]), (0, "ok", "read", None, 2)]),
    ],
)
def test_an_initial_value_can_be_set(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str, operations: list
) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text(jsonl(*operations))
    code, text = run_check(path, capsys, "--model", model, "--initial", "0")
    assert code == 0, text
    nil = (
        0,
        "ok",
        *(("read", None) if model in ("register", "counter") else ("txn", [["r", "y", None]])),
    )
    path.write_text(jsonl(*operations, nil))
    if model == "register":
        path.write_text(jsonl(nil))
    options = "--model", model, "--initial", "0", "--nil-is-a-value"
    assert run_check(path, capsys, *options)[0] == 1, "nil differs from 0"
    code, text = run_check(path, capsys, "--model", "set", "--initial", "0")
    assert (code, "model set does not accept an initial value" in text) == (254, True)


def test_model_exception_is_reported_with_the_operation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text(jsonl((0, "ok", "write", 7)))
    code, text = run_check(path, capsys, "--model", "tests.cli.test_check:Broken")
    assert code == 254
    line = Broken.step.__code__.co_firstlineno + 1
    assert text == (
        "harness: tests.cli.test_check:Broken: step(None, 'write', 7, True) failed: "
        f"tests/cli/test_check.py:{line}, in step: KeyError: 'oh'\n"
    )


def test_model_must_declare_whether_states_recur(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.jsonl"
    path.write_text(jsonl((0, "ok", "write", 7)))
    assert run_check(path, capsys, "--model", "tests.cli.test_check:Silent") == (
        254,
        "harness: 'tests.cli.test_check:Silent' is not a model: it has no recurs: add "
        "`recurs = True` if the model can return to an earlier state, else False\n",
    )
    history = History(Op(i, i, kind, 0, "write", 7) for i, kind in enumerate(("invoke", "ok")))
    assert check_linearizable(history, Silent()).valid is True, "`recurs` is optional in the API"


def test_an_unreadable_file_does_not_stop_the_check_of_other_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    good, bad = tmp_path / "good.jsonl", tmp_path / "bad.jsonl"
    good.write_text(jsonl((0, "ok", "write", 7), (0, "ok", "read", None, 7)))
    bad.write_text("{}\n")
    code, text = run_check(bad, capsys, str(good), "--model", "register")
    assert code == 254
    assert [line.split()[0] for line in text.splitlines()[1:3]] == ["error", "valid"], text
    junit = tmp_path / "a.xml"
    run_check(bad, capsys, str(good), "--model", "register", "--junit", str(junit))
    assert 'errors="1"' in junit.read_text()


@pytest.mark.parametrize("name", ["a.jsonl", "A.JSONL", "a.jsonl.gz"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_may_have_a_byte_order_mark(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, encoding: str
) -> None:
    path = tmp_path / name
    content = jsonl((0, "ok", "write", "é"), (0, "ok", "read", None, "é")).encode(encoding)
    path.write_bytes(gzip.compress(content) if name.endswith(".gz") else content)
    assert run_check(path, capsys, "--model", "register")[0] == 0
    path.write_bytes(content + b"\0")
    if encoding == "utf-16":
        code, text = run_check(path, capsys, "--model", "register")
        assert (code, text.count("\n"), "cannot read" in text) == (254, 1, True), text


@pytest.mark.parametrize("suffix", ["gz", "zst"])
def test_files_may_be_compressed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], suffix: str
) -> None:
    compress = {"gz": gzip.compress, "zst": zstd.compress}[suffix]
    path = tmp_path / f"a.jsonl.{suffix}"
    content = compress(jsonl((0, "ok", "write", 7), (0, "ok", "read", None, 7)).encode())
    path.write_bytes(content)
    assert run_check(path, capsys, "--model", "register")[0] == 0
    path.write_bytes(content[:-9])
    code, text = run_check(path, capsys, "--model", "register")
    assert (code, text.count("\n"), "cannot read" in text) == (254, 1, True), text


def test_the_time_budget_is_enforced(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Concurrent appends of equal elements force a long search."""
    rows: list[str] = []

    def record(kind: str, process: int, steps: list) -> None:
        op = {"index": len(rows), "time": 0, "type": kind, "process": process, "f": "txn"}
        rows.append(json.dumps(op | {"value": steps}))

    for _ in range(400):
        for kind in ("invoke", "ok"):
            for process in range(12):
                record(kind, process, [["append", "x", "a"]])
    for kind in ("invoke", "ok"):
        record(kind, 99, [["r", "x", ["a"] * 4799]])
    path = tmp_path / "a.jsonl"
    path.write_text("\n".join([*rows, ""]))
    began = time.process_time()
    code, text = run_check(path, capsys, "--model", "transactions", "--seconds", "0.05")
    assert code == 2, text
    assert "exceeded its time budget" in text
    assert time.process_time() - began < 5


def test_html_and_junit_reports_are_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path, page, junit = (tmp_path / name for name in ("a.jsonl", "a.html", "a.xml"))
    path.write_text(jsonl(txn(0, ["append", "x", 1]), txn(1, ["r", "x", []])))
    code, _ = run_check(
        path, capsys, "--model", "strict-serializable", "--report", str(page), "--junit", str(junit)
    )
    assert code == 1
    assert "<failure message=" in junit.read_text()
    text = page.read_text()
    assert "read x without 1, which client 0 (event 0) had appended" in text
    assert set(re.findall(r'class="op[^>]* data-op="(\d+)"', text)) == {"0", "2"}
    path.write_text(jsonl(("<img>", "ok", "append", 1), (1, "ok", "read", None, [])))
    run_check(path, capsys, "--model", "list", "--report", str(page))
    assert "<img>" not in page.read_text()
