"""Histories that write a value more than once, compared with brute force."""

import json
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.consistency import MODELS
from harness.checkers.consistency.checker import RepeatedValueSessions, Sessions
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.analysis import parse_transaction
from harness.checkers.isolation.levels import forbidden_anomalies
from harness.checkers.isolation.repeated_values import RepeatedLevels, make_unique
from harness.checkers.verdict import UNKNOWN
from harness.cli import run_command
from harness.history.recorded import Recorded
from tests.checkers.consistency import random_histories
from tests.checkers.isolation.definitions import Txn, generate_transactions, history, holds
from tests.support.histories.files import jsonl, txn

ORACLE_LEVELS = [level for level in LEVELS if level not in ("read-uncommitted", "repeatable-read")]


def merge_congruent(value: Any, modulus: int) -> Any:
    """Return `value` with each integer reduced by `modulus`, so that unique values repeat."""
    if isinstance(value, list):
        return [merge_congruent(each, modulus) for each in value]
    return value % modulus if isinstance(value, int) else value


def with_steps(t: Txn, steps: list[Any]) -> Txn:
    return replace(t, steps=steps, final={}, appends={})


def possible_unique_histories(transactions: Sequence[Txn], modulus: int) -> Iterator[list[Txn]]:
    """Yield each history with these unique writes that is identical modulo `modulus`.

    The histories differ in which of the congruent writes each read returns.
    """
    writes = [step for t in transactions for step in t.steps if step[0] != "r"]

    def choices(key: str, value: Any) -> list[Any]:
        if isinstance(value, list):
            return [list(each) for each in product(*(choices(key, v) for v in value))]
        same = [
            v for _, k, v in writes if k == key and v % modulus == merge_congruent(value, modulus)
        ]
        return same or [value]

    def variants(t: Txn) -> list[Txn]:
        steps = [
            [(f, key, v) for v in (choices(key, value) if f == "r" else [value])]
            for f, key, value in t.steps
        ]
        return [with_steps(t, list(each)) for each in product(*steps)]

    for each in product(*(variants(t) if t.kind == "ok" else [t] for t in transactions)):
        yield list(each)


def compare_with_brute_force(seeds: range) -> Counter[Any]:
    verdicts: Counter[Any] = Counter()
    for seed in seeds:
        rng = random.Random(seed)
        unique, modulus = generate_transactions(rng), rng.choice((2, 3, 10))
        repeated = [
            with_steps(t, [(f, key, merge_congruent(v, modulus)) for f, key, v in t.steps])
            for t in unique
        ]
        recorded = [parse_transaction(p, grouped=False) for p in Recorded(history(repeated)).pairs]
        both = make_unique(recorded, None)
        levels = RepeatedLevels(both, None, timed=True, why="repeated")
        for level in rng.sample(ORACLE_LEVELS, 3):
            verdict = levels.verdict(level)
            json.dumps(verdict.evidence)
            verdicts[verdict.valid] += 1
            if verdict.valid == UNKNOWN:
                assert both.certain != both.guessed or not levels.committed, (seed, level)
            else:
                expected = any(
                    holds(level, each) for each in possible_unique_histories(unique, modulus)
                )
                assert verdict.valid == expected, (seed, level)
    return verdicts


@pytest.mark.slow
def test_definite_verdicts_agree_with_brute_force() -> None:
    verdicts = compare_with_brute_force(range(150))
    assert all(verdicts[valid] for valid in (True, False, UNKNOWN))


def compare_consistency_models(seeds: range) -> Counter[Any]:
    verdicts: Counter[Any] = Counter()
    for seed in seeds:
        ops = random_histories.generate(seed)
        unique = Sessions(Recorded(ops).pairs, keyed=True).check_all_models()
        for op in ops:
            op.value = [op.value[0], merge_congruent(op.value[1], 2 + seed % 4)]
        repeated = RepeatedValueSessions(
            Recorded(ops).pairs, keyed=True, initial=None, why="repeated"
        )
        for model in MODELS:
            valid = repeated.judge(model).valid
            verdicts[valid] += 1
            assert valid is not False or unique[model].valid is False, (seed, model)
    return verdicts


def test_merging_values_never_breaks_a_consistency_model() -> None:
    verdicts = compare_consistency_models(range(100))
    assert verdicts[True] > 0
    assert verdicts[False] > 0


def check_file(path: Path, level: str, capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    run_command(["check", "--json", "--model", level, str(path)])
    return json.loads(capsys.readouterr().out)


UPDATE = (["r", "x", 10], ["w", "x", 11])


@pytest.mark.parametrize("timed", [True, False])
def test_a_lost_update_is_found_if_both_write_the_same_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], timed: bool
) -> None:
    path = tmp_path / "h.json"
    lines = jsonl(txn(0, ["w", "x", 10]), txn(1, *UPDATE), txn(2, *UPDATE), txn(3, ["r", "x", 11]))
    path.write_text("\n".join(lines.splitlines() if timed else lines.splitlines()[1::2]))
    for level in [
        "all",
        *(name for name, definition in LEVELS.items() if timed or not definition.timed),
    ]:
        found = check_file(path, level, capsys)
        if level == "all" or "lost-update" in forbidden_anomalies(level):
            assert (found["verdict"], found["witnesses"][0]["id"]) == ("invalid", "lost-update")
        else:
            assert found["verdict"] == "valid", level


def test_no_update_is_lost_if_the_value_that_both_read_was_written_twice(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "h.json"
    write = ["w", "x", 10]
    path.write_text(jsonl(txn(0, write), txn(1, write), txn(2, *UPDATE), txn(3, *UPDATE)))
    assert check_file(path, "serializable", capsys)["verdict"] != "invalid"
    assert check_file(path, "strict-serializable", capsys)["verdict"] == "invalid"
