"""Counterexamples of all checkers share one format, and survive being stored as JSON."""

from __future__ import annotations

from typing import Any

import msgspec

from harness.checkers import consistency, isolation
from harness.checkers.isolation.checker import ExcerptChecker
from harness.checkers.isolation.observed import observe
from harness.checkers.linearizability import check
from harness.checkers.verdict import Verdict
from harness.checkers.witness import Witness, witnesses
from harness.history import History, Op
from harness.models.register import Register


def history(*operations: tuple[int, str, Any]) -> History:
    """Return a sequential history of successful operations (process, f, value)."""
    made = History()
    for process, f, value in operations:
        for kind in ("invoke", "ok"):
            made.append(Op(len(made), len(made), kind, process, f, value))
    return made


def stored(verdict: Verdict) -> list[Witness]:
    """Encode a verdict's evidence as JSON, decode it, and return its counterexamples."""
    return witnesses(msgspec.json.decode(msgspec.json.encode(verdict.evidence)))


SKEW = history(
    (0, "txn", [["r", "x", None], ["w", "y", 1]]), (1, "txn", [["r", "y", None], ["w", "x", 2]])
)  # fmt: skip


def test_a_witness_of_isolation_has_the_edges_of_its_cycle() -> None:
    (witness,) = stored(isolation.check(SKEW, "strict-serializable"))
    assert witness.operations == [0, 2]
    befores, afters = zip(*((edge.before, edge.after) for edge in witness.edges), strict=True)
    assert sorted(befores) == sorted(afters)
    assert all(edge.why for edge in witness.edges)
    judged = ExcerptChecker(observe(SKEW.pairs()), timed=True).check_level("strict-serializable")
    assert {edge.kind for edge in judged.cycle} == {"rw"}


def test_a_witness_of_linearizability_has_orders_and_stands_as_it_was_in_evidence() -> None:
    verdict = check(history((0, "write", 1), (0, "write", 2), (1, "read", 1)), Register())
    (witness,) = stored(verdict)
    assert witness.as_json() == verdict.evidence["witnesses"][0]
    assert witness.sentence == verdict.why
    assert set(witness.orders[0].order) < set(witness.operations)


def test_a_witness_of_a_model_of_consistency_names_its_operations() -> None:
    made = history((0, "write", 1), (0, "write", 2), (1, "read", 2), (1, "read", 1))
    (witness,) = stored(consistency.check(made, "causal"))
    assert 6 in witness.operations  # the read of the overwritten value


def test_a_valid_history_has_no_witness() -> None:
    assert stored(check(history((0, "write", 1), (1, "read", 1)), Register())) == []
