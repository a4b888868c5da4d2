"""Tests replication lag, and how the newest of several external primaries is chosen."""

from __future__ import annotations

from targets.replicated.replication_state import Claim, Lineage, lag_bytes


def claim(node: str, id: str, second_id: str = "0", offset: int = 100) -> Claim:
    return Claim(node, id, second_id, offset)


def test_a_replica_that_was_promoted_is_newer_than_its_former_primary() -> None:
    lineage = Lineage()
    assert lineage.newest([claim("n1", "a")]) == "n1"
    both = [claim("n1", "a", offset=900), claim("n2", "b", "a", offset=100)]
    assert lineage.newest(both) == "n2"
    assert lineage.newest(both) == "n2"
    assert lineage.newest([both[0]]) is None  # n2 is unreachable, but n1 is still outdated
    assert lineage.newest(both) == "n2"


def test_an_older_primary_is_not_followed_even_if_several_promotions_were_missed() -> None:
    lineage = Lineage()
    assert lineage.newest([claim("n1", "a")]) == "n1"
    assert lineage.newest([claim("n3", "c", "b", offset=300)]) == "n3"
    assert lineage.newest([claim("n1", "a"), claim("n3", "c", "b", offset=300)]) == "n3"


def test_a_former_primary_that_was_promoted_again_is_followed() -> None:
    lineage = Lineage()
    lineage.newest([claim("n1", "a")])
    lineage.newest([claim("n2", "b", "a")])
    assert lineage.newest([claim("n1", "c", "b"), claim("n2", "b", "a")]) == "n1"


def test_a_promoted_replica_is_followed_although_it_has_another_history() -> None:
    lineage = Lineage()
    lineage.newest([claim("n1", "a")])
    lineage.promoted("n2")
    assert lineage.newest([claim("n1", "a", offset=900)]) is None
    both = [claim("n1", "a", offset=900), claim("n2", "b", "x", offset=0)]
    assert lineage.newest(both) == "n2"
    lineage.promoted("n2")  # repeated, as after a late reply
    assert lineage.newest(both) == "n2"


def test_the_present_primary_is_kept_beside_an_independent_one() -> None:
    lineage = Lineage()
    assert lineage.newest([claim("n1", "a", offset=1), claim("n2", "x", offset=9)]) == "n2"
    assert lineage.newest([claim("n1", "a", offset=99), claim("n2", "x", offset=9)]) == "n2"


def test_servers_that_do_not_say_their_history_are_followed() -> None:
    assert Lineage().newest([claim("n1", "", "")]) == "n1"
    assert Lineage().newest([]) is None


def replication(role: str, id: str, offset: int, before: str = "", until: int = -1):
    return {"role": role, "master_replid": id, "master_repl_offset": str(offset),
            "master_replid2": before, "second_repl_offset": str(until)}  # fmt: skip


def test_how_far_a_replica_is_behind() -> None:
    primary = replication("master", "b", 150, "a", 101)
    assert lag_bytes(primary, replication("slave", "b", 120)) == 30
    assert lag_bytes(primary, replication("slave", "b", 151)) == 0, "replica was queried later"
    assert lag_bytes(primary, replication("slave", "a", 100)) == 50, "replica of the former primary"
    assert lag_bytes(primary, replication("slave", "b", 120) | {"slave_repl_offset": "110"}) == 40


def test_replica_with_another_replication_id_has_no_lag() -> None:
    primary = replication("master", "b", 150, "a", 101)
    assert lag_bytes(primary, replication("slave", "a", 101)) is None, "the primary lacks a byte"
    assert lag_bytes(primary, replication("slave", "c", 50)) is None
    assert lag_bytes(primary, replication("master", "b", 100)) is None
    assert lag_bytes(primary, {}) is lag_bytes({}, replication("slave", "b", 100)) is None
