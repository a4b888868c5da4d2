"""The verdicts that `harness check` gives for run folders with hand-written histories."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from harness import pipeline
from harness.history import NEMESIS, HistoryWriter, Op
from harness.history.record import EnvironmentInfo, RunRecord, TargetInfo
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.results import Run
from harness.spec import Spec

Line = tuple[str, int | str, str, Any]
MS = 1_000_000


def operation_lines(
    process: int, f: str, argument: Any, result: Any = None, type: str = "ok"
) -> list[Line]:
    """Return the invocation and the completion of one operation.

    The completion repeats `argument` if there is no `result`.
    """
    return [
        ("invoke", process, f, argument),
        (type, process, f, argument if result is None else result),
    ]


def phase_marker(f: str) -> list[Line]:
    return [("invoke", NEMESIS, f, None), ("info", NEMESIS, f, None)]


def indeterminate_op(process: int, f: str, argument: Any) -> list[Line]:
    return operation_lines(process, f, argument, type="info")


def flatten(lines: list[list[Line]]) -> list[Line]:
    return [line for each in lines for line in each]


def final_phase(*final: list[Line]) -> list[Line]:
    """Return the end of a history: the events `heal` and `final`, the final reads, and `end`."""
    return phase_marker("heal") + phase_marker("final") + flatten(list(final)) + phase_marker("end")


ALL_ELEMENTS = list(range(30))
ADDS = flatten([operation_lines(0, "add", [0, k]) for k in ALL_ELEMENTS])
READS = flatten([operation_lines(1, "read", [0, None], [0, ALL_ELEMENTS]) for _ in range(10)])
FINAL_SET_READ = final_phase(operation_lines(50, "read", [0, None], [0, ALL_ELEMENTS]))
PUSHES = flatten([operation_lines(0, "push", [0, k]) for k in range(40)])
POPS = flatten([operation_lines(1, "pop", [0, None], [0, k]) for k in range(20)])
FINAL_QUEUE_READ = final_phase(operation_lines(50, "read", [0, None], [0, list(range(20, 40))]))
SETS = flatten([operation_lines(0, "set", [k, 1000]) for k in range(40)])
# Maps the name of a case to its workload, history and expected verdict.
HISTORIES: dict[str, tuple[str, list[Line], bool | str]] = {
    "a right set": ("set", ADDS + READS + FINAL_SET_READ, True),
    "an add of unknown outcome is read and gone": (
        "set",
        ADDS
        + READS
        + indeterminate_op(3, "add", [0, 99])
        + operation_lines(1, "read", [0, None], [0, [*ALL_ELEMENTS, 99]])
        + FINAL_SET_READ,
        False,
    ),
    "an element whose add failed is read": (
        "set",
        ADDS
        + READS
        + operation_lines(3, "add", [0, 99], type="fail")
        + operation_lines(1, "read", [0, None], [0, [*ALL_ELEMENTS, 99]])
        + FINAL_SET_READ,
        False,
    ),
    "an element that was never added is read": (
        "set",
        ADDS
        + READS
        + operation_lines(1, "read", [0, None], [0, [*ALL_ELEMENTS, 777]])
        + FINAL_SET_READ,
        False,
    ),
    "an element is twice in a read in mid-run": (
        "set",
        ADDS
        + READS
        + operation_lines(1, "read", [0, None], [0, [*ALL_ELEMENTS, 5, 5]])
        + FINAL_SET_READ,
        False,
    ),
    "every increment answers 1": (
        "counter",
        flatten([operation_lines(0, "add", [0, 1], [0, [1, 1]]) for _ in range(30)])
        + flatten([operation_lines(1, "read", [0, None], [0, 30]) for _ in range(10)])
        + final_phase(operation_lines(50, "read", [0, None], [0, 30])),
        False,
    ),
    "reads go up and down": (
        "counter",
        flatten([operation_lines(0, "add", [0, 1], [0, [1, k + 1]]) for k in range(30)])
        + flatten([indeterminate_op(p, "add", [0, 5]) for p in range(10, 20)])
        + flatten([operation_lines(1, "read", [0, None], [0, 80]) for _ in range(10)])
        + operation_lines(1, "read", [0, None], [0, 30])
        + operation_lines(1, "read", [0, None], [0, 80])
        + final_phase(operation_lines(50, "read", [0, None], [0, 80])),
        False,
    ),
    "a right counter": (
        "counter",
        flatten([operation_lines(0, "add", [0, 1], [0, [1, k + 1]]) for k in range(30)])
        + flatten([operation_lines(1, "read", [0, None], [0, 30]) for _ in range(10)])
        + final_phase(operation_lines(50, "read", [0, None], [0, 30])),
        True,
    ),
    "last in, first out": (
        "queue",
        PUSHES
        + flatten([operation_lines(1, "pop", [0, None], [0, 39 - k]) for k in range(20)])
        + final_phase(operation_lines(50, "read", [0, None], [0, list(range(20))])),
        False,
    ),
    "pops of nothing while 40 are there": (
        "queue",
        PUSHES
        + flatten(
            [[("invoke", 2, "pop", [0, None]), ("ok", 2, "pop", [0, None])] for _ in range(20)]
        )
        + POPS
        + FINAL_QUEUE_READ,
        False,
    ),
    "popped before it was pushed": ("queue", POPS + PUSHES + FINAL_QUEUE_READ, False),
    "a right queue": ("queue", PUSHES + POPS + FINAL_QUEUE_READ, True),
    "a lock granted to five at once": (
        "lock",
        flatten(
            [operation_lines(k % 5, "acquire", [0, [k, None]], [0, [k, k + 1]]) for k in range(40)]
        )
        + flatten([operation_lines(0, "release", [0, k]) for k in range(6)])
        + final_phase(operation_lines(50, "read", [0, None], [0, 40])),
        False,
    ),
    "keys with a time to live are never there": (
        "ttl",
        SETS
        + flatten(
            [[("invoke", 1, "read", [k, None]), ("ok", 1, "read", [k, None])] for k in range(40)]
        )
        + final_phase([("invoke", 50, "read", [0, None]), ("ok", 50, "read", [0, None])]),
        False,
    ),
    "keys with a time to live have wrong values": (
        "ttl",
        SETS
        + flatten([operation_lines(1, "read", [k, None], [k, 999]) for k in range(1, 40)])
        + final_phase([("invoke", 50, "read", [0, None]), ("ok", 50, "read", [0, None])]),
        False,
    ),
}


def check_run_folder(
    folder: Path, workload: str, lines: list[Line], *, omitted: range = range(0), **record: Any
) -> Results:
    """Write a run folder with the given history, check it, and return the results.

    Args:
        omitted: Indexes of the lines to leave out, as if the history file were damaged.
        **record: Additional fields of the `RunRecord`.
    """
    folder.mkdir(exist_ok=True)
    spec = Spec(target="redis", workload=workload, nemesis="none", seed=1)
    run_record = RunRecord(
        spec=spec,
        command="",
        target=TargetInfo(target="redis", version="x"),
        environment=EnvironmentInfo(environment="local"),
        **record,
    )
    (folder / "test.json").write_bytes(msgspec.json.encode(run_record))
    writer = HistoryWriter(folder / "history.jsonl")
    for i, (type, process, f, value) in enumerate(lines):
        if i not in omitted:
            is_completion = process != NEMESIS and type != "invoke"
            writer.append(
                Op(
                    i,
                    i * MS,
                    type,
                    process,
                    f,
                    value,
                    None,
                    "n1" if is_completion else None,
                    "primary" if is_completion else None,
                )
            )
    writer.close()
    return pipeline.judge(Run(folder)).results


@pytest.mark.slow
@pytest.mark.parametrize("name", HISTORIES)
def test_a_history_written_by_hand_gets_the_right_verdict(tmp_path: Path, name: str) -> None:
    workload, lines, valid = HISTORIES[name]
    results = check_run_folder(tmp_path, workload, lines)
    assert results.valid is valid, results.why


def test_history_with_missing_lines_is_unknown(tmp_path: Path) -> None:
    lines = ADDS + READS + FINAL_SET_READ
    at = len(ADDS) + 2
    results = check_run_folder(tmp_path, "set", lines, omitted=range(at, at + 2))
    assert results.valid == "unknown"
    assert Reason.NOT_RECORDED in results.claims["coverage"].reasons
    assert f"lines {at} to {at + 1} are missing from the history" in results.why


def test_a_run_whose_nodes_were_not_compared_is_unknown(tmp_path: Path) -> None:
    old = check_run_folder(tmp_path / "old", "set", ADDS + READS + FINAL_SET_READ)
    assert old.valid is True
    assert old.claims["copies"].judged is False
    new = check_run_folder(tmp_path / "new", "set", ADDS + READS + FINAL_SET_READ, compares=True)
    assert new.claims["copies"].valid == "unknown"
    assert new.valid == "unknown"
