"""The facts that explain an isolation anomaly are true of the history, and contradict each
other.
"""

import random
from collections import Counter
from functools import partial
from typing import Any

import pytest

from harness.checkers.consistency.checker import Sessions
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.explanations import MAX_CLAUSES
from harness.history import History, Op
from harness.history.columns import freeze
from harness.native import _core
from tests.checkers.isolation import delete_select_oracle, stores
from tests.checkers.isolation.cycle_verifier import CycleVerifier
from tests.checkers.isolation.explanation_verifier import ExplanationVerifier, transactions
from tests.support import exploration
from tests.support.exploration import seeds

Steps = list[list[Any]]


HISTORIES = (
    stores.generate_long,
    stores.generate,
    partial(delete_select_oracle.generate, selects=False),
    partial(delete_select_oracle.generate, selects=True),
)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(300, 3000)], ids=["seeds"])
def test_explanations_are_true_and_cycles_prove_the_violation(seeds: range) -> None:
    anomaly_counts: Counter[str] = Counter()
    clauses = 0
    for seed in seeds:
        rng = random.Random(seed)
        history = History(HISTORIES[seed % 4](rng))
        levels, clause_checker = Levels(history.pairs()), ExplanationVerifier(history)
        for level in LEVELS if levels.committed else ():
            result = levels.check_and_name(level)
            if result.valid is False:
                assert result.why.count("; ") < MAX_CLAUSES
                clause_checker.check(result.why.partition(": ")[2])
                if result.cycle:
                    cycle = [edge.as_json() for edge in result.cycle]
                    CycleVerifier(level, transactions(history)).check(cycle)
                anomaly_counts[result.name] += 1
        clauses += clause_checker.checked
    assert anomaly_counts.keys() >= {
        "G1a",
        "lost-update",
        "G-single",
        "G2-item",
        "G-single-process",
    }
    assert clauses > 2 * len(seeds)


RING = [[["r", f"a{i}", None], ["w", f"a{(i + 1) % 5}", 1]] for i in range(5)]


@pytest.mark.parametrize(
    ("level", "pair", "others"),
    [
        ("strict-serializable", [[["w", "x", 1]], [["r", "x", None]]], []),
        ("strict-serializable", [[["w", "x", 2]], [["r", "x", 1]]], [[["w", "x", 1]]]),
        ("strict-serializable", [[["r", "x", 1]], [["w", "x", 1]]], []),
        ("strong-session-serializable", [[["w", "x", 1]], [["r", "x", None]]], []),
        ("serializable", [[["w", "x", 1], ["w", "y", 1]], [["r", "x", 1], ["r", "y", None]]], []),
        (
            "serializable",
            [[["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 1]]],
            [],
        ),
        (
            "serializable",
            [[["append", "l", 1], ["append", "m", 1]], [["append", "l", 2], ["r", "m", []]]],
            [[["r", "l", [1, 2]]]],
        ),
    ],
    ids=["stale", "replaced", "early", "session", "read-skew", "write-skew", "appends"],
)
def test_a_two_transaction_cycle_is_preferred_to_a_longer_cycle(
    level: str, pair: list[Steps], others: list[Steps]
) -> None:
    """The history begins with `RING`, a cycle of five transactions."""
    events = [(kind, i, steps) for kind in ("invoke", "ok") for i, steps in enumerate(RING)]
    events += [(kind, 5, steps) for steps in (*others, *pair) for kind in ("invoke", "ok")]
    history = History(
        Op(i, i, kind, who, "txn", txn_steps) for i, (kind, who, txn_steps) in enumerate(events)
    )
    found = Levels(history.pairs()).check_and_name(level)
    assert len(found.cycle) == 2, found.why
    shown = {at for edge in found.cycle for at in edge.operations}
    assert shown == {len(events) - 4, len(events) - 2}
    core = _core.Transactions(history.pairs(), False, True, None, freeze)
    last = len(RING) + len(others) + 1
    assert {*core.pair(LEVELS[level].kinds, False)} == {last - 1, last}


LONG_CYCLE = 12451606  # a seed whose causal cycle is described edge by edge


def random_operations(rng: random.Random) -> list[tuple[int, str, str, Any]]:
    """Return (process, f, key, value) tuples on a register and a list; reads may be stale."""
    register: list[Any] = [None]
    elements: list[int] = []
    ops: list[tuple[int, str, str, Any]] = []
    for value in range(1, rng.choice((6, 12, 30))):
        process = rng.randrange(4)
        match rng.randrange(4):
            case 0:
                register.append(value)
                ops.append((process, "write", "x", value))
            case 1:
                elements.append(value)
                ops.append((process, "append", "y", value))
            case 2:
                ops.append((process, "read", "x", rng.choice(register)))
            case 3:
                ops.append((process, "read", "y", elements[: rng.randint(0, len(elements))]))
    return ops


@pytest.mark.slow
def test_explanations_of_consistency_violations_are_true() -> None:
    violations: Counter[str] = Counter()
    for seed in (*seeds(200), LONG_CYCLE):
        events = [
            (kind, *fields)
            for fields in random_operations(random.Random(seed))
            for kind in ("invoke", "ok")
        ]
        single = History(
            Op(i, i, kind, who, f, [key, value])
            for i, (kind, who, f, key, value) in enumerate(events)
        )
        steps = {"read": "r", "write": "w", "append": "append"}
        clauses = ExplanationVerifier(
            Op(i, i, kind, who, "txn", [[steps[f], key, value]])
            for i, (kind, who, f, key, value) in enumerate(events)
        )
        sessions = Sessions(single.pairs(), keyed=True)
        for model in ("sequential", "causal-convergence", "causal"):
            result = sessions.judge(model)
            if result.valid is False:
                clauses.check(result.why)
                violations[model] += 1
    assert min(violations.values()) > 50
