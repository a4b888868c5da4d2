"""Isolation levels of transactions that delete keys and select ranges of keys."""

import json
import random
from collections import Counter
from collections.abc import Callable
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers import isolation
from harness.checkers.isolation import LEVELS
from harness.checkers.isolation.checker import Levels
from harness.cli import run_command
from harness.history import History, Op
from tests.checkers.isolation import brute_force_levels, delete_select_oracle
from tests.checkers.isolation.definitions import sequential_history
from tests.conftest import ROOT
from tests.support import exploration
from tests.support.exploration import seeds

BY_KEY = "strong-partition-serializable"  # this checker does not define this level for selects


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [exploration.seeds(120, 5000)], ids=["seeds"])
@pytest.mark.parametrize("selects", [False, True])
def test_levels_agree_with_their_definitions(seeds: range, selects: bool) -> None:
    verdicts: Counter[tuple[str, bool]] = Counter()
    for seed in seeds:
        ops = delete_select_oracle.generate(random.Random(seed), selects=selects)
        txns = delete_select_oracle.transactions(ops)
        levels = Levels(History(ops).pairs())
        for level in brute_force_levels.LEVELS if levels.committed else ():
            if selects and level == BY_KEY:
                continue
            expected = delete_select_oracle.holds(txns, level)
            found = levels.verdict(level).valid
            verdicts[level, expected] += 1
            # For strong-partition-serializable, the checker does not decide the order of several
            # deletes of one key.
            assert found is expected or (found == "unknown" and level == BY_KEY), (seed, level)
    assert min(verdicts["serializable", valid] for valid in (False, True)) > len(seeds) // 50
    assert verdicts["causal", False] > len(seeds) // 50


INSERT, REMOVE = ["w", 1, 5], ["delete", 1, None]
NONE: list[Any] = []


@pytest.mark.parametrize(
    ("asked", "found", "valid"),
    [
        ({}, NONE, False),
        ({}, [[1, 5]], True),
        ({"keys": [1, 1]}, NONE, False),
        ({"keys": [2, None]}, NONE, True),
        ({"keys": [None, 0]}, NONE, True),
        ({"keys": None, "values": [5, 5]}, NONE, False),
        ({"values": [6, None]}, NONE, True),
        ({"values": [None, 4]}, NONE, True),
        ({"values": [None, 5]}, [[1, 5]], True),
    ],
)
@pytest.mark.parametrize("deleted", [False, True])
def test_a_select_must_return_exactly_the_rows_in_its_range(
    asked: Any, found: Any, valid: bool, deleted: bool
) -> None:
    """This includes a key that was deleted and inserted again."""
    before = [[0, ["w", 1, 4]], [0, REMOVE]] if deleted else []
    recorded = sequential_history(*before, [0, INSERT], [1, ["select", asked, found]])
    assert isolation.check(recorded, "strict-serializable").valid is valid
    gone = sequential_history(*before, [0, INSERT], [0, REMOVE], [1, ["select", asked, found]])
    assert isolation.check(gone, "strict-serializable").valid is (found == NONE)


def test_a_delete_of_unknown_outcome_may_explain_a_missing_key() -> None:
    txns = [0, INSERT], [1, REMOVE], [2, ["r", 1, None]]
    assert (
        isolation.check(sequential_history(*txns, kinds={1: "info"}), "strict-serializable").valid
        is True
    )
    assert (
        isolation.check(sequential_history(*txns, kinds={1: "fail"}), "strict-serializable").valid
        is False
    )
    unread = sequential_history(*txns[:2], [2, ["r", 1, 5]], kinds={1: "info"})
    assert isolation.check(unread, "strict-serializable").valid is True


def test_a_phantom_breaks_serializability_but_not_repeatable_read() -> None:
    """Two transactions each select the table and miss the row that the other inserts."""
    steps = [[["select", {}, NONE], ["w", key, key]] for key in (1, 2)]
    ops = [(kind, p, txn_steps) for kind in ("invoke", "ok") for p, txn_steps in enumerate(steps)]
    recorded = History(
        Op(i, i, kind, p, "txn", txn_steps) for i, (kind, p, txn_steps) in enumerate(ops)
    )
    holds = {level for level in LEVELS if isolation.check(recorded, level).valid is True}
    assert {"repeatable-read", "strong-snapshot-isolation"} <= holds
    assert "serializable" not in holds


def map_integers(value: Any, change: Callable[[int], Any]) -> Any:
    """Return a copy of a nested value with `change` applied to every integer."""
    if isinstance(value, dict):
        return {name: map_integers(item, change) for name, item in value.items()}
    if isinstance(value, list):
        return [map_integers(item, change) for item in value]
    return change(value) if isinstance(value, int) else value


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        float,
        lambda n: float(n) if n % 2 else n,
        lambda n: n + 0.5,
        lambda n: n / 7,
        lambda n: n - 2.25,
        lambda n: (n - 2) << 61,
        lambda n: n << 1100,
        lambda n: n * Decimal("1e400"),
    ],
)
def test_verdicts_are_the_same_for_every_numeric_type(change: Callable[[int], Any]) -> None:
    """Keys, values and bounds are mapped to other numbers in the same order."""
    verdicts: Counter[Any] = Counter()
    for seed in exploration.seeds(45):
        ops = delete_select_oracle.generate(random.Random(seed), selects=True)
        mapped = [replace(op, value=map_integers(op.value, change)) for op in ops]
        for level in ("strict-serializable", "repeatable-read", "causal"):
            expected = isolation.check(History(ops), level).valid
            assert isolation.check(History(mapped), level).valid is expected, (seed, level)
            verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 5


def contended_history(seed: int) -> list[Op]:
    """Return a history of 20 concurrent clients that run atomic transactions on a few rows."""
    rng, state, values = random.Random(seed), dict[int, int](), count(1)
    running: dict[int, list[Any] | None] = {}
    ops: list[Op] = []
    while len(ops) < 1000 or running:
        client = rng.randrange(20)
        if client not in running:
            if len(ops) < 1000:
                running[client] = None
                ops.append(Op(len(ops), len(ops), "invoke", client, "txn", []))
        elif steps := running[client]:
            del running[client]
            ops.append(Op(len(ops), len(ops), "ok", client, "txn", steps))
        else:
            running[client] = steps = []
            for key in rng.sample(range(30), 4):
                if rng.random() < 0.5:
                    steps.append(["r", key, state.get(key)])
                elif rng.random() < 0.4:
                    steps.append(["delete", key, state.pop(key, None) and None])
                else:
                    state[key] = next(values)
                    steps.append(["w", key, state[key]])
    return ops


@pytest.mark.parametrize("level", ["serializable", "snapshot-isolation", "causal"])
def test_many_deletes_of_the_same_rows_are_decided(level: str) -> None:
    """Without the timestamps, there would be too many orders to search."""
    assert isolation.check(History(contended_history(1)), level).valid is True


def test_a_stale_read_of_a_missing_key_is_explained() -> None:
    recorded = sequential_history([0, INSERT], [0, REMOVE], [0, ["w", 1, 6]], [1, ["r", 1, None]])
    why = isolation.check(recorded, "strict-serializable").why
    assert "client 1 (event 6) did not find key 1, which client 0 (event 4) set to 6" in why


def test_an_explanation_does_not_blame_an_earlier_delete() -> None:
    txns = [0, REMOVE, ["r", 1, None], ["select", {"values": [6, None]}, NONE]], [1, INSERT]
    why = isolation.check(sequential_history(*txns, [2, ["r", 1, None]]), "strict-serializable").why
    assert "client 2 (event 4) did not find key 1, which client 1 (event 2) set to 5" in why


@pytest.mark.slow
@pytest.mark.parametrize("level", ["strict-serializable", "serializable", "causal"])
def test_the_reported_reads_suffice_to_violate_the_level(level: str) -> None:
    """The oracle gets only the reported transactions, stripped of their other reads."""
    checked = 0
    for seed in seeds(400):
        ops = delete_select_oracle.generate(random.Random(seed), selects=False)
        levels = Levels(History(ops).pairs())
        result = levels.check_level(level) if levels.committed else None
        if result is None or not result.reads:
            continue
        reported = [(read["operation"], read["key"], read["value"]) for read in result.reads]
        txns = [
            t._replace(steps=[s for s in t.steps if s[0] != "r" or (t.begin, *s[1:]) in reported])
            for t in delete_select_oracle.transactions(ops)
            if t.begin in result.operations
        ]
        assert not delete_select_oracle.holds(txns, level), seed
        checked += 1
    assert checked > 2


def test_a_stale_read_is_explained_among_many_deletes() -> None:
    deletes = [[6, ["delete", "y", None]] for _ in range(40)]
    txns = [3, ["w", "x", 1]], [1, ["r", "y", None], ["w", "x", 2]], [2, ["r", "x", 1]]
    result = Levels(sequential_history(*deletes, *txns).pairs()).check_level("strict-serializable")
    assert "client 2 (event 84) read 1 from x, which client 1 (event 82) had set" in result.why


def test_a_read_after_its_own_delete_is_explained() -> None:
    why = isolation.check(sequential_history([0, INSERT, REMOVE, ["r", 1, 5]]), "serializable").why
    assert "read 5 from key 1 after it had deleted it" in why


def test_an_initial_value_is_not_suggested_for_histories_with_selects(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.json"
    for step, advised in ((["r", 1, 7], True), (["select", {}, [[1, 7]]], False)):
        events = [
            {"type": kind, "process": 0, "f": "txn", "value": [step]} for kind in ("invoke", "ok")
        ]
        path.write_text("\n".join(map(json.dumps, events)))
        assert run_command(["check", str(path), "--model", "serializable"]) == (2 if advised else 1)
        assert ("--initial" in capsys.readouterr().out) is advised


@pytest.mark.parametrize(
    ("step", "error"),
    [
        (["delete", 1, 5], "is not a valid transaction step"),
        (["select", {"key": [1, 2]}, NONE], "is not a valid range of keys or values"),
        (["select", {"keys": [1]}, NONE], "is not a valid range of keys or values"),
        (["select", {"keys": ["a", "b"]}, NONE], "is not a valid range of keys or values"),
        (["select", {"keys": [1, 2]}, [[3, 1]]], "outside its range keys 1 to 2"),
        (["select", {}, [[3, 1], [3, 1]]], "returned the same key twice"),
        (["select", {}, [3]], "is not a valid select result"),
        (["select", 5, NONE], "is not a valid range of keys or values"),
        (["select", [["keys", [1, 2]]], NONE], "is not a valid range of keys or values"),
        (["select", {"keys": [True, 2]}, NONE], "is not a valid range of keys or values"),
        (["select", {}, None], "is not a valid select result"),
        (["select", {}, {"3": 10}], "is not a valid select result"),
    ],
)
def test_a_malformed_step_is_an_error(
    step: Any, error: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    recorded = sequential_history([0, step])
    with pytest.raises(ValueError, match=error):
        isolation.check(recorded, "serializable")
    path = tmp_path / "a.json"
    events = [{"type": op.type, "process": 0, "f": "txn", "value": op.value} for op in recorded]
    path.write_text("\n".join(map(json.dumps, events)))
    assert run_command(["check", str(path), "--model", "serializable"]) == 254
    assert error in capsys.readouterr().err


def test_a_select_that_returns_a_list_is_an_error() -> None:
    recorded = sequential_history([0, ["append", 1, 3]], [1, ["select", {}, [[1, [3]]]]])
    with pytest.raises(ValueError, match=r"returned the list 1, .* \(event 2\)"):
        isolation.check(recorded, "serializable")


@pytest.mark.parametrize("step", [["w", 1, None], REMOVE, ["select", {}, NONE]])
def test_deletes_and_selects_are_rejected_with_an_initial_value(step: Any) -> None:
    with pytest.raises(ValueError, match="not supported when keys have an initial value \\(0\\)"):
        Levels(sequential_history([0, step]).pairs(), 0)


@pytest.mark.parametrize("suffix", ["json", "edn"])
def test_deletes_and_selects_are_parsed_from_files(
    suffix: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A history gets the same verdict from a file as from objects in memory."""
    path = tmp_path / f"a.{suffix}"
    for seed in seeds(40):
        ops = delete_select_oracle.generate(random.Random(seed), selects=True)
        if not delete_select_oracle.has_evidence(ops):
            continue
        value = [
            {"type": op.type, "process": op.process, "f": "txn", "value": op.value} for op in ops
        ]
        text = "\n".join(map(json.dumps, value))
        if suffix == "edn":
            text = text.replace("null", "nil").replace('":', '"').replace('"keys"', ":keys")
            for name in ("type", "process", "f", "value", "values"):
                text = text.replace(f'"{name}"', f":{name}")
        path.write_text(text)
        expected = isolation.check(History(ops), "serializable").valid
        code = run_command(["check", str(path), "--model", "serializable"])
        assert code == {True: 0, False: 1, "unknown": 2}[expected], capsys.readouterr()


@pytest.mark.slow
def test_rows_with_repeated_values_get_the_verdict_of_the_oracle(tmp_path: Path) -> None:
    """A row is often deleted and then inserted again with the same value."""
    path = tmp_path / "a.json"
    codes: Counter[tuple[bool, int]] = Counter()
    for seed in seeds(150):
        ops = delete_select_oracle.generate(random.Random(seed), selects=True)
        mapped = [
            replace(op, value=map_integers(op.value, lambda n: n if n < 2 else 2 + n // 5))
            for op in ops
        ]
        value = [
            {"type": op.type, "process": op.process, "f": "txn", "value": op.value} for op in mapped
        ]
        path.write_text("\n".join(map(json.dumps, value)))
        txns = delete_select_oracle.transactions(mapped)
        if delete_select_oracle.has_evidence(mapped):
            code = run_command(["check", str(path), "--model", "strict-serializable"])
            codes[delete_select_oracle.holds(txns, "strict-serializable"), code] += 1
    assert {*codes} == {(True, 0), (False, 1)}, codes
    assert min(codes.values()) > 5


def test_the_example_in_the_manual_matches_the_output(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = (ROOT / "docs/reference/histories.md").read_text(encoding="utf-8")
    _, history, _, output, *_ = page.split("### Deletes and selects")[1].split("```")
    path = tmp_path / "rows.json"
    path.write_text(history.removeprefix("json"))
    assert run_command(["check", str(path), "--model", "serializable"]) == 1
    assert capsys.readouterr().out.replace(str(path), path.name) == output.split("\n", 2)[2]
    assert run_command(["check", str(path), "--model", "repeatable-read"]) == 0
