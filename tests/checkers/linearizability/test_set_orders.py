"""The construction and verification of an order of a set's operations, without a general search."""

import random

import pytest

from harness.checkers.linearizability.checker import Budget, decide_by_key
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.set_snapshots import is_linearization
from harness.models.set import Set
from tests.support.brute_force import is_linearizable_by_brute_force
from tests.support.exploration import seeds

ADD = Entry("add", 1, True, 0, 3)
FOUND = Entry("contains", (1, True), True, 1, 4)
REMOVE = Entry("remove", (1, True), True, 2, 5)
EMPTY = Entry("size", 0, True, 6, 7)
ORDERS = {
    "legal": [ADD, FOUND, REMOVE, EMPTY],
    "incomplete": [ADD, FOUND, REMOVE],
    "against real time": [EMPTY, ADD, FOUND, REMOVE],
    "removes an absent element": [REMOVE, FOUND, ADD, EMPTY],
    "finds a removed element": [ADD, REMOVE, FOUND, EMPTY],
}


@pytest.mark.parametrize("name", ORDERS)
def test_only_a_legal_order_is_accepted(name):
    assert is_linearization(ORDERS[name], ORDERS["legal"]) is (name == "legal")


@pytest.mark.slow
def test_arbitrary_reads_of_all_members_agree_with_brute_force():
    for seed in seeds(600):
        rng = random.Random(seed)
        ops = [*(("add", n) for n in range(3)), *(("remove", (n, True)) for n in range(2))]
        ops += [("read", tuple(sorted(rng.sample(range(3), rng.randrange(4))))) for _ in range(3)]
        times = rng.sample(range(100), 2 * len(ops))
        entries = [Entry(*op, True, *sorted(times[2 * i : 2 * i + 2])) for i, op in enumerate(ops)]
        entries.sort(key=lambda each: each.call)
        found = decide_by_key({0: entries}, Set(), Budget())[0]
        assert found.valid is is_linearizable_by_brute_force(entries, Set()), seed


def test_a_slow_read_of_an_earlier_state_may_have_to_come_last():
    """The empty read matches the initial state, but fits only after both removals."""
    rows = [
        ("add", 0, 3, 8),
        ("read", (0, 1), 4, 93),
        ("add", 1, 16, 38),
        ("read", (), 24, 59),
        ("remove", (0, True), 36, 55),
        ("read", (0, 1), 39, 49),
        ("remove", (1, True), 43, 50),
    ]
    entries = [Entry(f, value, True, call, ret) for f, value, call, ret in rows]
    assert decide_by_key({0: entries}, Set(), Budget())[0].valid is True
