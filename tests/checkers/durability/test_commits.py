"""Finding the final reads that lack acknowledged commits."""

import pytest

from harness.checkers.durability.commits import DurableCommits
from harness.history import History, Op, events
from harness.history.recorded import Recorded


@pytest.mark.parametrize(
    ("outcome", "final", "stale"),
    [("info", [1], 0), ("info", [], 0), ("ok", [1], 0), ("ok", [], 1)],
)
def test_only_an_acknowledged_append_makes_a_final_read_stale(outcome, final, stale):
    ops = [
        Op(0, 0, "invoke", 0, "txn", [["append", "k", 1]]),
        Op(0, 1, outcome, 0, "txn", [["append", "k", 1]]),
        *events.operations(events.FinalBegan(), None, 0, 2),
        Op(0, 3, "invoke", 1, "txn", [["r", "k", None]]),
        Op(0, 4, "ok", 1, "txn", [["r", "k", final]]),
    ]
    for index, op in enumerate(ops):
        op.index = index
    check = DurableCommits(lambda pair: pair.value)
    assert len(check.stale_reads(Recorded(History(ops)))) == stale
