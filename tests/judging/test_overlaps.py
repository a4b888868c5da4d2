"""A warning names the faults that were planned to overlap, but never did."""

from types import SimpleNamespace

import pytest

from harness.judging.overlaps import missed_overlaps
from harness.spec import APPLICATION, Spec
from tests.support.fault_histories import ScriptedFault, with_faults
from tests.support.scripted_runs import fault


def cycle(began: int, **effect: int) -> list[ScriptedFault]:
    """Return a rewrite, and a power failure 200 ms later."""
    return [
        ScriptedFault("rewrite", began, began + 300, effect={"lingers_ms": 3000, **effect}),
        ScriptedFault("power", began + 200, began + 310),
    ]


@pytest.mark.parametrize(
    ("faults", "is_missed"),
    [
        (cycle(10, ended_after_ms=100), True),
        (cycle(10, ended_after_ms=0), True),
        (cycle(10, ended_after_ms=250), False),
        (cycle(10), False),
        (cycle(10, ended_after_ms=100) + cycle(500, ended_after_ms=250), False),
        ([ScriptedFault("pause", 10, 100), ScriptedFault("kill", 200, 300)], False),
        ([ScriptedFault("reset", 10, 300), ScriptedFault("kill", 200, 310)], False),
        ([ScriptedFault("restart", 10, 300), ScriptedFault("pause", 13, 310)], False),
        ([cycle(10, ended_after_ms=0)[0]._replace(effective=False), cycle(10)[1]], False),
        ([ScriptedFault("pause", 10, 300, skipped="no"), ScriptedFault("kill", 200, 310)], False),
    ],
)
def test_the_observed_end_decides(faults: list[ScriptedFault], is_missed: bool) -> None:
    plan = [fault(each.name, each.began / 1000, (each.healing or 0) / 1000) for each in faults]
    warnings = list(missed_overlaps(with_faults(*faults), SimpleNamespace(plan=plan, spec=Spec())))
    assert len(warnings) == is_missed
    assert all("rewrite was over before power began" in each for each in warnings)
    assert all("make rewrite last longer, or start power sooner" in each for each in warnings)


def test_requested_faults_were_not_planned_to_overlap() -> None:
    faults = cycle(10, ended_after_ms=100)
    plan = [fault(each.name, each.began / 1000, each.healing / 1000) for each in faults]
    record = SimpleNamespace(plan=plan, spec=Spec(workload=APPLICATION))
    assert list(missed_overlaps(with_faults(*faults), record)) == []
