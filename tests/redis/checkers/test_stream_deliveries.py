"""The `deliveries` check of stream entries: each type of violation, and valid histories."""

import re
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.recorded import Recorded
from harness.redis.checkers import stream_deliveries as claim
from harness.redis.checkers.stream_deliveries import PendingEntries
from tests.support.history_builders import Row, make_run_record, overlapping, sequential_history

HOLDERS = {"c0": "c0"}


def check_pending_entries(*rows: tuple) -> Verdict:
    return PendingEntries(HOLDERS.get).check(split_operation_names(sequential_history(*rows)))


def split_operation_names(run: Recorded) -> Recorded:
    """Return the run with each name such as "pop c0" split into `f` and its variant `how`."""
    ops = []
    for op in run.history:
        f, _, how = op.f.partition(" ")
        ops.append(replace(op, f=f, how=how or None))
    return Recorded(History(ops), make_run_record())


def claim_op(consumer: str, *, found: bool = True, type: str = "ok") -> tuple:
    return "claim", type, [0, [7, consumer, None]], [0, [7, consumer, found]]


def pending_query_op(consumer: str | None, times: int | None) -> tuple:
    """Return a query that reports the owner and the delivery count of entry 7."""
    return "look", "ok", [0, [7, None, None]], [0, [7, consumer, times]]


def final_pending_read(*entries: Any) -> tuple:
    return "kept", "ok", [0, None], [0, list(entries)]


POP = "pop c0", "ok", [0, None], [0, 7]
ACK = "ack", "ok", [0, 7], [0, [7, True]]


@pytest.mark.parametrize(
    "rows",
    [
        (
            POP,
            pending_query_op("c0", 1),
            claim_op("c2"),
            pending_query_op("c2", 2),
            final_pending_read(["c2", [7]]),
        ),
        (
            POP,
            claim_op("c2"),
            claim_op("c4"),
            pending_query_op("c4", 3),
            ACK,
            pending_query_op(None, None),
            final_pending_read(),
        ),
        (POP, claim_op("c2", type="info"), pending_query_op("c0", 1), pending_query_op("c2", 2)),
        (POP, claim_op("c2", type="fail"), claim_op("c4"), pending_query_op("c4", 2)),
        (
            ("pop c1", "ok", [0, None], [0, 7]),
            pending_query_op(None, None),
            (*POP[:3], [0, 8]),
            claim_op("c2"),
        ),
    ],
    ids=["claimed", "acknowledged", "perhaps claimed", "not claimed", "NOACK"],
)
def test_an_entry_is_pending_for_the_last_consumer_that_received_it(rows: Any) -> None:
    verdict = check_pending_entries(*rows)
    assert verdict.valid is not False, verdict.why


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ((POP, claim_op("c2"), pending_query_op("c0", 1)), claim.WRONG_CONSUMER),
        ((POP, claim_op("c2"), final_pending_read(["c0", [7]])), claim.WRONG_CONSUMER),
        ((POP, claim_op("c2"), ACK, pending_query_op("c2", 2)), claim.ENTRY_PENDING_AGAIN),
        ((POP, ACK, final_pending_read(["c0", [7]])), claim.ENTRY_PENDING_AGAIN),
        ((POP, claim_op("c2"), pending_query_op(None, None)), claim.ENTRY_NOT_PENDING),
        ((POP, claim_op("c2"), pending_query_op("c2", 1)), claim.WRONG_DELIVERY_COUNT),
        ((POP, claim_op("c2", found=False)), claim.CLAIM_REFUSED),
    ],
)
def test_each_violation_is_found(rows: Any, kind: str) -> None:
    verdict = check_pending_entries(*rows)
    assert verdict.valid is False
    assert verdict.evidence["violations"] == {kind: 1}
    assert len(re.findall("(although|after) client", verdict.why)) == 1


def test_a_query_concurrent_with_a_claim_may_return_either_owner() -> None:
    rows = [
        Row("pop c0", "ok", [0, None], [0, 7], 0, 1),
        Row("claim", "ok", [0, [7, "c2", None]], [0, [7, "c2", True]], 10, 20),
        Row("look", "ok", [0, [7, None, None]], [0, [7, "c0", 1]], 5, 15),
        Row("look", "ok", [0, [7, None, None]], [0, [7, "c2", 2]], 5, 15),
    ]
    assert PendingEntries(HOLDERS.get).check(split_operation_names(overlapping(rows))).valid is True


def test_runs_without_claim_operations_are_not_checked() -> None:
    verdict = check_pending_entries(POP, ACK)
    assert (verdict.valid, verdict.judged) == (UNKNOWN, False)
