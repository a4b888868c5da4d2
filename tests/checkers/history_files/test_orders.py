"""The example order shown for a small valid history.

The order must be legal for the model, and must respect real-time order or each client's order.
"""

import json
import random
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.history_files.example_orders import BEGINS, COMMITS, SnapshotIsolation, orders
from harness.checkers.history_files.result import FileCheckResult
from harness.models.base import INCONSISTENT
from harness.models.transactions import Transactions
from tests.support.exploration import seeds

Event = tuple[float, str, int, str, Any]


def write_register_history(
    path: Path, seed: int, processes: int, count: int, *, stale: bool = False
) -> None:
    """Write a register history whose operations take effect between call and return.

    With `stale`, each process lags by a different amount, so the history is sequentially consistent
    but usually not linearizable.
    """
    rng = random.Random(seed)
    free = dict.fromkeys(range(processes), 0.0)
    ops = []
    for _ in range(count):
        process = min(free, key=free.__getitem__)
        call = free[process] + rng.random()
        at = call + rng.random() * 3
        free[process] = at + rng.random() * 3
        lag = 7 * process if stale else 0
        ops.append((at - lag, call, free[process], process, rng.random() < 0.5))
    events: list[Event] = []
    state = None
    for value, (_, call, ret, process, writes) in enumerate(sorted(ops)):
        f, state = ("write", value) if writes else ("read", state)
        events.append((call, "invoke", process, f, value if writes else None))
        events.append((ret, "ok", process, f, state))
    path.write_text(
        "".join(
            json.dumps(
                {"index": i, "time": i, "type": kind, "process": process, "f": f, "value": value}
            )
            + "\n"
            for i, (_, kind, process, f, value) in enumerate(sorted(events, key=lambda e: e[0]))
        )
    )


def check_history_file(path: Path, model: str) -> FileCheckResult:
    return check_file(path, HistoryFileOptions(model=model, nil_is_a_value=True))


@pytest.mark.parametrize("seed", seeds(6))
@pytest.mark.parametrize("model", ["register", "sequential"])
def test_an_order_explains_all_replies(tmp_path: Path, seed: int, model: str) -> None:
    """Replays the reported order on a register, and compares it with real-time or client order."""
    path = tmp_path / "a.jsonl"
    write_register_history(path, seed, 5, 40, stale=model == "sequential")
    found = check_history_file(path, model)
    (witness,) = orders(found)
    (order,) = witness.orders
    pairs = [found.recorded.by_index[index] for index in order.order]
    assert sorted(order.order) == [pair.invoke.index for pair in found.recorded.pairs]
    state = None
    for pair, shown_state in zip(pairs, order.states, strict=True):
        assert pair.done is not None
        assert pair.invoke.f == "write" or pair.done.value == state
        state = pair.done.value
        assert shown_state in (str(state), "nothing", "empty")
    for one, later in combinations(pairs, 2):
        assert later.done is not None
        if model == "register" or one.invoke.process == later.invoke.process:
            assert later.done.index > one.invoke.index
    expected_phrase = (
        "between its invocation and its completion"
        if model == "register"
        else "preserves each client's order"
    )
    assert expected_phrase in witness.sentence


def test_an_unknown_outcome_takes_effect_only_if_observed(tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    events = [
        ("invoke", 0, "write", 1),
        ("invoke", 1, "write", 2),
        ("invoke", 2, "read", None),
        ("ok", 2, "read", 2),
    ]
    path.write_text(
        "".join(
            json.dumps(dict(zip(("type", "process", "f", "value"), event, strict=True))) + "\n"
            for event in events
        )
    )
    (witness,) = orders(check_history_file(path, "register"))
    assert witness.orders[0].order == [1, 2]
    assert witness.operations == [0, 1, 2]


def test_only_small_valid_histories_have_an_order(tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    write_register_history(path, 1, 2, 61)
    assert orders(check_history_file(path, "register")) == []
    write_register_history(path, 1, 5, 40, stale=True)
    found = check_history_file(path, "register")
    assert found.verdict.valid is False
    assert orders(found) == []


def write_concurrent_transactions(path: Path, *steps: list[list[Any]]) -> None:
    """Write a history in which all transactions are concurrent."""
    path.write_text(
        "".join(
            json.dumps({"type": kind, "process": i, "f": "txn", "value": txn_steps}) + "\n"
            for kind in ("invoke", "ok")
            for i, txn_steps in enumerate(steps)
        )
    )


def test_a_write_skew_is_explained_by_snapshots(tmp_path: Path) -> None:
    """Both transactions read before either commits, which no serial order allows."""
    path = tmp_path / "a.jsonl"
    write_concurrent_transactions(
        path, [["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 2]]
    )
    (witness,) = orders(check_history_file(path, "snapshot-isolation"))
    (order,) = witness.orders
    assert order.order == [0, 1, 0, 1]
    assert order.states == ["empty", "empty", "y: 1", "x: 2, y: 1"]


def test_snapshots_do_not_explain_a_lost_update() -> None:
    model = SnapshotIsolation(Transactions())
    steps = (("r", "x", None), ("w", "x", 1)), (("r", "x", None), ("w", "x", 2))
    state = model.init()
    for i, txn_steps in enumerate(steps):
        state = model.step(state, BEGINS, (i, txn_steps), True)
    assert model.step(state, COMMITS, (0, steps[0]), True) is INCONSISTENT
    assert model.step(state, COMMITS, (1, steps[1]), True) is INCONSISTENT
    alone = model.step(model.init(), BEGINS, (0, steps[0]), True)
    assert model.told(model.step(alone, COMMITS, (0, steps[0]), True)) == "x: 1"


def test_transactions_of_a_serializable_history_are_in_one_order(tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    write_concurrent_transactions(
        path, [["r", "x", 2]], [["append", "l", 1], ["w", "x", 1]], [["r", "l", [1]], ["w", "x", 2]]
    )
    (witness,) = orders(check_history_file(path, "serializable"))
    assert witness.orders[0].order == [1, 2, 0]
    assert witness.orders[0].states == ["l: [1], x: 1", "l: [1], x: 2", "l: [1], x: 2"]
