"""Tests how slot ownership is derived from the reports of cluster nodes."""

from itertools import permutations

import pytest

from harness.redis.cluster_nodes import ClusterMember
from harness.topology import Shard, Topology
from targets.replicated.cluster.view import (
    initial_topology,
    topology_from_reports,
    with_reassigned_nodes,
)

BEFORE = Topology(
    (
        Shard(name="s1", slots=((0, 8191),), nodes=("n1", "n3"), primary="n1"),
        Shard(name="s2", slots=((8192, 16383),), nodes=("n2", "n4"), primary="n2"),
    )
)


def primary_report(id: str, epoch: int, *slots: tuple[int, int]) -> ClusterMember:
    return ClusterMember(id, ("h", 1), ["master"], id, epoch, slots)


def replica_report(id: str, of: str, epoch: int) -> ClusterMember:
    return ClusterMember(id, ("h", 1), ["slave"], of, epoch, [])


def test_newest_epoch_wins_a_slot() -> None:
    reports = {
        "n1": primary_report("a", 1, (0, 8191)),
        "n2": primary_report("b", 5, (100, 199), (8192, 16383)),
    }
    topology = topology_from_reports(BEFORE, reports)
    assert [s.slots for s in topology.shards] == [
        ((0, 99), (200, 8191)),
        ((100, 199), (8192, 16383)),
    ]
    assert topology.primaries == ["n1", "n2"]


def test_failover_is_detected_in_a_shard_without_slots() -> None:
    reports = {
        "n2": primary_report("b", 5, (0, 16383)),
        "n1": replica_report("a", "c", 6),
        "n3": primary_report("c", 6),
    }
    topology = topology_from_reports(BEFORE, reports)
    assert topology.primaries == ["n3", "n2"]
    assert topology.shards[0].slots == ()


def test_a_moved_replica_that_is_first_seen_as_primary_leads_its_new_shard() -> None:
    reports = {"n1": primary_report("a", 1, (0, 8191)), "n3": primary_report("c", 6, (8192, 16383))}
    topology = topology_from_reports(with_reassigned_nodes(BEFORE, {"n3": "s2"}), reports)
    assert topology.primaries == ["n1", "n3"]
    assert [s.slots for s in topology.shards] == [s.slots for s in BEFORE.shards]


def test_a_replica_may_move_and_be_promoted_between_two_polls() -> None:
    reports = {
        "n1": primary_report("a", 1, (0, 8191)),
        "n2": replica_report("b", "c", 6),
        "n3": primary_report("c", 6, (8192, 16383)),
    }
    shards = topology_from_reports(BEFORE, reports).shards
    assert [(s.primary, s.replicas) for s in shards] == [("n1", []), ("n3", ["n2", "n4"])]


def test_topology_is_unchanged_when_no_node_replies() -> None:
    assert topology_from_reports(BEFORE, {}) is BEFORE


def test_a_replica_is_in_the_shard_of_the_primary_that_it_follows() -> None:
    reports = {
        "n1": primary_report("a", 1, (0, 8191)),
        "n2": primary_report("b", 2, (8192, 16383)),
        "n3": replica_report("c", "b", 2),
        "n4": replica_report("d", "b", 2),
    }
    topology = topology_from_reports(BEFORE, reports)
    assert [(s.nodes, s.primary) for s in topology.shards] == [
        (("n1",), "n1"),
        (("n2", "n4", "n3"), "n2"),
    ]
    assert topology_from_reports(topology, reports) is topology


def test_standalone_node_joins_a_shard_and_later_becomes_its_primary() -> None:
    """An external cluster may be queried before a replica has learned its primary."""
    alone = Topology((*BEFORE.shards, Shard(name="s3", slots=(), nodes=("n5",), primary="n5")))
    reports = {"n2": primary_report("b", 2, (8192, 16383)), "n5": replica_report("e", "b", 2)}
    joined = topology_from_reports(alone, reports)
    assert [s.nodes for s in joined.shards] == [("n1", "n3"), ("n2", "n4", "n5")]
    promoted = topology_from_reports(
        joined, {"n2": replica_report("b", "e", 3), "n5": primary_report("e", 3, (8192, 16383))}
    )
    assert promoted.primaries == ["n1", "n5"]
    assert [s.slots for s in promoted.shards] == [((0, 8191),), ((8192, 16383),)]


@pytest.mark.parametrize("stale", [(), ("n3",), ("n4",), ("n3", "n4")])
def test_shard_names_do_not_depend_on_stale_gossip_about_replicas(stale) -> None:
    reports = {
        "n1": primary_report("a", 1, (0, 8191)),
        "n2": primary_report("b", 2, (8192, 16383)),
        "n3": replica_report("c", "a", 1),
        "n4": replica_report("d", "b", 2),
    }
    gossip = reports | {node: primary_report(reports[node].id, 0) for node in stale}
    for lines in permutations(gossip.items()):
        assert topology_from_reports(initial_topology(dict(lines)), reports) == BEFORE
