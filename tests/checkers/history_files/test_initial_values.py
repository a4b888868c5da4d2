"""`harness check --initial-per-key`."""

import json
import random
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.isolation import LEVELS, Isolation
from harness.checkers.linearizability import check
from harness.cli import run_command
from harness.history.recorded import Recorded
from harness.models.initial import PerKey
from harness.models.transactions import Transactions
from tests.checkers.isolation.definitions import generate_transactions, history
from tests.support.exploration import seeds
from tests.support.histories.files import jsonl, run_check, txn

INITIAL_VALUES_JSON = '{"1": 10, "b": 20}'


def history_in_form(form: str, *steps: tuple[str, Any, Any]) -> tuple[str, list[str]]:
    """Return a history with one read or write per operation, and the options to read it.

    Args:
        form: `transactions`, `groups` (transactions under an independent key) or `keys` (plain
            reads and writes).
    """
    if form == "transactions":
        return jsonl(*(txn(0, list(step)) for step in steps)), [
            "--initial-per-key",
            INITIAL_VALUES_JSON,
        ]
    if form == "groups":
        rows = ((0, "ok", "txn", [7, [list(step)]]) for step in steps)
        return jsonl(*rows), ["--independent", "--initial-per-key", '{"7/1": 10, "7/b": 20}']
    rows = ((0, "ok", {"r": "read", "w": "write"}[f], [key, value]) for f, key, value in steps)
    return jsonl(*rows), ["--independent", "--initial-per-key", INITIAL_VALUES_JSON]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "model"),
    [
        *(("keys", model) for model in ("register", "sequential", "causal", "read-atomic", "all")),
        *(
            (form, model)
            for form in ("transactions", "groups")
            for model in ("transactions", "strong-session-serializable", "all")
        ),
    ],
)
def test_each_key_begins_with_its_own_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], form: str, model: str
) -> None:
    path = tmp_path / "h.json"

    def check_with_steps(*more: tuple[str, Any, Any]) -> tuple[int, str]:
        text, options = history_in_form(form, ("r", 1, 10), ("r", "b", 20), ("r", "c", 0), *more)
        path.write_text(text)
        report = ["--explain", "--report", str(tmp_path / "report.html")]
        return run_check(path, capsys, "--model", model, "--initial", "0", *options, *report)

    assert check_with_steps(("w", 1, 20), ("r", 1, 20))[0] == 0
    assert check_with_steps(("w", 1, 11), ("w", 1, 10), ("r", 1, 10))[0] == 0
    assert check_with_steps(("r", 1, 20))[0] == 1
    code, output = check_with_steps(("w", 1, 11), ("r", 1, 10))
    assert code == 1
    assert "never written" not in output
    assert 'd":5}' in check_with_steps(("r", "d", 5))[1]


@pytest.mark.parametrize("model", ["register", "serializable", "causal", "all"])
@pytest.mark.parametrize(("second", "option"), [(10, "--initial"), (20, "--initial-per-key")])
def test_hint_suggests_the_matching_initial_value_option(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str, second: int, option: str
) -> None:
    path = tmp_path / "h.json"
    path.write_text(history_in_form("keys", ("r", 1, 10), ("r", "b", second))[0])
    assert f"pass {option} " in run_check(path, capsys, "--model", model, "--independent")[1]


@pytest.mark.parametrize("model", ["counter", "pn-counter", "all"])
def test_values_come_from_a_file_and_unused_keys_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str
) -> None:
    path, values = tmp_path / "h.json", tmp_path / "initial.json"
    path.write_text(jsonl((0, "ok", "add", ["a", 1]), (0, "ok", "read", ["a", 6])))
    values.write_text('{"a": 5, "typo": 1}', encoding="utf-16")
    options = ["--model", model, "--independent", "--initial-per-key", str(values)]
    code, output = run_check(path, capsys, *options)
    assert code == 0
    assert "not in the history: typo; the history has a" in output


@pytest.mark.parametrize(
    ("model", "operation", "values", "error"),
    [
        ("register", (0, "ok", "read", 1), INITIAL_VALUES_JSON, "requires a history with keys"),
        ("register", (0, "ok", "read", 1), "{1: 2}", "expected a JSON object"),
        ("register", (0, "ok", "read", 1), "missing.json", "cannot read missing.json"),
        ("serializable", txn(0, ["append", 1, 2]), INITIAL_VALUES_JSON, "lists must start empty"),
        (
            "serializable",
            txn(0, ["delete", 1, None]),
            INITIAL_VALUES_JSON,
            "delete and select steps are not supported",
        ),
    ],
)
def test_unsupported_uses_are_errors(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    model: str,
    operation: tuple,
    values: str,
    error: str,
) -> None:
    path = tmp_path / "h.json"
    path.write_text(jsonl(operation))
    code, output = run_check(path, capsys, "--model", model, "--initial-per-key", values)
    assert code == 254
    assert error in output


@pytest.mark.slow
def test_replacing_nil_by_initial_values_keeps_every_verdict() -> None:
    first = {"x": -1, "y": -2}
    initial = PerKey(first)
    for seed in seeds(150):
        rng = random.Random(seed)
        plain, level = generate_transactions(rng), rng.choice(list(LEVELS))
        with_values = history(
            [
                replace(
                    t, steps=[(f, key, first[key] if v is None else v) for f, key, v in t.steps]
                )
                for t in plain
            ]
        )
        found = Isolation(level, initial=initial).check(Recorded(with_values))
        json.dumps(found.evidence)
        assert found.valid == Isolation(level).check(Recorded(history(plain))).valid, seed
        expected = check(history(plain), Transactions()).valid
        assert check(with_values, Transactions(initial)).valid == expected, seed


def in_session_format(name: str, sessions: list[list[str]]) -> str:
    """Return sessions of transactions such as `r 1 0, w 1 1` as a file of AWDIT, Plume or dbcop."""
    steps = [[[s.split() for s in t.split(", ")] for t in each] for each in sessions]
    if name == "awdit":
        return "\n=\n".join("\n-\n".join(each) for each in sessions).replace(", ", "\n") + "\n"
    if name == "plume":
        return "".join(
            f"{f}({key},{value},{session},{100 * session + number})\n"
            for session, each in enumerate(steps)
            for number, transaction in enumerate(each)
            for f, key, value in transaction
        )

    def event(f, key, value):
        return {"Read" if f == "r" else "Write": {"variable": int(key), "version": int(value)}}

    return json.dumps(
        [[{"events": [event(*s) for s in t], "committed": True} for t in each] for each in steps]
    )


FLAG = ["r 1 0, r 2 0", "w 1 1", "w 1 0"]
LOST_UPDATE = [["r 1 0, w 1 1"], ["r 1 0, w 1 1"]]


@pytest.mark.parametrize("name", ["awdit", "plume", "dbcop"])
@pytest.mark.parametrize(
    ("sessions", "options", "code"),
    [
        ([[*FLAG, "w 1 1"]], [], 0),
        ([[*FLAG, "w 1 1", "r 1 0"]], [], 1),
        ([[*FLAG, "w 1 1"]], ["--initial", "null"], 1),
        ([FLAG], [], 1),
        ([FLAG], ["--initial", "0"], 0),
        ([["w 1 0"], *LOST_UPDATE], [], 1),
    ],
)
def test_a_flag_begins_at_zero_and_returns_to_it(tmp_path, capsys, name, sessions, options, code):
    file = tmp_path / "history.txt"
    file.write_text(in_session_format(name, sessions))
    arguments = ["--format", name, "--model", "strong-session-serializable", *options]
    assert run_command(["check", *arguments, str(file)]) == code, capsys.readouterr().out
