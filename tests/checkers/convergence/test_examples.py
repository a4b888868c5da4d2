"""Examples of eventually consistent sets and counters, in the checker and on the command line."""

import json
from pathlib import Path

import pytest

from harness.checkers import convergence
from harness.checkers.budget import BudgetExceeded
from harness.checkers.convergence import counters
from harness.checkers.convergence.runs import Converges
from harness.checkers.history_files import model_matching
from harness.checkers.history_files.check import HistoryFileOptions
from harness.checkers.verdict import Verdict
from harness.cli import run_command
from harness.history import History, Op
from tests.support.histories.files import jsonl
from tests.support.history_builders import sequential_history
from tests.support.verdicts import violation_ids


def add(value: object, outcome: str = "ok", f: str = "add") -> tuple:
    return outcome, f, value, value


def read(value: object) -> tuple:
    return "ok", "read", None, value


def final(value: object, outcome: str = "ok") -> tuple:
    return outcome, "final", None, value


def check_operations(model: str, operations: list[tuple], **options: object) -> Verdict:
    """Check operations that run one after the other, each in its own process."""
    history, marks = History(), set()
    for process, (outcome, f, argument, result) in enumerate(operations):
        at, name = len(history), "read" if f == "final" else f
        marks |= {at} if f == "final" else set()
        history.append(Op(at, at, "invoke", process, name, argument))
        history.append(Op(at + 1, at + 1, outcome, process, name, result))
    return convergence.check(history.pairs(), model, final_reads=marks, **options)


SETS = {
    "stale reads": ([add(1), read([]), read([1]), read([]), final([1])], True),
    "broadcast": ([add({"a": [1]}, f="broadcast"), final([{"a": [1]}])], True),
    "the last read is final": ([add(1), read([]), read([1])], True),
    "indeterminate adds": ([add(1, "info"), add(2, "info"), final([2])], True),
    "a retried add": ([add(1, "fail"), add(1), add(1), final([1])], True),
    "no read": ([add(1)], "unknown"),
    "no add": ([final([])], "unknown"),
    "the final read timed out": ([add(1), read([1]), final(None, "info")], "unknown"),
    "an add after the last read": ([add(1), read([1]), add(2)], "unknown"),
    "a late add": ([add(1), add(2, "info"), final([1]), final([1, 2])], "unknown"),
    "lost": ([add(1), add(2), read([1, 2]), read([1])], "element-lost"),
    "nil is empty": ([add(1), final(None)], "element-lost"),
    "lost after a read": ([add(1, "info"), read([1]), final([])], "observed-element-lost"),
    "one replica lags": ([add(1), final([]), final([1])], "final-read-lacks-element"),
    "invented": ([add(1), read([7]), final([1])], "element-never-added"),
    "read before its add": ([read([1]), add(1), final([1])], "element-never-added"),
    "a failed add": ([add(1, "fail"), final([1])], "failed-add-visible"),
    "duplicated": ([add(1), add(1), final([1, 1])], "element-duplicated"),
}
COUNTERS = {
    "stale reads": ([add(3), read(0), add(-1), read(-1), final(2), final(2)], True),
    "a subset": ([add(1), add(5, "info"), add(-2, "info"), add(9, "fail"), final(-1)], True),
    "the last read is final": ([add(3), read(0), read(3)], True),
    "no read after the adds": ([add(3), read(0), add(1)], "unknown"),
    "a late add": ([add(1), add(5, "info"), final(1), final(6)], "unknown"),
    "lost": ([add(3), add(1), final(4), final(3)], "final-sum-unexplained"),
    "between two sums": ([add(1), add(5, "info"), final(3)], "final-sum-unexplained"),
    "an add is undone": ([add(1), add(5, "info"), final(6), final(1)], "final-sums-differ"),
    "too high": ([add(1), read(2), add(1), final(2)], "counter-out-of-range"),
}


@pytest.mark.parametrize(
    ("model", "operations", "expected"),
    [
        pytest.param(model, *case, id=f"{model}: {name}")
        for model, cases in (("set-full", SETS), ("pn-counter", COUNTERS))
        for name, case in cases.items()
    ],
)
def test_example_gets_its_expected_verdict(
    model: str, operations: list[tuple], expected: object
) -> None:
    verdict = check_operations(model, operations)
    if expected in (True, "unknown"):
        assert verdict.valid == expected, verdict.why
    else:
        assert verdict.valid is False
        assert verdict.evidence["violations_by_id"] == {expected: 1}


@pytest.mark.parametrize(
    ("model", "results", "marks", "expected"),
    [
        ("g-set", ([1], [2]), {4, 5}, False),
        ("g-set", ([1], [1, 2]), set(), "unknown"),
        ("pn-counter", (1, 2), {4, 5}, "unknown"),
        ("pn-counter", (0, 3), set(), "unknown"),
    ],
)
def test_concurrent_last_reads_that_differ_are_never_valid(
    model: str, results: tuple, marks: set[int], expected: object
) -> None:
    events = [
        ("invoke", 0, "add", 1),
        ("info", 0, "add", 1),
        ("invoke", 1, "add", 2),
        ("info", 1, "add", 2),
        ("invoke", 2, "read", None),
        ("invoke", 3, "read", None),
        ("ok", 2, "read", results[0]),
        ("ok", 3, "read", results[1]),
    ]
    history = History(Op(i, i, *event) for i, event in enumerate(events))
    verdict = convergence.check(history.pairs(), model, final_reads=marks)
    assert verdict.valid == expected
    assert "differ" in verdict.why


def test_keys_are_checked_separately() -> None:
    operations = [add(["a", 1]), add(["b", 2]), final(["a", 11])]
    verdict = check_operations("pn-counter", operations, keyed=True, initial=10)
    assert (verdict.valid, verdict.why[:6]) == ("unknown", "key b:")
    assert (
        check_operations(
            "pn-counter", [*operations, final(["b", 12])], keyed=True, initial=10
        ).valid
        is True
    )
    assert check_operations("pn-counter", operations, keyed=True).valid is False


def write_history_file(tmp_path: Path, f: str, *reads: object) -> str:
    """Write a history that adds 1 and 2 and then has the given reads. Return its path."""
    path = tmp_path / "h.jsonl"
    results = ((1, "ok", "read", None, each) for each in reads)
    path.write_text(jsonl((0, "ok", f, 1), (0, "ok", f, 2), *results))
    return str(path)


@pytest.mark.parametrize(
    ("f", "reads", "code", "holds"),
    [
        ("add", ([1, 2],), 0, ["set"]),
        ("add", ([1], [1, 2]), 1, ["g-set"]),
        ("add", ([1], [1]), 1, []),
        ("add", (1, 3), 1, ["pn-counter"]),
        ("add", (1, 2), 1, []),
        ("broadcast", ([], [1, 2]), 0, ["g-set"]),
    ],
)
def test_model_all_reports_which_models_hold(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], f: str, reads: tuple, code: int, holds: list
) -> None:
    assert (
        run_command(["check", "--model", "all", "--json", write_history_file(tmp_path, f, *reads)])
        == code
    )
    assert json.loads(capsys.readouterr().out)["holds"] == holds


def test_a_lost_element_refutes_an_undecided_linearizable_set(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    check = model_matching.check_model

    def check_model(subject: object, model: str, meter: object) -> Verdict:
        if model == "set":
            raise BudgetExceeded("time")
        return check(subject, model, meter)

    monkeypatch.setattr(model_matching, "check_model", check_model)
    path = Path(write_history_file(tmp_path, "add", [1]))
    assert model_matching.check_all(path, HistoryFileOptions(model="all")).verdict.valid is False


def test_violation_in_a_keyed_csv_is_explained_in_output_and_report(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    table, page = tmp_path / "h.csv", tmp_path / "page.html"
    table.write_text(
        "client,operation,key,value,start_ms,end_ms\n"
        'ann,add,k,1,0,5\nann,add,k,2,7,9\nbob,read,k,"[1]",12,14\n'
    )
    arguments = ["check", "--model", "g-set", "--explain", "--report", str(page), str(table)]
    assert run_command(arguments) == 1
    out = capsys.readouterr().out
    assert "1 acknowledged element is lost: key k: element 2" in out
    assert "0.012 s to 0.014 s: client bob read 1 element, without 2" in out
    assert "read 1 element, without 2" in page.read_text()


@pytest.mark.parametrize(
    ("model", "f", "result", "message"),
    [
        (
            "g-set",
            "remove",
            [1],
            "operation 0, remove 1: the model has only the operations add, broadcast and",
        ),
        ("g-set", "add", 3, "operation 4, read 3: a read of a set must return a list"),
        ("pn-counter", "add", 2.5, "the values of a counter must be integers"),
    ],
)
def test_other_operations_are_refused(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    model: str,
    f: str,
    result: object,
    message: str,
) -> None:
    assert run_command(["check", "--model", model, write_history_file(tmp_path, f, result)]) == 254
    assert message in capsys.readouterr().err


def test_an_add_may_report_its_argument_only_on_completion() -> None:
    late, failed = ("ok", "add", None, 1), add(None, "fail")
    assert check_operations("set-full", [late, failed, final([1])]).valid is True
    assert violation_ids(check_operations("set-full", [late, final([])])) == {"element-lost"}
    with pytest.raises(ValueError, match="must have a value"):
        check_operations("set-full", [add(None, "info"), final([])])


@pytest.mark.parametrize(("second", "valid"), [(-1, True), (1, False)])
def test_a_missing_counter_is_zero(second: int, valid: bool) -> None:
    assert check_operations("pn-counter", [add(1), add(second), final(None)]).valid is valid


def test_a_sum_that_is_too_expensive_to_refute_is_unknown(monkeypatch) -> None:
    operations = [add(1), add(3, "info"), add(5, "info"), final(5)]
    assert check_operations("pn-counter", operations).valid is False
    monkeypatch.setattr(counters, "MAX_BITSET_BITS", 0)
    monkeypatch.setattr(counters, "MAX_ENUMERATED_SUMS", 0)
    assert check_operations("pn-counter", operations).valid == "unknown"


@pytest.mark.parametrize(
    ("seen", "valid", "basis"),
    [([1], "unknown", None), ([], "unknown", None), ([7], False, "proof")],
)
def test_a_run_without_final_reads_proves_only_invented_elements(seen, valid, basis) -> None:
    run = sequential_history(("add", "ok", [0, 1], [0, 1]), ("read", "ok", [0, None], [0, seen]))
    verdict = Converges("set-full").check(run)
    assert (verdict.valid, verdict.basis) == (valid, basis)
