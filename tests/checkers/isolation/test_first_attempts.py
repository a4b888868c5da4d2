"""Cheap attempts decide histories with repeated values before any long search starts."""

import json
import random
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files import linearizability_check
from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import BRIEF_SEARCH_WORK, Levels
from harness.checkers.linearizability import dependencies
from harness.checkers.linearizability.checker import check_columns
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget, default_budget
from harness.history import History, Op
from harness.history.columns import OPEN, freeze
from harness.models.transactions import Transactions
from tests.support.exploration import seeds

Outcomes = list[tuple[str, list[list[Any]]]]  # the outcome and the steps of each transaction
FRACTURED_READ: Outcomes = [
    ("ok", [["w", "a", 1], ["w", "b", 1]]),
    ("ok", [["w", "a", 1], ["w", "b", 1]]),
    ("ok", [["r", "a", 1], ["r", "b", 0]]),
]


def serial_flags(rng: random.Random, count: int) -> Outcomes:
    """Run transactions on flags one at a time. Half of those of unknown outcome take effect."""
    state = {f"k{i}": 0 for i in range(rng.choice((3, 20)))}
    found: Outcomes = []
    for _ in range(count):
        own, steps = dict(state), []
        for key in rng.choices(list(state), k=rng.randint(1, 4)):
            f = rng.choice("rw")
            if f == "w":
                own[key] = rng.randint(0, 1)
            steps.append([f, key, own[key]])
        outcome = rng.choices(("ok", "info", "fail"), (6, 3, 1))[0]
        if outcome == "ok" or (outcome == "info" and rng.random() < 0.5):
            state = own
        found.append((outcome, steps))
    return found


def events(transactions: Outcomes) -> list[Op]:
    """Return the events of three clients, each of which overlaps the transaction before its own."""
    process, timeline = [0, 1, 2], []
    for i, (outcome, steps) in enumerate(transactions):
        timeline.append((2 * i, "invoke", process[i % 3], steps))
        timeline.append((2 * i + 3, outcome, process[i % 3], steps))
        process[i % 3] += 3 * (outcome == "info")
    return [
        Op(i, at, kind, who, "txn", steps)  # type: ignore[arg-type]
        for i, (at, kind, who, steps) in enumerate(sorted(timeline))
    ]


@pytest.mark.parametrize("timed", [False, True])
def test_the_recorded_order_proves_every_level_without_a_search(timed: bool) -> None:
    for seed in seeds(10, 300):
        history = History(events(serial_flags(random.Random(seed), 300)))
        levels = Levels(history.pairs(), 0, timed=timed)
        assert not levels.needs_search_over_reads, seed
        for name, level in LEVELS.items():
            if timed or not level.timed:
                assert levels.holds(name, work=0) is True, (seed, name)


@pytest.mark.parametrize("model", ["read-atomic", "serializable", "strict-serializable"])
@pytest.mark.parametrize("is_brief_search_enough", [True, False])
def test_a_small_violation_does_not_wait_for_the_linearizability_search(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, model: str, is_brief_search_enough: bool
) -> None:
    transactions = serial_flags(random.Random(1), 200)
    transactions[100:100] = FRACTURED_READ
    path = tmp_path / "flags.jsonl"
    path.write_text(
        "".join(
            json.dumps({"type": op.type, "process": op.process, "f": op.f, "value": op.value})
            + "\n"
            for op in events(transactions)
        )
    )
    budgets: list[Budget] = []

    def record_budget(columns: Any, model: Any, pairs: Any, budget: Budget, **rest: Any) -> Any:
        budgets.append(budget)
        assert budget.configurations < default_budget(len(columns)).configurations // 100
        return check_columns(columns, model, pairs, budget, **rest)

    monkeypatch.setattr(linearizability_check, "check_columns", record_budget)
    if not is_brief_search_enough:  # as in a much longer history
        monkeypatch.setattr(Levels, "needs_long_search", lambda *_: True)
    verdict = check_file(path, HistoryFileOptions(model=model, initial=0)).verdict
    assert verdict.valid is False, verdict.why
    assert bool(budgets) is not is_brief_search_enough


@pytest.mark.slow
@pytest.mark.parametrize("level", [name for name, level in LEVELS.items() if level.timed])
def test_a_brief_search_finds_a_violation_that_needs_no_time_in_a_long_history(level: str) -> None:
    transactions = serial_flags(random.Random(5), 10_000)
    first, second, reader = FRACTURED_READ
    transactions[5000:5000] = [first, reader, second]  # each writer overlaps the reader
    levels = Levels(History(events(transactions)).pairs(), 0)
    assert levels.holds(level, BRIEF_SEARCH_WORK) is False


def test_the_model_transactions_refutes_repeated_values_without_the_general_search() -> None:
    transactions = serial_flags(random.Random(1), 200)
    transactions[100:100] = FRACTURED_READ
    entries = [
        Entry(
            "txn", freeze(steps), outcome == "ok", 2 * at, 2 * at + 1 if outcome == "ok" else OPEN
        )
        for at, (outcome, steps) in enumerate(transactions)
        if outcome != "fail"
    ]
    assert dependencies.decide(entries, Transactions(0)).valid is False
