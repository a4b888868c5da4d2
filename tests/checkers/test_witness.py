"""Counterexamples of all checkers share one format, and survive being stored as JSON."""

from typing import Any

import msgspec

from harness.checkers import consistency, isolation
from harness.checkers.isolation.analysis import analyze_history
from harness.checkers.isolation.excerpt_checker import ExcerptChecker
from harness.checkers.linearizability import check
from harness.checkers.verdict import Verdict
from harness.checkers.witness import Witness, witnesses
from harness.history import History, Op
from harness.models.register import Register


def make_history(*operations: tuple[int, str, Any]) -> History:
    """Return a sequential history of successful operations (process, f, value)."""
    built_history = History()
    for process, f, value in operations:
        for kind in ("invoke", "ok"):
            built_history.append(
                Op(len(built_history), len(built_history), kind, process, f, value)
            )
    return built_history


def round_trip_witnesses(verdict: Verdict) -> list[Witness]:
    """Encode a verdict's evidence as JSON, decode it, and return its counterexamples."""
    return witnesses(msgspec.json.decode(msgspec.json.encode(verdict.evidence)))


WRITE_SKEW = make_history(
    (0, "txn", [["r", "x", None], ["w", "y", 1]]), (1, "txn", [["r", "y", None], ["w", "x", 2]])
)


def test_a_witness_of_isolation_has_the_edges_of_its_cycle() -> None:
    (witness,) = round_trip_witnesses(isolation.check(WRITE_SKEW, "strict-serializable"))
    assert witness.operations == [0, 2]
    befores, afters = zip(*((edge.before, edge.after) for edge in witness.edges), strict=True)
    assert sorted(befores) == sorted(afters)
    assert all(edge.why for edge in witness.edges)
    checked = ExcerptChecker(analyze_history(WRITE_SKEW.pairs()), timed=True).check_level(
        "strict-serializable"
    )
    assert {edge.kind for edge in checked.cycle} == {"rw"}


def test_linearizability_witness_has_orders_and_round_trips_unchanged() -> None:
    verdict = check(make_history((0, "write", 1), (0, "write", 2), (1, "read", 1)), Register())
    (witness,) = round_trip_witnesses(verdict)
    assert witness.as_json() == verdict.evidence["witnesses"][0]
    assert witness.sentence == verdict.why
    assert set(witness.orders[0].order) < set(witness.operations)


def test_consistency_witness_lists_its_operations() -> None:
    built_history = make_history((0, "write", 1), (0, "write", 2), (1, "read", 2), (1, "read", 1))
    (witness,) = round_trip_witnesses(consistency.check(built_history, "causal"))
    assert 6 in witness.operations  # the read of the overwritten value


def test_a_valid_history_has_no_witness() -> None:
    assert (
        round_trip_witnesses(check(make_history((0, "write", 1), (1, "read", 1)), Register())) == []
    )
