"""The summary timeline at the top of a report."""

import pytest

from harness.history import NEMESIS, History, Op
from harness.history.events import Primaries, operations
from harness.history.recorded import Recorded
from harness.report.timeline import timeline

MS = 1_000_000


@pytest.mark.parametrize(
    ("fault", "did", "terms"),
    [
        ("kill", {"node": "n1"}, 2),
        ("power", {"nodes": ["n2", "n1"]}, 2),
        ("kill", {"node": "n2"}, 1),
        ("pause", {"node": "n1"}, 1),
    ],
)
def test_a_node_is_not_primary_while_its_process_is_down(
    fault: str, did: dict[str, object], terms: int
) -> None:
    history = History(
        [
            Op(0, 0, "invoke", 0, "write", 1),
            Op(1, 1 * MS, "ok", 0, "write", 1),
            Op(2, 20 * MS, "invoke", NEMESIS, f"start-{fault}", {"number": 1}),
            Op(3, 20 * MS, "info", NEMESIS, f"start-{fault}", {"did": did}),
            Op(4, 60 * MS, "invoke", NEMESIS, f"stop-{fault}", {"number": 1}),
            Op(5, 60 * MS, "info", NEMESIS, f"stop-{fault}", {"effective": True, "effect": {}}),
        ]
    )
    history.extend(operations(Primaries(changes=[(0, "s1", "n1")]), None, len(history), 100 * MS))
    primary = timeline(Recorded(history), None).lines[0]
    assert [piece.label for piece in primary.pieces] == ["n1"] * terms
    assert sum(piece.width for piece in primary.pieces) == pytest.approx(60 if terms == 2 else 100)
