"""The Python checker that confirms each violation of the native checker, and explains it."""

import random
from itertools import product

import pytest

from harness.checkers.isolation import search
from harness.checkers.isolation.checker import Levels
from harness.history import History, Op
from tests.checkers.isolation import brute_force_levels, stores
from tests.support.exploration import seeds

pytestmark = pytest.mark.slow
SEARCHED = ("serializable", "snapshot-isolation")
LINKS = [*product("ab", "cd"), *product("cd", "ab")]


def forks(without=None) -> History:
    """Return a history in which every order of the writes to x and y produces a long fork.

    Transactions a and b write x, and c and d write y. The reader of each value also observes both
    writers of the other key. Omitting one such (writer, reader) link makes one order possible.
    """
    keys = dict(zip("abcd", "xxyy", strict=True))
    txns = [[["w", key, name], ["w", name, 1]] for name, key in keys.items()]
    for name, key in keys.items():
        seen = [["r", a, 1] for a, b in LINKS if b == name and (a, b) != without]
        txns.append([["r", key, name], *seen])
    events = product(("invoke", "ok"), enumerate(txns))
    return History(Op(i, i, kind, n, "txn", steps) for i, (kind, (n, steps)) in enumerate(events))


def in_python(history: History, level: str):
    pairs = list(history.pairs())
    return Levels(pairs)._excerpt_checker(range(len(pairs))).check_level(level).valid


@pytest.mark.parametrize("level", SEARCHED)
@pytest.mark.parametrize("without", [None, *LINKS], ids=str)
def test_a_violation_needs_every_version_order_to_fail(level, without):
    history, valid = forks(without), without is not None
    assert in_python(history, level) is valid
    assert Levels(history.pairs()).verdict(level).valid is valid


@pytest.mark.parametrize("limit", ["MAX_BRANCHES", "MAX_TRANSACTIONS"])
def test_an_exhausted_search_is_unknown(limit, monkeypatch):
    monkeypatch.setattr(search, limit, 0)
    assert in_python(forks(), "serializable") == "unknown"


def test_the_python_checker_agrees_with_brute_force():
    for seed in seeds(150):
        history = History(stores.generate(random.Random(seed)))
        txns = brute_force_levels.transactions(history)
        for level in (*SEARCHED, "strict-serializable", "strong-snapshot-isolation"):
            assert in_python(history, level) is brute_force_levels.holds(txns, level), (seed, level)
