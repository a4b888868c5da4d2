"""Values and outcomes that generators rarely produce, read from a file and from memory."""

import json
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, HistoryUnderCheck, check_file
from harness.checkers.isolation import LEVELS, Isolation
from harness.errors import UsageError
from harness.history import History, Op, encode
from harness.history.recorded import Recorded
from tests.checkers.isolation import delete_select_oracle
from tests.support.exploration import seeds

R, W, A = "r", "w", "append"
OutcomeAndSteps = tuple[str, list[Any]]  # one transaction


def write_history(folder: Path, txns: list[OutcomeAndSteps]) -> tuple[Path, History]:
    """Write consecutive transactions to a file; return the path and the same history in memory."""
    events = [
        {"type": kind, "process": i, "f": "txn", "value": steps}
        for i, (outcome, steps) in enumerate(txns)
        for kind in ("invoke", outcome)
    ]
    path = folder / "a.json"
    path.write_text("\n".join(map(json.dumps, events)))
    return path, History(Op(i, i, *event.values()) for i, event in enumerate(events))


FAILED_ATTEMPTS: list[OutcomeAndSteps] = [("fail", [[W, 1, 5]]), ("fail", [[W, 1, 5]])]


@pytest.mark.parametrize(
    ("done", "initial", "name"),
    [
        ([("ok", [[R, 1, None], [R, 1, []], [W, 1, 5]])], None, ""),
        ([("ok", [[W, 1, 5], ["delete", 1, None], [R, 1, []]])], None, ""),
        ([("fail", [[W, 1, []]]), ("ok", [[R, 1, []]])], None, ""),
        ([("ok", [[R, 1, {}]])], None, ""),
        ([("ok", [[W, 1, 5], [R, 1, []]])], None, "internal"),
        ([("ok", [[W, 1, []]]), ("ok", [[R, 1, []], [R, 1, None]])], None, "non-repeatable-read"),
        ([*FAILED_ATTEMPTS, ("ok", [[W, 1, 5]]), ("ok", [[R, 1, 5]])], None, ""),
        ([*FAILED_ATTEMPTS, ("ok", [[R, 1, 5]])], None, "G1a"),
        ([("fail", [[W, 1, 0]]), ("ok", [[R, 1, 0]])], 0, ""),
    ],
    ids=[
        "nil-and-empty",
        "deleted",
        "aborted-empty",
        "object",
        "own",
        "written-empty",
        "retried",
        "never-done",
        "aborted-initial",
    ],
)
def test_file_and_memory_checks_give_the_expected_verdict(
    tmp_path: Path, done: list[OutcomeAndSteps], initial: Any, name: str
) -> None:
    path, history = write_history(tmp_path, done)
    for level in ("serializable",) if name else LEVELS:
        for verdict in (
            check_file(path, HistoryFileOptions(model=level, initial=initial)).verdict,
            Isolation(level, initial=initial).check(Recorded(history)),
        ):
            assert verdict.valid is (not name), verdict.why
            assert not name or f"({name}" in verdict.why


def test_a_list_read_that_returns_a_number_is_an_error(tmp_path: Path) -> None:
    path, _ = write_history(tmp_path, [("info", [[A, 1, 7]]), ("ok", [[R, 1, 7]])])
    with pytest.raises(UsageError, match="list 1 returned 7, which is not a list: see client 1"):
        check_file(path, HistoryFileOptions(model="serializable"))


def test_string_keys_and_groups_are_distinct_from_numeric_ones(tmp_path: Path) -> None:
    wrote, read = [[W, 1, 5], [W, "1", 5]], [[R, 1, 5], [R, "1", None]]
    path, _ = write_history(tmp_path, [("ok", [7, wrote]), ("ok", ["7", wrote]), ("ok", [7, read])])
    verdict = check_file(path, HistoryFileOptions(model="read-atomic", independent=True)).verdict
    assert verdict.valid is False
    assert 'read nothing from key 7/"1"' in verdict.why


def test_the_native_scanner_reads_selects_in_files_of_other_tools(tmp_path: Path) -> None:
    path = tmp_path / "a.json"
    for seed in seeds(60):
        ops = delete_select_oracle.generate(random.Random(seed), selects=True)
        events = [{"type": o.type, "process": o.process, "f": o.f, "value": o.value} for o in ops]
        path.write_text("\n".join(map(json.dumps, events)))
        options = HistoryFileOptions(model="serializable")
        assert HistoryUnderCheck(path, options).scanned is not None
        expected = Isolation(options.model).check(Recorded(History(ops)))
        if delete_select_oracle.has_evidence(ops):
            assert check_file(path, options).verdict.valid is expected.valid, seed


@pytest.mark.parametrize(
    "form", ["{:index 9, %s}", "{%s :index 9}", "{:index 9 :index 8 %s}", "{:a {:index 1} %s}"]
)
def test_the_index_field_may_appear_anywhere_in_an_edn_map(tmp_path: Path, form: str) -> None:
    path = tmp_path / "a.edn"
    fields = ":type :{} :process 0 :f :txn :value [[:r :index 7]]"
    path.write_text("\n".join(form % fields.format(kind) for kind in ("invoke", "ok")))
    options = HistoryFileOptions(model="serializable")
    assert HistoryUnderCheck(path, options).scanned is not None
    assert "client 0 (event 0) read 7 from index" in check_file(path, options).verdict.why


def test_the_check_command_does_not_import_the_dependencies_of_runs() -> None:
    code = "import sys, harness.cli.check; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"harness.pipeline", "redis", "cryptography", "jinja2", "asyncio"} & {*loaded}


def test_zero_is_the_initial_value_only_of_keys_that_are_never_set_to_zero(tmp_path: Path) -> None:
    path = tmp_path / "a.txt"
    path.write_text("w(1,0,0,0)\nw(11,5,0,0)\nr(1,0,1,1)\nr(11,0,1,1)\n")
    why = check_file(path, HistoryFileOptions(model="read-atomic", format_name="plume")).verdict.why
    assert "read nothing from key 11" in why
    assert 'but also read that transaction\'s "0" from key 1' in why


@pytest.mark.parametrize("seen", [1, 1.5])  # floats fall back to the Python parser
def test_transaction_groups_in_a_recorded_history_are_detected_automatically(
    tmp_path: Path, seen: float
) -> None:
    steps = [[0, [["w", "x", seen]]], [1, [["r", "x", None]]], [0, [["r", "x", seen]]]]
    events = [(kind, value) for value in steps for kind in ("invoke", "ok")]
    path = tmp_path / "history.jsonl"
    path.write_bytes(
        b"".join(encode(Op(i, i, kind, 0, "txn", v)) + b"\n" for i, (kind, v) in enumerate(events))
    )
    assert check_file(path, HistoryFileOptions(model="strict-serializable")).verdict.valid is True
