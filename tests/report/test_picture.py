"""A report's diagrams of operations and of dependency cycles."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from harness.cli import run_command
from harness.report.drawings.bars import operation_label_lines


def check_with_report(
    tmp_path: Path, model: str, events: list[dict[str, Any]], code: int = 1
) -> str:
    """Return the page that `harness check --report` writes."""
    path, page = tmp_path / "a.jsonl", tmp_path / "a.html"
    path.write_text(
        "".join(
            json.dumps({"index": i, "time": i, **event}) + "\n" for i, event in enumerate(events)
        )
    )
    assert (
        run_command(
            ["check", str(path), "--model", model, "--initial", "null", "--report", str(page)]
        )
        == code
    )
    return page.read_text()


@pytest.mark.parametrize(
    ("step_ns", "expected_labels", "other"),
    [(5_000_000, [">0.000 s<", ">0.005 s<"], ">event<"), (1, [">event<", ">0<", ">1<"], "0.000")],
    ids=["clock", "positions"],
)
def test_the_first_operation_is_drawn_at_its_time(
    tmp_path: Path, step_ns: int, expected_labels: list[str], other: str
) -> None:
    text = check_with_report(
        tmp_path,
        "register",
        [
            {"time": i * step_ns, "type": kind, "process": 0, "f": "read", "value": 7}
            for i, kind in enumerate(("invoke", "ok"))
        ],
    )
    svg = text.partition('<svg class="across"')[2].partition("</svg>")[0]
    assert all(text in svg for text in expected_labels), svg
    assert other not in svg


def test_arrows_say_why_transactions_precede_each_other(tmp_path: Path) -> None:
    skew = [["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 2]]
    text = check_with_report(
        tmp_path,
        "serializable",
        [
            {"type": kind, "process": i, "f": "txn", "value": skew[i]}
            for kind in ("invoke", "ok")
            for i in (0, 1)
        ],
    )
    drawings = re.findall(r'<svg class="(\w+) cycle".*?</svg>', text)
    assert drawings == ["across", "down"]
    assert text.count(">rw x</text>") == text.count(">rw y</text>") == 2
    step = "client 0 (event 0) precedes client 1 (event 1): it read nothing from x"
    assert step in re.sub("<[^>]*>", "", text)


def test_operations_that_violate_an_isolation_level_are_drawn(tmp_path: Path) -> None:
    """The SVG is rendered, not shown as source text."""
    value = [["append", "x", 1], ["r", "x", []]]
    text = check_with_report(
        tmp_path,
        "serializable",
        [{"type": kind, "process": 0, "f": "txn", "value": value} for kind in ("invoke", "ok")],
    )
    assert text.count('<svg class="across"') == 1
    assert "&lt;svg" not in text


@pytest.mark.parametrize(
    ("f", "value", "outcome", "lines"),
    [
        ("read", [["GET", "a"], "1"], "ok", ['GET a: "1"']),
        ("write", [["LPOP", "a"], None], "info", ["LPOP a"]),
        ("txn", [["r", "x", "a"], ["w", "y", "b"]], "ok", ["read x: a", "write y: b"]),
        ("txn", [["r", "x", None], ["append", "y", "b"]], "info", ["append y: b"]),
        (
            "txn",
            [["r", i, i] for i in range(7)],
            "ok",
            [*(f"read {i}: {i}" for i in range(4)), "and 3 more steps"],
        ),
        ("read", None, "ok", ["read nothing"]),
        ("read", 4, "ok", ["read 4"]),
        ("read", None, "info", ["read"]),
        ("read", [3, 4], "ok", ["read 3 4"]),
        ("read", [1, 2, 3, 4, 5], "ok", ["read 5 values, last 5"]),
        ("add", [7, True], "ok", ["add 7"]),
        ("append", 41, "info", ["append 41"]),
        ("cas", [1, 2], "info", ["cas 1 to 2"]),
        ("cas", [1, 2, 1], "ok", ["cas 1 to 2"]),
        ("cas", [1, 2, 3], "ok", ["cas 1 to 2, saw 3"]),
        ("write", 9, "ok", ["write 9"]),
        ("read", [["XRANGE", "a"], [["0-1", ["f", None]]]], "ok", ['XRANGE a: "0-1" f nothing']),
        (
            "watched",
            [["WATCH", "a", ["GET", "a"], ["DEL", "b"]], ["1", None], 5, 6],
            "ok",
            ["WATCH a", 'GET a: "1"', "EXEC of DEL b: aborted"],
        ),
        (
            "listen",
            {"SUBSCRIBE a": {"since": 9, "heard": [4]}, "SUBSCRIBE b": {"since": 9}},
            "ok",
            ["SUBSCRIBE a received 4", "SUBSCRIBE b received nothing"],
        ),
    ],
)
def test_bars_are_labelled_with_their_operations(
    f: str, value: Any, outcome: str, lines: list[str]
) -> None:
    assert operation_label_lines({"f": f, "value": value, "outcome": outcome}) == lines
