"""The `deliveries` check of stream entries: each type of violation, and valid histories."""

from __future__ import annotations

import re
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history import History
from harness.history.recorded import Recorded
from harness.redis.checkers import stream_deliveries as claim
from harness.redis.checkers.stream_deliveries import PendingEntries
from tests.support.claims import Row, overlapping, record, sequential_history

HOLDERS = {"c0": "c0"}


def judge(*rows: tuple) -> Verdict:
    return PendingEntries(HOLDERS.get).check(named(sequential_history(*rows)))


def named(made: Recorded) -> Recorded:
    """Return the run with each operation name such as "pop c0" split into `f` and `how`."""
    ops = []
    for op in made.history:
        f, _, how = op.f.partition(" ")
        ops.append(replace(op, f=f, how=how or None))
    return Recorded(History(ops), record())


def claimed(consumer: str, *, found: bool = True, type: str = "ok") -> tuple:
    return "claim", type, [0, [7, consumer, None]], [0, [7, consumer, found]]


def look(consumer: str | None, times: int | None) -> tuple:
    """Return a query that reports the owner and the delivery count of entry 7."""
    return "look", "ok", [0, [7, None, None]], [0, [7, consumer, times]]


def kept(*entries: Any) -> tuple:
    return "kept", "ok", [0, None], [0, list(entries)]


GOT = "pop c0", "ok", [0, None], [0, 7]
ACK = "ack", "ok", [0, 7], [0, [7, True]]


@pytest.mark.parametrize(
    "rows",
    [
        (GOT, look("c0", 1), claimed("c2"), look("c2", 2), kept(["c2", [7]])),
        (GOT, claimed("c2"), claimed("c4"), look("c4", 3), ACK, look(None, None), kept()),
        (GOT, claimed("c2", type="info"), look("c0", 1), look("c2", 2)),
        (GOT, claimed("c2", type="fail"), claimed("c4"), look("c4", 2)),
        (("pop c1", "ok", [0, None], [0, 7]), look(None, None), (*GOT[:3], [0, 8]), claimed("c2")),
    ],
    ids=["claimed", "acknowledged", "perhaps claimed", "not claimed", "NOACK"],
)
def test_an_entry_is_pending_for_the_last_one_that_took_it(rows: Any) -> None:
    verdict = judge(*rows)
    assert verdict.valid is not False, verdict.why


@pytest.mark.parametrize(
    ("rows", "kind"),
    [
        ((GOT, claimed("c2"), look("c0", 1)), claim.ELSEWHERE),
        ((GOT, claimed("c2"), kept(["c0", [7]])), claim.ELSEWHERE),
        ((GOT, claimed("c2"), ACK, look("c2", 2)), claim.AGAIN),
        ((GOT, ACK, kept(["c0", [7]])), claim.AGAIN),
        ((GOT, claimed("c2"), look(None, None)), claim.GONE),
        ((GOT, claimed("c2"), look("c2", 1)), claim.TIMES),
        ((GOT, claimed("c2", found=False)), claim.REFUSED),
    ],
)
def test_each_violation_is_found(rows: Any, kind: str) -> None:
    verdict = judge(*rows)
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
    assert PendingEntries(HOLDERS.get).check(named(overlapping(rows))).valid is True


def test_runs_without_claims_are_not_judged_by_them() -> None:
    verdict = judge(GOT, ACK)
    assert (verdict.valid, verdict.judged) == (UNKNOWN, False)
