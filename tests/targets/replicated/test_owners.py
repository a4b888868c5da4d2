"""Tests how slot ownership is derived from the reports of cluster nodes."""

from __future__ import annotations

from itertools import permutations

import pytest

from harness.topology import Shard, Topology
from targets.replicated.cluster.view import apply_reports, initial_topology, with_reassigned_nodes
from targets.replicated.discovery import Member

BEFORE = Topology(
    (
        Shard(name="s1", slots=((0, 8191),), nodes=("n1", "n3"), primary="n1"),
        Shard(name="s2", slots=((8192, 16383),), nodes=("n2", "n4"), primary="n2"),
    )
)


def primary(id: str, epoch: int, *slots: tuple[int, int]) -> Member:
    return Member(id, ("h", 1), ["master"], id, epoch, slots)


def replica(id: str, of: str, epoch: int) -> Member:
    return Member(id, ("h", 1), ["slave"], of, epoch, [])


def test_newest_epoch_wins_a_slot() -> None:
    told = {"n1": primary("a", 1, (0, 8191)), "n2": primary("b", 5, (100, 199), (8192, 16383))}
    now = apply_reports(BEFORE, told)
    assert [s.slots for s in now.shards] == [((0, 99), (200, 8191)), ((100, 199), (8192, 16383))]
    assert now.primaries == ["n1", "n2"]


def test_a_shard_without_slots_gets_another_primary_too() -> None:
    told = {"n2": primary("b", 5, (0, 16383)), "n1": replica("a", "c", 6), "n3": primary("c", 6)}
    now = apply_reports(BEFORE, told)
    assert now.primaries == ["n3", "n2"]
    assert now.shards[0].slots == ()


def test_a_moved_replica_that_is_first_seen_as_primary_leads_its_new_shard() -> None:
    told = {"n1": primary("a", 1, (0, 8191)), "n3": primary("c", 6, (8192, 16383))}
    now = apply_reports(with_reassigned_nodes(BEFORE, {"n3": "s2"}), told)
    assert now.primaries == ["n1", "n3"]
    assert [s.slots for s in now.shards] == [s.slots for s in BEFORE.shards]


def test_topology_is_unchanged_when_no_node_replies() -> None:
    assert apply_reports(BEFORE, {}) is BEFORE


def test_a_replica_is_in_the_shard_of_the_primary_that_it_follows() -> None:
    told = {
        "n1": primary("a", 1, (0, 8191)), "n2": primary("b", 2, (8192, 16383)),
        "n3": replica("c", "b", 2), "n4": replica("d", "b", 2),
    }  # fmt: skip
    now = apply_reports(BEFORE, told)
    assert [(s.nodes, s.primary) for s in now.shards] == [
        (("n1",), "n1"),
        (("n2", "n4", "n3"), "n2"),
    ]
    assert apply_reports(now, told) is now


def test_a_node_that_was_alone_joins_a_shard_which_it_then_leads() -> None:
    """An external cluster may be queried before a replica has learned its primary."""
    alone = Topology((*BEFORE.shards, Shard(name="s3", slots=(), nodes=("n5",), primary="n5")))
    told = {"n2": primary("b", 2, (8192, 16383)), "n5": replica("e", "b", 2)}
    joined = apply_reports(alone, told)
    assert [s.nodes for s in joined.shards] == [("n1", "n3"), ("n2", "n4", "n5")]
    led = apply_reports(joined, {"n2": replica("b", "e", 3), "n5": primary("e", 3, (8192, 16383))})
    assert led.primaries == ["n1", "n5"]
    assert [s.slots for s in led.shards] == [((0, 8191),), ((8192, 16383),)]


@pytest.mark.parametrize("stale", [(), ("n3",), ("n4",), ("n3", "n4")])
def test_shard_names_do_not_depend_on_stale_gossip_about_replicas(stale) -> None:
    reports = {
        "n1": primary("a", 1, (0, 8191)),
        "n2": primary("b", 2, (8192, 16383)),
        "n3": replica("c", "a", 1),
        "n4": replica("d", "b", 2),
    }
    gossip = reports | {node: primary(reports[node].id, 0) for node in stale}
    for lines in permutations(gossip.items()):
        assert apply_reports(initial_topology(dict(lines)), reports) == BEFORE
