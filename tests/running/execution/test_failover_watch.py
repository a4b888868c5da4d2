"""The intervals in which a database could have replaced its primary."""

import asyncio
import itertools
from types import SimpleNamespace
from unittest import mock

import pytest

from harness.db import Database, Features
from harness.history.event_types.elections import FailoverPolicy, FailoverStatus, FailoverTiming
from harness.nemesis.grudges import blocked_links, one_way, split
from harness.nemesis.system import System
from harness.running.execution.failover_watch import Connectivity, FailoverWatch

NODES = ("n1", "n2", "n3")


@pytest.mark.parametrize(
    ("out", "grudge", "must_elect"),
    [
        (set(), {}, False),
        ({"n1"}, {}, True),
        ({"n1", "n3"}, {}, False),
        ({"n1"}, one_way(["n2"], ["n3"]), False),
        (set(), split(["n1"], ["n2", "n3"]), True),
        (set(), split(["n1"], ["n2"]), False),
        (set(), one_way(["n1"], ["n2", "n3"]), False),
    ],
)
def test_only_a_connected_majority_without_the_primary_must_elect(out, grudge, must_elect):
    assert bool(Connectivity(out, blocked_links(grudge)).voters("n1", "n2", NODES)) == must_elect


class Group(Database):
    features = Features(failover_ms=1000)

    def __init__(self):
        self.env = SimpleNamespace(nodes=NODES, processes={n: n for n in NODES}, exits=[])


def waits(*samples):
    """Return the waits, given the leaders and the dead nodes at each time."""
    group, clock = Group(), SimpleNamespace(now=0)
    system = System(group.env, group)
    watch = FailoverWatch(system, lambda: clock.now)
    for leaders, down in samples:
        group._leaders, system.down = leaders.split(), set(down.split())
        asyncio.run(watch.sample())
        clock.now += 1
    return [(each.since, each.until) for each in watch.waits]


def test_wait_lasts_until_another_node_leads():
    assert waits(("n1", ""), ("n1", "n1"), ("", "n1"), ("n2", "n1")) == [(1, 2)]
    assert waits(("n1", "n1"), ("n1", "n1"), ("n1 n2", "n1")) == [(0, 1)]


def test_loss_of_the_majority_restarts_the_wait():
    assert waits(("n1", "n1"), ("", "n1 n2"), ("", "n1"), ("", "n1")) == [(0, 0), (2, 3)]


@pytest.mark.parametrize(
    ("down", "standing", "excuses"),
    [
        ("n2", (), []),
        ("n1", (), ["no-candidate"]),
        ("n1", ("n2",), [None]),
        ("n1 n3", ("n2",), ["no-majority"]),
        ("n1 n2 n3", ("n2",), ["no-replica"]),
    ],
)
def test_a_replica_that_is_not_in_sync_is_excused_unless_it_stands(down, standing, excuses):
    group, timing = Group(), FailoverTiming(expected_ms=1, retry_ms=1)
    policy = FailoverPolicy(timing=timing, monitors=NODES, candidates=(), standing=standing)
    group._leaders, group.failover_policy = ["n1"], lambda shard: policy
    watch = FailoverWatch(System(group.env, group, down=set(down.split())), lambda: 0)
    for _ in range(3):
        asyncio.run(watch.sample())
    assert [each.excused for each in watch.events()] == excuses


def test_a_later_report_does_not_erase_a_permanent_reason():
    group, times = Group(), itertools.count()
    permanent = FailoverStatus(reason="NOQUORUM", is_permanent=True)
    group._leaders = ["n1"]
    group.failover_status = mock.AsyncMock(side_effect=[permanent, permanent, FailoverStatus()])
    watch = FailoverWatch(System(group.env, group, down={"n1"}), lambda: next(times))
    for _ in range(3):
        asyncio.run(watch.sample())
    whole, obstructed = watch.waits
    assert (whole.status.is_permanent, obstructed.status) == (False, permanent)
    assert obstructed.since < obstructed.until < whole.until
