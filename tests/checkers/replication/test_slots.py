"""Every hash slot has exactly one owner."""

from __future__ import annotations

from typing import Any

import pytest

from harness.checkers.replication.slots import SlotOwnership
from harness.history import History
from harness.history.events import SlotsRepaired, SlotsSeen, operations
from harness.history.recorded import Recorded

SAME = {"n1": "0-99=s1 100-16383=s2", "n2": "0-99=s1 100-16383=s2"}


@pytest.mark.parametrize(
    ("seen", "valid", "why"),
    [
        ({"owners": SAME}, True, "2 nodes agree on slot ownership: 0-99=s1 100-16383=s2"),
        ({"owners": SAME | {"n2": "0-16383=s2"}}, False, "disagree on slot ownership"),
        ({"owners": SAME, "unowned": 3}, False, "3 slots have no owner"),
        ({"owners": SAME, "moving": ["0-99 of s1"]}, False, "still migrating: 0-99 of s1"),
        ({"owners": SAME, "moving": ["0"], "by_hand": ["0"]}, "unknown", "its own slot migrations"),
        ({"owners": SAME, "unowned": 3, "changes": 5}, "unknown", "primaries changed 5 times"),
        ({"owners": SAME, "unowned": 3, "changes": 1}, False, "3 slots have no owner"),
        ({"owners": SAME, "strays": {"n1": 2}, "changes": 5}, False, "n1 has 2"),
        ({"owners": SAME, "strays": {"n1": 2}}, False, "slots that other shards own: n1 has 2"),
        ({"owners": SAME, "strays": {"n1": None}}, "unknown", "n1 did not report key counts"),
        ({"owners": SAME | {"n2": None}}, "unknown", "n2 did not report"),
    ],
)
def test_the_verdict(seen: dict[str, Any], valid: object, why: str) -> None:
    verdict = SlotOwnership().check(Recorded(History(operations(SlotsSeen(**seen), None, 0, 0))))
    assert verdict.valid == valid
    assert why in verdict.why


def test_without_an_event_it_is_unknown() -> None:
    assert SlotOwnership().check(Recorded(History([]))).valid == "unknown"


def test_slots_that_an_operator_had_to_give_an_owner_are_a_violation() -> None:
    events = operations(SlotsSeen(owners=SAME | {"n3": None}), None, 0, 0)
    repair = SlotsRepaired(since=73 * 10**9, until=79 * 10**9, slots=500, node="n2")
    events += operations(repair, None, 0, 2)
    repair = SlotsRepaired(since=90 * 10**9, until=96 * 10**9, slots=7, node="n1", known=True)
    events += operations(repair, None, 0, 4)
    verdict = SlotOwnership().check(Recorded(History(events)))
    assert verdict.valid is False
    assert "500 slots had no owner from 73.0 s" in verdict.why
    assert "assigned them to n2 at 79.0 s; n1 knew no owner for 7 slots" in verdict.why
