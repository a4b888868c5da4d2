"""Which partitions split an application, how they are described, and how long they last."""

import random

import pytest

from harness.generators import NANOS, Context, Later
from harness.history import events
from harness.history.operations import NEMESIS, Op
from harness.history.record import Plan, PlannedFault
from harness.nemesis import grudges
from harness.nemesis.partition import Partition
from harness.plugins.applications.faults.sides import server_sides
from harness.plugins.applications.running.longer_partitions import application_schedule
from harness.spec import Spec

NODES = ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("grudge", "sides"),
    [
        (grudges.split(["n1", "n2"], ["n3", "a", "b"]), [["a", "b", "n3"], ["n1", "n2"]]),
        (grudges.split(["n1"], ["n3"]), None),  # n2 is a bridge
        (grudges.split(["az1"], NODES), None),
        (grudges.split(["n1"], ["n2"], ["n3"]), None),
        (grudges.one_way(["n1"], ["n2", "n3"]), None),
        (grudges.split(["n1/bus"], ["n2/bus", "n3/bus"]), None),
    ],
)
def test_only_a_split_of_all_nodes_in_two_has_sides(grudge, sides):
    assert server_sides(grudge, NODES) == sides


def test_the_sentence_names_the_processes_of_each_side():
    sides = [
        {"servers": ["n1", "sentinel1"], "processes": ["a.py (pid 7)"], "count": 1},
        {"servers": ["n2", "n3"], "processes": ["a.py (pid 8)"], "count": 3},
    ]
    grudge = grudges.as_json(grudges.split(*(side["servers"] for side in sides)))
    assert Partition.describe({"grudge": grudge, "sides": sides}).what == (
        "n1 and sentinel1 were partitioned from n2 and n3; a.py (pid 7) was with n1 and sentinel1, "
        "and a.py (pid 8) and 2 more on the other side"
    )


def step_times(spec, times, did):
    """Return when the partitions of a plan begin and end, if each records the details `did`."""
    faults = tuple(PlannedFault(fault="partition", at_s=a, until_s=b) for a, b in times)
    schedule, now, seen = application_schedule(spec, Plan(faults=faults)), 0, []
    while step := schedule.next(context := Context(now, 0, NEMESIS, random.Random(0), 1, 1, 1)):
        action, schedule = step
        if isinstance(action, Later):
            now = action.time
            continue
        seen.append(now / NANOS)
        value = {"did": did} if events.fault_of(action)[0] is events.FaultBegan else {}
        schedule = schedule.update(context, Op(0, now, "info", NEMESIS, action.f, value))
    return seen


@pytest.mark.parametrize(
    ("options", "did", "expected"),
    [
        ({"time_limit_s": 60}, {"sides": []}, [2, 12, 21, 31, 40, 50]),
        ({"time_limit_s": 30}, {"sides": []}, [2, 12, 21, 30]),
        ({"time_limit_s": 16}, {"sides": []}, [2, 10]),
        ({"time_limit_s": 30}, {"unsplit": "one-process"}, [2, 5, 14, 17, 26, 29]),
        ({"time_limit_s": 30, "hold_s": 3}, {"sides": []}, [2, 5, 14, 17, 26, 29]),
        ({"time_limit_s": 30, "plan": "plan.json"}, {"sides": []}, [2, 5, 14, 17, 26, 29]),
    ],
)
def test_a_generated_partition_lasts_longer_only_if_it_split(options, did, expected):
    spec = Spec(**options)
    assert step_times(spec, [(2, 5), (14, 17), (26, 29)], did) == expected
