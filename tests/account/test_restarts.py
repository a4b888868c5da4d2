"""When a fault may have restarted a process, and whether it certainly did. Times are in ms."""

import pytest

from harness.account.restarts import possible_restarts
from harness.history import History, Op
from harness.history.events import FaultBegan, FaultEnded
from harness.history.recorded import Recorded
from tests.support.health_runs import roles
from tests.support.history_builders import MS, make_run_record
from tests.support.judged_runs import END_MS
from tests.support.replicated_runs import recorded_on_shards
from tests.support.short_runs import event, fault, table

COMMANDS = {"mine": "begin=true;heal=true;probe=true"}


def on_n1(kind, began=1000, healed=2000, **fields):
    return fault(kind, began, healed, node="n1", **fields)


def failing(at, what):
    return lambda run: run.event(at, what, "refused")


def restarts(steps):
    return possible_restarts(recorded_on_shards(steps, fault_commands=COMMANDS))


@table(
    "steps, expected",
    {
        "a pause": ([on_n1("pause")], []),
        "a kill": ([on_n1("kill")], [("n1", 1000, 2000, True)]),
        "it had no effect": ([on_n1("kill", effective=False)], [("n1", 1000, 2000, False)]),
        "its victim is unknown": ([fault("kill", 1000, 2000)], [(None, 1000, 2000, False)]),
        "it was never healed": ([on_n1("kill", healed=None)], [("n1", 1000, END_MS, True)]),
        "its healing failed": (
            [on_n1("kill", healed=None), failing(2000, FaultEnded(fault="kill", number=0))],
            [("n1", 1000, 1000, True)],
        ),
        "its injection failed": (
            [failing(1000, FaultBegan(fault="kill", did={"node": "n1"}))],
            [("n1", END_MS, 1000, False)],
        ),
        "an immediate restart": ([on_n1("restart")], [("n1", 1000, 1000, True)]),
        "a pod may stop until the healing": ([on_n1("delete-pod")], [("n1", 2000, 1000, True)]),
        "so may an upgraded node": ([on_n1("upgrade")], [("n1", 2000, 1000, False)]),
        "the healing kills": ([on_n1("cut-and-kill")], [("n1", 2000, 2000, False)]),
        "that healing never came": (
            [on_n1("cut-and-kill", healed=None)],
            [("n1", END_MS, 1000, False)],
        ),
        "a dead process starts once": (
            [on_n1("kill"), on_n1("kill", 1500, 3000)],
            [("n1", 1000, 2000, True)],
        ),
        "a kill before the healing kills": (
            [on_n1("cut-and-kill"), on_n1("kill", 1500, 1600)],
            [("n1", 2000, 2000, False), ("n1", 1500, 1600, True)],
        ),
        "another node is killed meanwhile": (
            [on_n1("kill"), fault("kill", 1500, 3000, node="n2")],
            [("n1", 1000, 2000, True), ("n2", 1500, 3000, True)],
        ),
        "a full disk may stop it again": (
            [on_n1("kill"), on_n1("full-disk", 1500, 3000)],
            [("n1", 1000, 2000, True), ("n1", 3000, 1500, False)],
        ),
        "a user's fault": ([fault("mine", 1000, 2000)], [(None, 2000, 1000, False)]),
        "the polls show its victim": (
            [
                fault("mine", 1000, 2000),
                event(
                    60_000, roles((500, "n3", None), (1500, "n1", None), (1500, "n2", "replica"))
                ),
            ],
            [("n1", 2000, 1000, False)],
        ),
    },
)
def test_bounds(steps, expected):
    """Each restart is given as its node, latest stop, earliest return and certainty."""
    found = [(e.node, e.stopped // MS, e.returned // MS, e.is_certain) for e in restarts(steps)]
    assert found == expected


def test_a_power_failure_outweighs_the_kill_that_it_overlaps():
    (restart,) = restarts([on_n1("kill"), on_n1("power", 1500, 3000)])
    assert restart.fault.fault == "power"


@pytest.mark.parametrize("kind", ["kill", "power", "cut-and-kill"])
def test_a_restart_is_named_by_the_time_at_which_the_process_returns(kind):
    assert [str(each) for each in restarts([on_n1(kind)])] == ["the restart of n1 at 2.000 s"]


def test_a_kill_whose_injection_never_ended_may_not_have_stopped_the_node():
    history = recorded_on_shards([on_n1("kill", healed=None)]).history
    invoked = next(op.index for op in history if op.f == "start-kill")
    later = Op(invoked + 1, 5000 * MS, "invoke", 0, "read", [0, None])
    (restart,) = possible_restarts(
        Recorded(History([*[*history][: invoked + 1], later]), make_run_record())
    )
    assert (restart.stopped, restart.returned) == (5000 * MS, 1000 * MS)
