"""Which faults and which nodes excuse a read that lacks a write which WAIT confirmed everywhere."""

import pytest

from harness.history.events import LagSeen
from harness.history.record import DiscoveredServers
from harness.topology import Shard
from tests.support.history_builders import MS
from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    exemptions_of,
    fault,
    final,
    primaries,
    read,
    replied_by,
    table,
)

LOST, STALE = "replicated-write-lost", "replicated-write-stale-read"
EXIT, MIGRATION = "process-exit", "slot-migration"
SHARDS = [
    Shard(name="s1", nodes=["n1", "n2"], primary="n1"),
    Shard(name="s2", nodes=["n3", "n4"], primary="n3"),
]


def write(at, value, everywhere=True, **fields):
    return call(at, "write", value, everywhere=everywhere, **fields)


def judge(steps, workload="wait"):
    return ShortRun(workload, steps, record={"found": DiscoveredServers(shards=SHARDS)}).judge()


def assert_excused_by(excuse, steps, violation=LOST):
    """Check a run whose confirmed write lasts from 100 to 110 ms, and is read at once."""
    results = judge([write(100, 1, until=110), read(110, 1, until=110), *steps])
    assert_check(results, "waited", VALID if excuse else violation, gated=violation, alone=False)
    assert exemptions_of(results, "waited") == ([(excuse, "violated", 1)] if excuse else [])


@table(
    "step, excuse",
    {
        "a kill before the write began": (fault("kill", 99, 300, node="n2"), None),
        "a kill between the write and the read": (fault("kill", 150, 160, node="n2"), EXIT),
        "a kill during the read": (fault("kill", 209, 300, node="n2"), EXIT),
        "a kill after the read": (fault("kill", 211, 300, node="n2"), None),
        "a partition": (fault("partition", 150, 160), None),
        "a pause": (fault("pause", 150, 160, node="n2"), None),
        "a migration during the read": (fault("move-slots", 209, 300), MIGRATION),
        "a migration after the read": (fault("move-slots", 211, 300), None),
        "a migration that ended before the write": (fault("move-slots", 50, 99), None),
    },
)
def test_only_a_stop_or_a_migration_between_the_write_and_the_read_excuses(step, excuse):
    at_replica = read(200, None, until=210, node="n2", role="replica")
    assert_excused_by(excuse, [step, at_replica], STALE if excuse else LOST)


@pytest.mark.parametrize("kind", ["kill", "move-slots"])
@pytest.mark.parametrize(("seen", "expected"), [(None, LOST), (1, VALID)])
def test_no_fault_excuses_the_primary(kind, seen, expected):
    steps = [write(100, 1), fault(kind, 150, 160, node="n1"), replied_by("n3", read(200, seen))]
    assert_check(judge(steps), "waited", expected, alone=False)


@table(
    "began, healed, node, role, excuse",
    {
        "it was away during the write": (50, 105, "n2", "replica", "moved-replica"),
        "it left after the write": (150, 160, "n2", "replica", "moved-replica"),
        "it had returned before": (50, 90, "n2", "replica", None),
        "it left after the read": (211, 300, "n2", "replica", None),
        "another replica moved": (50, 105, "n4", "replica", None),
        "it was promoted without the write": (50, 105, "n2", "primary", None),
    },
)
def test_a_replica_that_left_its_shard_may_lag(began, healed, node, role, excuse):
    moved = fault("move-replica", began, healed, node=node)
    steps = [moved, read(200, None, until=210, node="n2", role=role)]
    assert_excused_by(excuse, steps, STALE if excuse else LOST)


@table(
    "polled_at, lag, read_at, excuse",
    {
        "it had caught up": (170, 0, 5_171, None),
        "that poll may not have ended": (170, 0, 5_170, "moved-replica"),
        "it was still behind": (170, 7, 5_171, "moved-replica"),
        "it had caught up with the other shard": (155, 0, 5_171, "moved-replica"),
    },
)
def test_a_replica_that_returned_may_lag_until_it_has_caught_up(polled_at, lag, read_at, excuse):
    steps = [
        fault("move-replica", 150, 160, node="n2"),
        event(6_000, LagSeen(times=[polled_at * MS], behind={"n2": [lag]})),
        read(read_at, None, node="n2", role="replica"),
    ]
    assert_excused_by(excuse, steps, STALE if excuse else LOST)


def test_a_skipped_kill_excuses_nothing():
    kills = [fault("kill", 150, skipped="no quorum"), fault("kill", 300, 400, node="n2")]
    assert_excused_by(None, [*kills, read(200, None)])


@table(
    "faults, excuse",
    {
        "a kill during the write": ([fault("kill", 101, 300, node="n2")], EXIT),
        "a migration that ended during the write": ([fault("move-slots", 50, 101)], MIGRATION),
        "a migration that went on after healing": (
            [fault("move-slots", 50, 60, effect={"goes_on": True})],
            MIGRATION,
        ),
        "a long migration around a short one": (
            [fault("move-slots", 40, 101), fault("move-slots", 50, 60)],
            MIGRATION,
        ),
    },
)
@pytest.mark.parametrize(("seen", "gated"), [(None, STALE), (1, UNKNOWN)])
def test_the_check_is_not_required_if_every_read_is_excused(faults, excuse, seen, gated):
    results = judge([write(100, 1, until=110), *faults, read(200, seen, node="n2", role="replica")])
    assert_check(results, "waited", NOT_REQUIRED, gated=gated, alone=False)
    assert exemptions_of(results, "waited") == [(excuse, "held" if seen else "violated", 1)]


@table(
    "node, role, routes, excuse",
    {
        "the node of the write": ("n1", "primary", [], None),
        "a replica of its shard": ("n2", "replica", [], None),
        "another shard's replica": ("n4", "replica", [], MIGRATION),
        "another shard's permanent primary": ("n3", "primary", [], None),
        "that primary, after a gap in the routes": ("n3", "primary", [(300, None, "s2")], None),
        "that primary, if it is ever replaced": ("n3", "primary", [(300, "n4", "s2")], MIGRATION),
        "that primary, if it reports another role": ("n3", "replica", [], MIGRATION),
        "its successor": ("n4", "primary", [(150, "n4", "s2")], MIGRATION),
        "a node that joined later": ("n5", "primary", [], MIGRATION),
    },
)
def test_after_a_migration_only_some_nodes_of_other_shards_may_lag(node, role, routes, excuse):
    steps = [
        fault("move-slots", 50, 60),
        primaries((0, "n1"), (0, "n3", "s2"), *routes),
        read(200, None, node=node, role=role),
    ]
    assert_excused_by(excuse, steps, STALE if excuse else LOST)


@pytest.mark.parametrize("faults", [[], [fault("move-slots", 300, 400)]])
def test_no_node_may_lag_before_the_first_migration(faults):
    assert_excused_by(None, [*faults, read(200, None, node="n4", role="replica")])


@pytest.mark.parametrize(
    ("node", "expected", "gated"), [("n5", LOST, LOST), ("n6", NOT_REQUIRED, STALE)]
)
def test_two_nodes_that_joined_later_may_belong_to_different_shards(node, expected, gated):
    steps = [
        fault("move-slots", 50, 60),
        replied_by("n5", write(100, 1)),
        read(200, None, node=node),
    ]
    assert_check(judge(steps), "waited", expected, gated=gated, alone=False)


def test_a_replica_that_restarted_proves_only_a_stale_read():
    steps = [fault("kill", 150, 160, node="n2"), read(200, None, node="n2", role="replica")]
    assert_excused_by(EXIT, steps, STALE)


@table(
    "steps, expected",
    {
        "the confirmed value": ([read(30, 2)], VALID),
        "nil": ([read(30, None)], LOST),
        "the value that it replaced": ([write(8, 1, False, until=9), read(30, 1)], LOST),
        "a concurrent value": ([write(8, 1, False, until=11), read(30, 1)], VALID),
        "an indeterminate value": ([write(8, 1, False, type="info"), read(30, 1)], VALID),
        "a newer value": ([write(25, 3, False), read(30, 3)], VALID),
        "the older of two confirmed values": ([write(25, 3), read(30, 2)], LOST),
        "it lacks only an unconfirmed value": ([write(25, 3, False), read(30, 2)], VALID),
        "a slow confirmation of an older write does not hide the loss": (
            [write(1, 7, until=25), write(8, 1, False), read(30, 1)],
            LOST,
        ),
        "nil before the confirmation": ([read(19, None, until=30), read(40, 2)], VALID),
        "nil, but later the value": ([read(30, None), final(2)], STALE),
        "a failed read": ([read(30, None, type="fail"), read(40, 2)], VALID),
    },
)
def test_a_read_must_show_the_confirmed_write_or_a_later_one(steps, expected):
    assert_check(judge([write(10, 2, until=20), *steps]), "waited", expected, alone=False)


@pytest.mark.parametrize(("seen", "expected"), [([1, 3], VALID), ([3], LOST), ([1], LOST)])
def test_a_list_must_have_every_confirmed_element(seen, expected):
    appends = [call(10 * n, "append", n, [n, n], everywhere=n != 2) for n in (1, 2, 3)]
    assert_check(judge([*appends, final(seen)], "sessions"), "waited", expected, alone=False)


def test_a_later_excuse_of_one_read_does_not_hide_the_loss_that_another_proves():
    steps = [write(10, 1), read(20, None), fault("kill", 30, 40, node="n2"), read(50, None)]
    assert_check(judge(steps), "waited", LOST)
