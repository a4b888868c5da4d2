"""The terms that the polled ids show, and the bounds of each term. Times are in ms."""

import pytest
from msgspec.structs import replace

from harness.account.epoch_tree import WHOLE, EpochTree, Fork
from harness.account.polled_lineage import polled_lineage
from harness.history.columns import OPEN
from harness.history.event_types.replication_polls import ReplicationPolled, ReplicationReply
from harness.history.record import Setting
from tests.support.history_builders import MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, recorded_on_shards
from tests.support.short_runs import event, fault, table


def failover():
    return PolledNodes(NODES).promote(5_000, "n2", following="n1", fork=4_000)


def lineage(polled, *faults):
    return polled_lineage(recorded_on_shards([*faults, event(60_000, polled)]))


def kill(node, at):
    return fault("kill", at, at + 100, node=node)


@pytest.mark.parametrize("history", ["first", ""], ids=["unchanged", "missing"])
def test_ids_that_do_not_identify_the_primaries_give_no_lineage(history):
    replies = failover().event().replies
    replies = [replace(each, history=history) if each.parent else each for each in replies]
    assert lineage(ReplicationPolled(replies=replies)) is None


@table(
    "polls, faults, expected",
    {
        "the old primary stays one": (failover(), [], [("n1", None, None), ("n2", None, None)]),
        "it copies its successor": (
            failover().follow(7_000, "n1", "n2"),
            [],
            [("n1", 7_250, 7_250), ("n2", None, None)],
        ),
        "it is demoted before it copies": (
            failover().follow(6_000, "n1", "n3").follow(7_000, "n1", "n2"),
            [],
            [("n1", 6_250, 7_250), ("n2", None, None)],
        ),
        "its restart overwrites nothing": (
            PolledNodes(NODES).new_id(5_100, "n1"),
            [kill("n1", 5_000)],
            [("n1", 5_000, None), ("n1", None, None)],
        ),
        "it restarts after the last poll": (
            PolledNodes(NODES).silence(5_000, "n1"),
            [kill("n1", 5_000)],
            [("n1", 5_000, None), ("n1", None, None)],
        ),
        "a replica does": (
            PolledNodes(NODES).silence(5_000, "n2"),
            [kill("n2", 5_000)],
            [("n1", None, None)],
        ),
        "a replica becomes a primary without a fault": (
            PolledNodes(NODES).new_id(5_100, "n2"),
            [],
            [("n1", None, None), ("n2", None, None)],
        ),
        "one fault explains only one new id": (
            PolledNodes(NODES).new_id(3_100, "n1").new_id(6_100, "n1"),
            [fault("full-disk", 1_000, 9_000, node="n1")],
            [("n1", 3_250, None), ("n1", None, None)],
        ),
        "a replica returns as a primary": (
            PolledNodes(NODES).silence(3_000, "n2").new_id(5_100, "n2"),
            [kill("n2", 3_000), kill("n2", 5_000)],
            [("n1", None, None), ("n2", None, None)],
        ),
    },
)
def test_a_term_ends_by_a_demotion_or_a_restart_of_its_own_node(polls, faults, expected):
    """Each term is given as its node, by when it had ended, and by when it was overwritten."""
    found = [
        (each.node, *(None if t == OPEN else t // MS for t in (each.ended_by, each.overwritten_by)))
        for each in lineage(polls.event(), *faults).epochs
    ]
    assert found == expected


@table(
    "offset, counted, expected",
    {
        "the parent's fork is later": (9, set(), [Fork(2, WHOLE), Fork(0, 5)]),
        "it is earlier": (3, set(), [Fork(2, WHOLE), Fork(1, 5), Fork(0, 3)]),
        "the parent has everything": (WHOLE, set(), [Fork(2, WHOLE), Fork(1, 5), Fork(0, WHOLE)]),
        "counts are no offsets": (9, {0}, [Fork(2, WHOLE), Fork(1, 5), Fork(0, 9)]),
    },
)
def test_a_fork_before_that_of_its_parent_also_lacks_older_writes(offset, counted, expected):
    tree = EpochTree([])
    tree.forks, tree.counted = {1: Fork(0, offset), 2: Fork(1, 5)}, counted
    assert list(tree.path(2)) == expected


def test_a_reported_cycle_ends_the_line():
    tree = EpochTree([])
    tree.forks = {0: Fork(1, None), 1: Fork(0, None)}
    assert tree.line(1) == [0, 1]


def reply(at, node, history, *, is_primary=True, **fields):
    times = {"asked": at * MS, "answered": at * MS, "previous": (at - 250) * MS}
    return ReplicationReply(node=node, history=history, is_primary=is_primary, **times, **fields)


def test_a_restart_before_the_first_poll_and_a_reply_without_an_offset_add_nothing():
    polled = ReplicationPolled(replies=[reply(2_000, "n1", "a"), reply(2_250, "n1", "a")])
    (term,) = lineage(polled, kill("n1", 1_000)).epochs
    assert term.replies == []


def test_one_poll_shows_two_successive_promotions():
    replies = [
        reply(1_000, "n1", "a"),
        reply(2_000, "n3", "c", parent="b", fork=20),
        reply(2_000, "n2", "b", parent="a", fork=10),
        reply(2_000, "n1", "a", is_primary=False),
    ]
    assert lineage(ReplicationPolled(replies=replies)).forks == {1: Fork(0, 10), 2: Fork(1, 20)}


@table("parent, offset", {"its own term": ("b", 5), "an older term": ("a", None)})
def test_the_offset_of_a_loaded_snapshot_counts_only_in_its_term(parent, offset):
    replies = [
        reply(1_000, "n1", "a"),
        reply(2_000, "n2", "b", parent="a", fork=3),
        reply(4_000, "n2", "c", parent=parent, fork=5),
    ]
    assert lineage(ReplicationPolled(replies=replies), kill("n2", 3_000)).forks[2] == Fork(
        1, offset
    )


@pytest.mark.parametrize("is_traffic", [False, True])
def test_an_application_may_have_saved_a_snapshot(monkeypatch, is_traffic):
    volatile = {"appendonly": "no", "save": ""}
    settings = [Setting(name=name, value=value, origin="") for name, value in volatile.items()]
    steps = [kill("n1", 5_000), event(60_000, PolledNodes(NODES).new_id(5_100, "n1").event())]
    recorded = recorded_on_shards(steps, info={"settings": settings})
    monkeypatch.setattr(type(recorded), "is_traffic", is_traffic)
    assert polled_lineage(recorded).epochs[-1].began_empty is not is_traffic
