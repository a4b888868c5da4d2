"""The explanations of small violations must be true of the history in every detail."""

import re
from typing import Any

import pytest

from harness.checkers import consistency, isolation
from harness.checkers.linearizability.checker import check
from harness.checkers.verdict import Verdict
from harness.history import History, Op
from harness.registry import load


def check_operations(model: str, *operations: tuple[Any, ...]) -> Verdict:
    """Check a sequential history of operations (process, f, value[, outcome]) against a model."""
    built_history = History()
    for process, f, value, *outcome in operations:
        reads = f in ("read", "pop", "size")
        for kind in ("invoke", *(outcome or ["ok"])):
            op_value = None if kind == "invoke" and reads else value
            built_history.append(
                Op(len(built_history), len(built_history), kind, process, f, op_value)
            )
    if model in consistency.MODELS and operations[0][1] != "txn":
        return consistency.check(built_history, model)
    if model in isolation.LEVELS:
        return isolation.check(built_history, model)
    return check(built_history, load("harness.models", model)())


def txn(process: int, *steps: list[Any]) -> tuple[int, str, list[Any]]:
    return process, "txn", list(steps)


INDETERMINATE_CAS_CHAIN = (0, "cas", [1, 2], "info"), (1, "cas", [2, 3], "info")
CHAINED_TRANSACTIONS = (
    txn(0, ["r", "x", None], ["w", "x", 1], ["r", "y", None], ["w", "y", 1]),
    txn(1, ["r", "x", 1], ["w", "x", 2]),
)
UNRELATED_APPENDS = [txn(0, ["append", "y", i]) for i in range(30)]


@pytest.mark.parametrize(
    ("model", "operations", "why"),
    [
        # The client that read 3 saw the effect of both compare-and-set operations.
        (
            "monotonic-reads",
            [(2, "write", 1), *INDETERMINATE_CAS_CHAIN, (3, "read", 3), (3, "read", 1)],
            "client 3 read 1 from the object after it had read 3",
        ),
        (
            "causal",
            [*INDETERMINATE_CAS_CHAIN, (2, "read", 3)],
            "read 1 from the object, which was never written",
        ),
        (
            "set",
            [(0, "add", 1), (1, "read", [1, 1]), (1, "size", 1)],
            r"client 1 read \[1, 1\] at event 2, which has 1 twice",
        ),
        (
            "serializable",
            [*CHAINED_TRANSACTIONS, txn(2, ["r", "x", 2], ["r", "y", None])],
            r"client 2 \(event 4\) read nothing from y, which client 0 \(event 0\) set to 1",
        ),
        (
            "causal",
            [*CHAINED_TRANSACTIONS, txn(0, ["r", "x", 2], ["r", "y", None])],
            "read nothing from y, which the same client had set to 1 before, at event 0",
        ),
        (
            "read-uncommitted",
            [
                txn(0, ["append", "x", 1], ["append", "y", 1]),
                txn(1, ["append", "x", 2], ["append", "y", 2]),
                txn(2, ["r", "x", [1, 2]], ["r", "y", [2, 1]]),
            ],
            r"appended 1 to x, .* ahead of 2, .*; client 1 .* appended 2 to y, .* ahead of 1,",
        ),
        (
            "read-atomic",
            [
                txn(0, ["w", "x", 1], ["w", "y", 1]),
                txn(1, ["w", "x", 2], ["w", "y", 2]),
                txn(2, ["r", "x", 1], ["r", "y", 2]),
            ],
            r"\(event 4\) read 1 from x and 2 from y, but client 0 \(event 0\) set them "
            r"to 1 and 1, "
            r"and client 1 \(event 2\) to 2 and 2;",
        ),
        (
            "register",
            [(0, "read", 1), (1, "write", 1)],
            "client 0 read 1 at event 0, before client 1 began to write it at event 2",
        ),
        # The later write is part of these two counterexamples.
        (
            "register",
            [(0, "write", 2), (1, "read", 1), (2, "write", 1), (3, "read", 1)],
            "client 1 read 1 at event 2, before client 2 began to write it at event 4",
        ),
        (
            "set",
            [(0, "add", 2), (1, "read", [1, 2]), (2, "add", 1)],
            "at event 2, with 1, before client 2 began to write it at event 4",
        ),
        (
            "cas-register",
            [(0, "read", 7), (1, "cas", [7, 8], "info")],
            "client 0 read 7 at event 0, a value that was never written",
        ),
        (
            "writes-follow-reads",
            [
                (0, "append", 1),
                (1, "read", [1]),
                (1, "append", 2),
                (2, "read", [1, 2]),
                (2, "append", 3),
                (3, "read", [2, 3]),
            ],
            "without 1, which client 1 had seen before it appended 2",
        ),
        # The explanation mentions the order within a client only once.
        (
            "strong-session-serializable",
            [
                txn(1, ["append", "x", 1]),
                txn(1, ["append", "x", 2]),
                txn(0, ["r", "x", [1, 2]]),
                *UNRELATED_APPENDS,
                txn(0, ["r", "x", [1]]),
            ],
            r"^(?!(.*executed them in that order){2})",
        ),
        # The anomaly is named by checking weaker levels: `serializable` holds here.
        (
            "causal",
            [
                txn(0, ["r", "x", None], ["w", "x", 1]),
                txn(0, ["r", "x", 1], ["w", "x", 2]),
                txn(0, ["r", "x", 1]),
            ],
            r"not causal \(G-single-process, stale read\)",
        ),
        (
            "strict-serializable",
            [txn(1, ["w", "y", 1]), txn(0, ["w", "y", 2]), txn(0, ["r", "y", 1])],
            r"\(G-single-realtime, .*strongest level known to hold is strong-session-serializable",
        ),
    ],
    ids=[
        "swaps",
        "swaps-of-nothing",
        "twice",
        "stale",
        "stale-in-process",
        "two-keys",
        "halves",
        "future",
        "future-overwrite",
        "future-element",
        "never-written",
        "follows",
        "process",
        "name-process",
        "name-realtime",
    ],
)
def test_small_violation_is_explained_accurately(
    model: str, operations: list[tuple[Any, ...]], why: str
) -> None:
    verdict = check_operations(model, *operations)
    assert verdict.valid is False, verdict.why
    assert re.search(why, verdict.why), verdict.why


def test_counterexample_omits_irrelevant_pops_of_an_empty_queue() -> None:
    polls = [(0, "pop", None) for _ in range(200)]
    pushes = [(1, "push", 1), (2, "pop", None, "info"), (1, "push", 2)]
    (witness,) = check_operations("list-queue", *polls, *pushes, (3, "pop", None)).evidence[
        "witnesses"
    ]
    assert witness["words"] == [
        "event 400 to event 401: client 1 pushed 1",
        "from event 402: client 2 popped an unknown value, with unknown outcome",
        "event 404 to event 405: client 1 pushed 2",
        "event 406 to event 407: client 3 popped nothing",
    ]


def test_a_prefix_keeps_the_order_in_which_operations_returned() -> None:
    verdict = check_operations("text", (0, "append", "b"), (0, "append", "c"), (0, "get", "b"))
    (prefix,) = verdict.evidence["witnesses"][0]["prefixes"]
    assert prefix["words"].startswith("client 0 appended b, client 0 appended c; cannot be")


@pytest.mark.parametrize(
    ("reads", "name"),
    [([[162]], "lost write"), ([[]], "stale read"), ([[], [11, 162]], "stale read")],
)
def test_an_append_is_lost_if_reads_return_only_later_appends(reads: list[Any], name: str) -> None:
    appends = [txn(0, ["append", "x", 11]), txn(1, ["append", "x", 162])]
    later = [txn(2, ["r", "x", each]) for each in reads]
    verdict = check_operations("strict-serializable", *appends, *later)
    assert f"(G-single-realtime, {name})" in verdict.why
