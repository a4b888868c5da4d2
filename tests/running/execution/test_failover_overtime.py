"""Overtime stops provoking a failover only after one that the check `fails-over` counts."""

from types import SimpleNamespace

import pytest

from harness.history.events import FaultBegan, FaultEnded, operations
from harness.nemesis import catalogue
from harness.running.execution.failover_overtime import FailoverGoal
from tests.support.history_builders import MS
from tests.support.replicated_runs import change, replicated_run

KILL = ("kill", 1000, 5000)


@pytest.mark.parametrize(
    ("faults", "at", "is_automatic"),
    [
        pytest.param([KILL], 2000, True, id="during a fault"),
        pytest.param([KILL], 999, False, id="before the fault"),
        pytest.param([KILL], 5001, False, id="after healing"),
        pytest.param([("failover", 1900, 2100)], 2000, False, id="requested"),
        pytest.param([KILL, ("failover", 1900, 2100)], 2000, False, id="requested during a fault"),
        pytest.param([KILL, ("failover", 1100, 1900)], 2000, True, id="after an earlier request"),
    ],
)
def test_the_goal_and_the_check_count_the_same_failovers(faults, at, is_automatic):
    routes = SimpleNamespace(changes=[(0, "s1", "n1"), (at * MS, "s1", "n2")])
    kinds = [catalogue.fault(kind) for kind, _, _ in faults]
    goal = FailoverGoal(SimpleNamespace(faults=kinds, primaries=routes))
    run = replicated_run(primaries=((0, "n1"), (at, "n2")))
    change(run, "asked", fails_over=True)
    for number, (kind, began, healed) in enumerate(faults):
        run.fault(kind, began, healed, node="n1")
        ended = FaultEnded(fault=kind, number=number)
        for time, event in ((began, FaultBegan(fault=kind, number=number)), (healed, ended)):
            for op in operations(event, None, 0, time * MS):
                goal.update(op)
    assert goal.is_reached == is_automatic
    assert run.judge().claims["fails-over"].occasions == int(is_automatic)
