"""The native container algorithms on columns, compared with the general search."""

import random
from array import array
from collections.abc import Callable
from typing import Any
from unittest.mock import ANY

import pytest

from harness.checkers.linearizability.deciders import decide
from harness.checkers.linearizability.outcome import Budget
from harness.checkers.linearizability.problem import (
    ColumnarOperationsByKey,
    OperationsByKey,
    Problem,
)
from harness.checkers.linearizability.search import search
from harness.history import Op
from harness.history.columns import OPEN, columns_of
from harness.history.operations import Pair
from harness.models.containers import FifoQueue, PriorityQueue, Stack
from harness.native import _core
from tests.support.exploration import amount, random_for

MODELS = {"queue": FifoQueue, "stack": Stack, "priority": PriorityQueue}
VALUES: dict[str, Callable[[int], Any]] = {
    "integers": lambda n: (n - 500) * 10**15,
    "huge": lambda n: n << 62,
    "floats": lambda n: n / 4,
    "strings": str,
    "pairs": lambda n: [n % 3, n],
}


def random_pairs(rng: random.Random, model: Any, value_of: Callable[[int], Any], keys: int) -> Any:
    """Return a history with gaps in its positions, in which a removal may take a wrong value."""
    insert, remove = model.container_roles
    count, mistakes = rng.randint(4, 40), rng.choice([0, 0.15])
    fresh, contents = rng.sample(range(1000), count), [[] for _ in range(keys)]
    times, rows = [], []
    for i in range(count):
        key = rng.randrange(keys)
        inside, f, value, outcome = contents[key], remove, None, "ok"
        if rng.random() < 0.55:
            f, value = insert, value_of(fresh[i])
            outcome = rng.choices(["ok", "info", "fail"], [20, 1, 2])[0]
            inside += [] if outcome == "fail" else [value]
        elif inside:
            right = {FifoQueue: inside[0], Stack: inside[-1], PriorityQueue: min(inside)}
            value = rng.choice([*inside, None]) if rng.random() < mistakes else right[type(model)]
            inside[:] = [each for each in inside if each != value]
        rows.append((f, [key, value] if keys > 1 else value, outcome))
        times += [(i - 2 * rng.random(), i, 0), (i + 2 * rng.random(), i, 1)]
    stride = rng.choice([1, 1, 5])
    at = {(i, end): stride * rank for rank, (_, i, end) in enumerate(sorted(times))}
    pairs = [
        Pair(Op(at[i, 0], 0, "invoke", i, f, value), Op(at[i, 1], 0, outcome, i, f, value))
        for i, (f, value, outcome) in enumerate(rows)
    ]
    return sorted(pairs, key=lambda pair: pair.invoke.index)


@pytest.mark.slow
@pytest.mark.parametrize("values", VALUES)
@pytest.mark.parametrize("name", MODELS)
def test_container_algorithms_agree_with_the_search(name: str, values: str) -> None:
    model, rng, seen = MODELS[name](), random_for(f"{name} of {values}"), set()
    for _ in range(amount(60, 1500)):
        count = rng.choice([1, 3])
        pairs = random_pairs(rng, model, VALUES[values], count)
        keys = ColumnarOperationsByKey(columns_of(pairs, independent=count > 1))
        columns = *keys.times(), keys.key_numbers(), *keys.container_columns(model)
        found = [valid for valid, *_ in _core.containers(model.discipline, *columns, len(keys))]
        expected = search(Problem(keys, model, Budget(), zones=False))
        for valid, outcome in zip(found, expected, strict=True):
            assert outcome.valid is None or valid == outcome.valid, pairs
            seen.add(outcome.valid)
    assert seen >= {True, False}


@pytest.mark.parametrize("name", MODELS)
def test_the_reported_operations_are_a_violation_on_their_own(name: str) -> None:
    model, rng, refuted = MODELS[name](), random_for(f"reports of {name}"), 0
    for _ in range(amount(80, 3000)):
        keys = ColumnarOperationsByKey(columns_of(random_pairs(rng, model, int, 1)))
        for k, outcome in enumerate(decide(Problem(keys, model, Budget()))):
            if outcome.valid is False and outcome.how != "search":
                reported = OperationsByKey([[keys.of(k)[i] for i in outcome.core]])
                assert search(Problem(reported, model, Budget(), zones=False))[0].valid is False
                refuted += 1
    assert refuted > 10


@pytest.mark.parametrize("wrong", ["value", "empty"])
@pytest.mark.parametrize("name", MODELS)
def test_a_violation_in_a_full_container_is_reported_with_few_operations(
    name: str, wrong: str
) -> None:
    model, values = MODELS[name](), list(range(300))
    insert, remove = model.container_roles
    results: list[int | None] = [*(values[::-1] if name == "stack" else values)]
    results.insert(0, results.pop() if wrong == "value" else None)
    steps = [*((insert, value) for value in values), *((remove, value) for value in results)]
    pairs = [
        Pair(Op(2 * i, 0, "invoke", 0, f, value), Op(2 * i + 1, 0, "ok", 0, f, value))
        for i, (f, value) in enumerate(steps)
    ]
    (outcome,) = decide(Problem(ColumnarOperationsByKey(columns_of(pairs)), model, Budget()))
    assert outcome.valid is False
    assert len(outcome.core) == (4 if wrong == "value" else 3)


@pytest.mark.parametrize("keys", [1, 2])
@pytest.mark.parametrize("name", MODELS)
@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("+0 -0 -0", (0, "removed twice", [0, 1, 2])),
        ("-1 +0 -0 -0 -0", (0, "removed twice", [1, 2, 3])),
        ("+0 -0 -1", (0, "never inserted", [2])),
        ("+0 -0 -9", (0, "never inserted", [2])),
        ("-0 +0", (0, "removed before it was inserted", [0, 1])),
        ("+0 -0 -0 +0", (-1, "not unique", [])),
        ("+0? -0 -0?", (1, ANY, [])),
        ("+0 -1?", (1, ANY, [])),
    ],
)
def test_removals_are_paired_with_insertions(
    name: str, keys: int, steps: str, expected: tuple[object, ...]
) -> None:
    """A step inserts (+) or removes (-) a value, and ? marks a timeout."""
    ops = steps.split()
    call = array("q", range(0, 2 * len(ops), 2))
    ret = array("q", [OPEN if "?" in op else 2 * i + 1 for i, op in enumerate(ops)])
    kind, value = array("i", [op[0] == "-" for op in ops]), array("i", [int(op[1]) for op in ops])
    key = array("i", [0] * len(ops))
    found = _core.containers(MODELS[name]().discipline, call, ret, key, kind, value, keys)
    assert found[0][:3] == expected


def test_the_values_of_different_priority_queues_need_not_be_comparable() -> None:
    pairs = [
        Pair(Op(2 * i, 0, "invoke", 0, "insert", value), Op(2 * i + 1, 0, "ok", 0, "insert", value))
        for i, value in enumerate([[0, "b"], [1, 7], [0, "a"], [1, 9]])
    ]
    keys = ColumnarOperationsByKey(columns_of(pairs, independent=True))
    assert list(keys.container_columns(PriorityQueue())[1]) == [1, 0, 0, 1]


@pytest.mark.parametrize("bits", [4, 20, 63])
@pytest.mark.parametrize("outliers", [[], [-(2**63), 2**63 - 1]])
def test_ranks_follow_the_sorted_order(bits: int, outliers: list[int]) -> None:
    rng = random_for("ranks")
    values = list({rng.randrange(-(2**bits), 2**bits) for _ in range(3000)} | {*outliers})
    rng.shuffle(values)
    rank_of = {value: rank for rank, value in enumerate(sorted(values))}
    assert list(array("i", _core.ranks(array("q", values)))) == [rank_of[v] for v in values]
    assert list(array("i", _core.ranks(array("q", sorted(values))))) == list(range(len(values)))
