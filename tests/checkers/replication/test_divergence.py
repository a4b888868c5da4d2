"""The replica comparison when the primary has none of the run's keys."""

import pytest

from harness.checkers.replication.divergence import ConsumersMatchPrimary, ReplicasMatchPrimary
from harness.history.events import ReplicasCompared
from harness.history.operations import History, Op
from harness.history.recorded import Recorded
from tests.support.timelines import timeline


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


@pytest.mark.parametrize(
    ("checker", "seen", "valid", "is_required"),
    [
        (ReplicasMatchPrimary, {"gone": ["n2"]}, "unknown", False),
        (ReplicasMatchPrimary, {"replicas": ["n2"], "late": 1, "late_ms": 2000}, True, True),
        (ConsumersMatchPrimary, {"groups": 1, "consumers_count": 1}, False, False),
    ],
)
def test_tolerated_results_do_not_fail_a_run(checker, seen, valid, is_required) -> None:
    verdict = checker().check(timeline((1, ReplicasCompared(keys=1, held=1, looks=1, **seen))))
    assert (verdict.valid, verdict.judged) == (valid, is_required)
