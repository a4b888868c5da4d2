"""Every hash slot has exactly one owner."""

from typing import Any

import pytest

from harness.checkers.replication.slots import SlotOwnership
from harness.history import History
from harness.history.events import SlotsRepaired, SlotsSeen, operations
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason

AGREED_OWNERS = {"n1": "0-99=s1 100-16383=s2", "n2": "0-99=s1 100-16383=s2"}


@pytest.mark.parametrize(
    ("seen", "valid", "why"),
    [
        ({"owners": AGREED_OWNERS}, True, "2 nodes agree on slot ownership: 0-99=s1 100-16383=s2"),
        ({"owners": AGREED_OWNERS | {"n2": "0-16383=s2"}}, False, "disagree on slot ownership"),
        ({"owners": AGREED_OWNERS, "unowned": 3}, False, "3 slots have no owner"),
        ({"owners": AGREED_OWNERS, "moving": ["0-99 of s1"]}, False, "still migrating: 0-99 of s1"),
        (
            {"owners": AGREED_OWNERS, "moving": ["0"], "by_hand": ["0"]},
            "unknown",
            "its own slot migrations",
        ),
        (
            {"owners": AGREED_OWNERS, "unowned": 3, "changes": 5},
            "unknown",
            "primaries changed 5 times",
        ),
        ({"owners": AGREED_OWNERS, "unowned": 3, "changes": 1}, False, "3 slots have no owner"),
        ({"owners": AGREED_OWNERS, "strays": {"n1": 2}, "changes": 5}, False, "n1 has 2"),
        (
            {"owners": AGREED_OWNERS, "strays": {"n1": 2}},
            False,
            "slots that other shards own: n1 has 2",
        ),
        (
            {"owners": AGREED_OWNERS, "strays": {"n1": None}},
            "unknown",
            "n1 did not report key counts",
        ),
        ({"owners": AGREED_OWNERS | {"n2": None}}, "unknown", "n2 did not report"),
    ],
)
def test_each_slot_assignment_gets_the_expected_verdict(
    seen: dict[str, Any], valid: object, why: str
) -> None:
    verdict = SlotOwnership().check(Recorded(History(operations(SlotsSeen(**seen), None, 0, 0))))
    assert verdict.valid == valid
    assert (Reason.NOT_RECOVERED in verdict.reasons) == (valid == "unknown" and "changes" in seen)
    assert why in verdict.why


def test_the_verdict_is_unknown_if_slot_ownership_was_not_recorded() -> None:
    assert SlotOwnership().check(Recorded(History([]))).valid == "unknown"


def test_slots_that_needed_a_manual_repair_are_a_violation() -> None:
    events = operations(SlotsSeen(owners=AGREED_OWNERS | {"n3": None}), None, 0, 0)
    repair = SlotsRepaired(since=73 * 10**9, until=79 * 10**9, slots=500, node="n2")
    events += operations(repair, None, 0, 2)
    repair = SlotsRepaired(since=90 * 10**9, until=96 * 10**9, slots=7, node="n1", known=True)
    events += operations(repair, None, 0, 4)
    verdict = SlotOwnership().check(Recorded(History(events)))
    assert verdict.valid is False
    assert "500 slots had no owner from 73.0 s" in verdict.why
    assert "assigned them to n2 at 79.0 s; n1 knew no owner for 7 slots" in verdict.why
