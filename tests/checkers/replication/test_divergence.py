"""The replica comparison when the primary has none of the run's keys."""

from __future__ import annotations

import pytest

from harness.checkers.replication.divergence import ReplicasMatchPrimary
from harness.history.operations import History, Op
from harness.history.recorded import Recorded


@pytest.mark.parametrize(
    ("events", "is_checked"), [(["compared"], True), (["traffic", "compared"], False)]
)
def test_an_empty_comparison_is_excused_only_for_application_traffic(
    events: list[str], is_checked: bool
) -> None:
    values = {"traffic": {"commands": 2}, "compared": {"keys": 2, "held": 0, "replicas": ["n2"]}}
    history = History()
    for i, name in enumerate(events):
        history.append(Op(2 * i, i, "invoke", "nemesis", name))
        history.append(Op(2 * i + 1, i, "info", "nemesis", name, values[name]))
    assert ReplicasMatchPrimary().check(Recorded(history)).judged is is_checked
