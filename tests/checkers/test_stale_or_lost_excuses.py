"""The conditions under which the missing value of an invalid run counts as only stale."""

import pytest

from harness.history.events import Ended, FinalBegan
from tests.support.health_runs import primaries, table
from tests.support.judged_runs import INVALID, HandMadeRun

STALE, LOST = "stale-read", "lost-write"


class RegisterRun(HandMadeRun):
    def read_from_primary(self, at, node, value):
        """Add a read that names no node, and that `node` serves."""
        self.operation(at, "read", [0, None], [0, value])
        self._operations[-1].node = node


def kill(began, node="n1"):
    return "kill", began, {"nodes": [node]}


# n1 acknowledges a write at 2 s, and a read at 5 s lacks it.
ROWS = table(
    nothing_happened=({}, STALE),
    a_final_read=({"final": 4999}, LOST),
    before_the_final_reads=({"final": 5002}, STALE),
    a_restart=({"fault": kill(3000)}, LOST),
    a_restart_at_the_write=({"fault": kill(2000)}, LOST),
    a_restart_before_the_write=({"fault": kill(1999)}, STALE),
    a_restart_at_the_read=({"fault": kill(5000)}, LOST),
    a_restart_after_the_read=({"fault": kill(5001)}, STALE),
    a_restart_of_another_node=({"fault": kill(3000, "n2")}, STALE),
    a_restart_of_only_the_reader=({"fault": kill(3000, "n2"), "reader": "n2"}, STALE),
    a_pause=({"fault": ("pause", 3000, {"node": "n1"})}, STALE),
    a_promotion=({"promoted": (3000, "n2"), "reader": "n2"}, LOST),
    a_promotion_of_another_node=({"promoted": (3000, "n2")}, STALE),
    the_value_returns=({"fault": kill(3000), "returns": True}, STALE),
)


@pytest.mark.parametrize(("row", "expected"), **ROWS)
def test_a_value_is_lost_only_if_the_run_shows_that_it_cannot_return(row, expected):
    run = RegisterRun(workload="register")
    run.operation(1000, "write", [0, 1])
    run.operation(2000, "write", [0, 2])
    run.read_from_primary(5000, row.get("reader", "n1"), 1)
    if row.get("returns"):
        run.operation(6000, "read", [0, None], [0, 2])
    if "fault" in row:
        kind, began, did = row["fault"]
        run.fault(kind, began, began + 1, **did)
    if "promoted" in row:
        run.event(9000, primaries(row["promoted"]))
    run.event(row.get("final", 8000), FinalBegan())
    run.event(9999, Ended())
    results = run.judge()
    assert results.exit_code == results.exit_codes()["linearizable"] == INVALID
    assert [each.id for each in results.violations if each.claim == "linearizable"] == [expected]
