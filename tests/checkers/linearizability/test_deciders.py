"""How keys are dispatched to the deciders, the algorithms that check linearizability."""

from __future__ import annotations

import importlib

import pytest

from harness.checkers.linearizability import deciders
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.outcome import Budget
from harness.checkers.linearizability.problem import Keys, Problem
from harness.models.containers import FifoQueue
from harness.models.counter import Counter
from harness.models.list_queue import ListQueue
from harness.models.register import Register


def queue(*values: int) -> list[Entry]:
    """Return sequential entries that enqueue all values and then dequeue them."""
    n = len(values)
    entries = [Entry("enqueue", v, True, 2 * i, 2 * i + 1) for i, v in enumerate(values)]
    return entries + [
        Entry("dequeue", v, True, 2 * i, 2 * i + 1) for i, v in enumerate(values, start=n)
    ]


def test_declined_keys_go_to_the_next_decider_and_keep_their_numbers() -> None:
    wrong = queue(5, 6)
    wrong[2], wrong[3] = wrong[3], wrong[2]  # reorders the list, but not the times
    keys = Keys([queue(1, 1), queue(1, 2), queue(3, 3, 4), wrong])
    outcomes = deciders.decide(Problem(keys, FifoQueue(), Budget()))
    assert [o.how for o in outcomes] == ["search", "fifo", "search", "fifo"]
    assert all(o.valid for o in outcomes)


def test_a_linearization_is_found_by_the_search_only() -> None:
    (outcome,) = deciders.decide(Problem(Keys([queue(1, 2)]), FifoQueue(), Budget(), orders=True))
    assert (outcome.how, outcome.order) == ("search", [0, 1, 2, 3])


def test_a_budget_for_the_rest_is_shorter_once_a_key_is_refuted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen = []

    def refutes(problem: Problem) -> deciders.OutcomesByKey:
        return {0: deciders.Outcome(False, "first")}

    def notes(problem: Problem) -> deciders.OutcomesByKey:
        seen.append((len(problem.keys), problem.budget.configurations))
        return dict(enumerate([deciders.Outcome(True, "last")] * len(problem.keys)))

    rows = deciders.Decider(object, refutes, work=1), deciders.Decider(object, notes)
    monkeypatch.setattr(deciders, "DECIDERS", rows)
    outcomes = deciders.decide(Problem(Keys([queue(1), queue(2)]), FifoQueue(), Budget()))
    assert [o.how for o in outcomes] == ["first", "last"]
    assert seen == [(1, deciders.FIRST_ROUND_CONFIGURATIONS)]


def test_the_search_is_not_shortened_for_a_model_that_no_decider_was_made_for(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A subclass may change `step`, so the decider of its base class does not apply."""

    class Own(ListQueue):
        pass

    seen = []

    def notes(problem: Problem) -> deciders.OutcomesByKey:
        seen.append(problem.budget.configurations)
        return {0: deciders.Outcome(True, "last")}

    rows = [*deciders.DECIDERS[:7], deciders.Decider(object, notes)]
    assert deciders.ListQueue in [row.of for row in rows]
    monkeypatch.setattr(deciders, "DECIDERS", rows)
    together = [
        Entry("push", v % 9, True, v, 100 + v) for v in range(2 * deciders.EASY_CONCURRENCY)
    ]
    for model in (Own(), ListQueue()):
        deciders.decide(Problem(Keys([together]), model, Budget()))
    whole, short = seen
    assert short < whole == Budget().configurations


def test_models_without_a_decider_of_their_own_are_searched() -> None:
    assert deciders.needs_search(Register())
    assert not deciders.needs_search(Counter())


def test_the_module_of_an_earlier_release_is_found() -> None:
    with pytest.deprecated_call():
        earlier = importlib.import_module("harness.checkers.linearizability.fast_paths")
    assert earlier.decide_keys is deciders.decide_keys
