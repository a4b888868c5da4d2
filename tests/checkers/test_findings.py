"""The messages and tables of operations with which checkers report violations."""

from collections import Counter

import pytest

from harness.checkers.finding_table import TableBuilder
from harness.checkers.findings import DETAILED_FINDINGS, Findings, format_violation_count
from harness.history import History, Op
from harness.history.event_types.mismatches import Mismatch
from harness.history.events import NodeRole, RolesSeen, operations
from harness.history.recorded import Recorded
from harness.violations import TYPES


@pytest.mark.parametrize(
    ("count", "kind", "expected_text"),
    [
        (2, "acknowledged writes are lost", "2 acknowledged writes are lost"),
        (1, "acknowledged writes are lost", "1 acknowledged write is lost"),
        (
            1,
            "replies contradict the others",
            ("1 reply is inconsistent with the other recorded commands"),
        ),
        (
            1,
            "reads were answered by a node that had been replaced",
            "1 stale read was served by an old primary after a failover",
        ),
        (1, "took effect twice", "1 call took effect twice"),
    ],
)
def test_a_single_violation_is_reported_in_the_singular(
    count: int, kind: str, expected_text: str
) -> None:
    assert format_violation_count(count, kind) == expected_text


def test_the_primary_is_named_only_in_rows_of_a_replaced_node() -> None:
    """A new primary replies before a poll sees its role, and must not be shown as replaced."""
    second = 10**9
    seen = [("n1", 0, "primary"), ("n2", 0, "replica"), ("n2", 5, "primary")]
    roles = [NodeRole(since=at * second, node=node, role=role) for node, at, role in seen]
    rows = [("invoke", 4900, "n2"), ("ok", 4950, "n2"), ("invoke", 7000, "n1"), ("ok", 7001, "n1")]
    history = History(
        Op(i, ms * 10**6, type, 0, "read", 1, node=node if type == "ok" else None)
        for i, (type, ms, node) in enumerate(rows)
    )
    for op in operations(RolesSeen(changes=roles), None, len(history), 9 * second):
        history.append(op)
    recorded = Recorded(history)
    table_rows = TableBuilder(recorded).rows([(pair, "read") for pair in recorded.pairs])
    assert [row.outcome for row in table_rows] == ["succeeded", "succeeded; the primary was n2"]


def test_a_rare_cause_is_stored_after_a_frequent_one_has_reached_the_limit() -> None:
    limit = DETAILED_FINDINGS.get()
    findings = Findings(Recorded(History()))
    mismatch = Mismatch(comparison="aof", aspect="", actual="Bad format")
    fields = {"mismatch": mismatch, "copy": "AOF", "after": "", "replays": ""}
    for time, cause in enumerate(["frequent"] * (2 * limit) + ["rare"]):
        findings.report(TYPES["saved-data-unloadable"], time=time, cause=cause, **fields)
    causes = [each["cause"] for each in findings.verdict({}).evidence["findings"]]
    assert Counter(causes) == {"frequent": limit, "rare": 1}
