"""Isolation levels that are decided from the time order, when few reads reveal the version
order.
"""

import itertools
import random
from collections import Counter

import pytest

from harness.checkers.isolation import checker
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import LEVELS
from harness.history.operations import History, Op
from tests.checkers.isolation import brute_force_levels, stores
from tests.support.exploration import amount, seeds


def hot_rows_history(count: int) -> History:
    """Return the transactions of eight clients on a correct store, with many deletes.

    A transaction takes effect some time after its invocation, so the recorded order is not serial.
    """
    rng, state = random.Random(1), dict[int, int]()
    events: list[tuple[str, int, list]] = []
    running: dict[int, list] = {}
    values = itertools.count(1)
    while count or running:
        client = rng.randrange(8)
        if running.get(client):
            events.append(("ok", client, running.pop(client)))
        elif client in running:
            steps = running[client]
            for _ in range(rng.randint(1, 4)):
                key, roll = rng.randrange(20), rng.random()
                if roll < 0.3:
                    steps.append(["delete", key, None])
                    state.pop(key, None)
                elif roll < 0.6:
                    state[key] = next(values)
                    steps.append(["w", key, state[key]])
                else:
                    steps.append(["r", key, state.get(key)])
        elif count:
            count -= 1
            running[client] = []
            events.append(("invoke", client, running[client]))
    return History(Op(at, at, kind, i, "txn", steps) for at, (kind, i, steps) in enumerate(events))


@pytest.mark.parametrize("level", ["causal", "read-atomic", "snapshot-isolation", "serializable"])
def test_a_level_holds_if_a_stronger_level_is_easier_to_prove(level: str) -> None:
    levels = Levels(hot_rows_history(amount(600, 3000)).pairs())
    assert not levels._serial_levels
    assert levels.holds(level) is True
    assert levels.holds("strict-serializable") is True


@pytest.mark.slow
def test_real_time_order_helps_to_decide_untimed_levels(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The checker assumes real-time order as a hint, even for levels that do not require it.

    Transactions that contradict real-time order are exempt from the hint. Violations of the level
    that remain are still found.
    """
    decide, whole = checker._run_native_checker, set[int]()

    def limited(core: object, level: str, work: int) -> checker.Contradiction:
        if id(core) in whole and not LEVELS[level].timed:
            return checker.Contradiction(undecided="too much work")
        return decide(core, level, work)

    monkeypatch.setattr(checker, "_run_native_checker", limited)
    monkeypatch.setattr(Levels, "_serial_levels", ())
    monkeypatch.setattr(Levels, "_nearly_serial_levels", ())
    monkeypatch.setattr(Levels, "_suspect_excerpt", None)
    found = Counter[object]()
    for seed in seeds(300):
        history = History(stores.generate(random.Random(seed)))
        levels = Levels(history.pairs())
        whole = {id(levels._core)}
        for level in () if levels.anomalies else ("serializable", "snapshot-isolation"):
            valid = levels.holds(level)
            found[valid] += 1
            assert valid in (
                brute_force_levels.holds(brute_force_levels.transactions(history), level),
                "unknown",
            ), (seed, level)
    assert min(found[True], found[False]) > 10
