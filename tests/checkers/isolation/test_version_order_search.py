"""The native search for a version order: saturation, counterexamples and the work limit."""

import random
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from harness.checkers.history_files.check import HistoryFileOptions, check_file
from harness.checkers.history_files.model_matching import check_all
from harness.checkers.isolation import LEVELS, checker
from harness.checkers.isolation.checker import MAX_WORK, Levels
from harness.checkers.isolation.levels import forbidden_anomalies
from harness.history import History, Op
from harness.history.columns import freeze
from harness.native import _core
from tests.checkers.isolation import brute_force_levels, delete_select_oracle, stores
from tests.support.exploration import seeds

SEARCHED_LEVELS = (
    "serializable",
    "snapshot-isolation",
    "strong-session-serializable",
    "strong-session-snapshot-isolation",
)
SessionSteps = tuple[int, list[list[Any]]]  # a transaction: its session and its steps


def blind_writes(
    rng: random.Random, count: int, *, sessions: int, keys: int, stale: float = 0
) -> list[SessionSteps]:
    """Return a serial execution, grouped by session so that it does not reveal its order.

    Args:
        stale: The share of transactions that read an older state.
    """
    states, txns = [dict[int, int]()], []
    for i in range(count):
        seen = rng.choice(states[-6:]) if rng.random() < stale else states[-1]
        steps: list[list[Any]] = [
            ["r", key, seen.get(key)] if rng.random() < 0.5 else ["w", key, i + 1]
            for key in rng.sample(range(keys), 4)
        ]
        states.append(states[-1] | {key: value for f, key, value in steps if f == "w"})
        txns.append((rng.randrange(sessions), steps))
    return sorted(txns, key=lambda txn: txn[0])


def as_history(txns: list[SessionSteps]) -> History:
    events = [(kind, *txn) for txn in txns for kind in ("invoke", "ok")]
    return History(Op(i, i, kind, who, "txn", steps) for i, (kind, who, steps) in enumerate(events))


def saturated_verdicts(history: History, initial: int | None = None) -> dict[str, bool | None]:
    """Return the verdicts of a search that saturates first, and verify its counterexamples."""
    core, found = _core.Transactions(history.pairs(), False, False, initial, freeze), {}
    for name in SEARCHED_LEVELS:
        if forbidden_anomalies(name) & core.anomalies().keys():
            continue
        search = LEVELS[name].kinds, LEVELS[name].snapshots, MAX_WORK
        found[name], counterexample, _ = core.execution(*search, saturate=True)
        if found[name] is False:
            assert core.excerpt(core.with_readers(counterexample)).execution(*search)[0] is False
    return found


@pytest.mark.slow
def test_saturation_agrees_with_brute_force() -> None:
    verdicts = Counter[bool | None]()
    for seed in seeds(300):
        rng = random.Random(seed)
        oracle: Any = brute_force_levels
        if seed % 3 == 0:
            history = History(stores.generate(rng))
        elif seed % 3 == 1:
            history = as_history(blind_writes(rng, 6, sessions=4, keys=5, stale=0.4))
        else:
            oracle = delete_select_oracle
            history = History(oracle.generate(rng, selects=False))
        for level, valid in saturated_verdicts(history).items():
            assert valid is oracle.holds(oracle.transactions(history), level), (seed, level)
            verdicts[valid] += 1
    assert min(verdicts[True], verdicts[False]) > 10


@pytest.mark.slow
def test_saturation_agrees_with_the_direct_search_on_longer_histories() -> None:
    verdicts = Counter[bool | None]()
    for seed in seeds(60):
        rng = random.Random(seed)
        sessions, keys = rng.choice((5, 30, 1000)), rng.choice((6, 12, 24))
        history = as_history(blind_writes(rng, 150, sessions=sessions, keys=keys, stale=0.03))
        levels = Levels(history.pairs(), timed=False)
        for level, valid in saturated_verdicts(history).items():
            assert valid is levels.holds(level), (seed, level)
            verdicts[valid] += 1
    assert min(verdicts[True], verdicts[False]) > 10


def with_few_values(txns: list[SessionSteps], count: int) -> list[SessionSteps]:
    """Map the values to 0 .. `count` - 1, where 0 is also the initial value."""
    return [(who, [[f, k, (v or 0) % count] for f, k, v in steps]) for who, steps in txns]


@pytest.mark.slow
def test_discarding_candidates_keeps_executions_and_justifies_violations() -> None:
    violations = 0
    for seed in seeds(40):
        rng = random.Random(seed)
        sessions, values = rng.choice((2, 4)), rng.choice((5, 12))
        serial = with_few_values(blind_writes(rng, 40, sessions=sessions, keys=12), values)
        assert {*saturated_verdicts(as_history(serial), 0).values()} == {True}, seed
        stale = blind_writes(rng, 40, sessions=sessions, keys=12, stale=0.1)
        verdicts = saturated_verdicts(as_history(with_few_values(stale, values)), 0)
        # Merging values only adds candidates, so it cannot introduce a violation.
        for level, valid in saturated_verdicts(as_history(stale)).items():
            assert verdicts[level] or not valid, (seed, level)
        violations += [*verdicts.values()].count(False)
    assert violations > 10


def test_read_committed_needs_no_search_over_repeated_values() -> None:
    # Each transaction reads a value that only later ones write, until the last breaks the chain.
    chain: list[SessionSteps] = [(i, [["r", i // 2 + 1, 1], ["w", i // 2, 1]]) for i in range(2000)]
    for last, valid in (([["w", 1000, 1]], True), ([["r", 0, 1], ["w", 1000, 1]], False)):
        history = as_history([*chain, (2000, [*last])])
        assert Levels(history.pairs(), timed=False).holds("read-committed", 0) is valid


@pytest.mark.slow
def test_hot_keys_without_sessions_need_a_small_part_of_the_work_limit() -> None:
    history = as_history(blind_writes(random.Random(1), 3000, sessions=10**9, keys=10))
    assert Levels(history.pairs(), timed=False).holds("serializable", MAX_WORK // 20) is True


@pytest.mark.parametrize("model", ["serializable", "all"])
def test_a_time_limit_replaces_the_work_limit(
    model: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "history.txt"
    txns = blind_writes(random.Random(1), 300, sessions=10**6, keys=20)
    path.write_text(
        "".join(
            f"{f}({key},{value or 0},{session},{i})\n"
            for i, (session, steps) in enumerate(txns)
            for f, key, value in steps
        )
    )
    monkeypatch.setattr(checker, "MAX_WORK", 100)
    check = check_all if model == "all" else check_file
    for seconds, valid in ((None, "unknown"), (600, True)):
        assert check(path, HistoryFileOptions(model=model, seconds=seconds)).verdict.valid == valid
