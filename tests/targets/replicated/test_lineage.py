"""Tests replication lag, and how the newest of several external primaries is chosen."""

from targets.replicated.replication_state import PrimaryClaim, PrimaryLineage, lag_bytes


def claim(node: str, id: str, second_id: str = "0", offset: int = 100) -> PrimaryClaim:
    """Return the replication IDs and offset of a node that reports being a primary."""
    return PrimaryClaim(node, id, second_id, offset)


def test_a_replica_that_was_promoted_is_newer_than_its_former_primary() -> None:
    lineage = PrimaryLineage()
    assert lineage.choose_primary([claim("n1", "a")]) == "n1"
    both = [claim("n1", "a", offset=900), claim("n2", "b", "a", offset=100)]
    assert lineage.choose_primary(both) == "n2"
    assert lineage.choose_primary(both) == "n2"
    assert lineage.choose_primary([both[0]]) is None  # n2 is unreachable, but n1 is still outdated
    assert lineage.choose_primary(both) == "n2"


def test_an_older_primary_is_not_followed_even_if_several_promotions_were_missed() -> None:
    lineage = PrimaryLineage()
    assert lineage.choose_primary([claim("n1", "a")]) == "n1"
    assert lineage.choose_primary([claim("n3", "c", "b", offset=300)]) == "n3"
    assert lineage.choose_primary([claim("n1", "a"), claim("n3", "c", "b", offset=300)]) == "n3"


def test_a_former_primary_that_was_promoted_again_is_followed() -> None:
    lineage = PrimaryLineage()
    lineage.choose_primary([claim("n1", "a")])
    lineage.choose_primary([claim("n2", "b", "a")])
    assert lineage.choose_primary([claim("n1", "c", "b"), claim("n2", "b", "a")]) == "n1"


def test_a_promoted_replica_is_followed_although_it_has_another_history() -> None:
    lineage = PrimaryLineage()
    lineage.choose_primary([claim("n1", "a")])
    lineage.record_promotion("n2")
    assert lineage.choose_primary([claim("n1", "a", offset=900)]) is None
    both = [claim("n1", "a", offset=900), claim("n2", "b", "x", offset=0)]
    assert lineage.choose_primary(both) == "n2"
    lineage.record_promotion("n2")  # repeated, as after a late reply
    assert lineage.choose_primary(both) == "n2"


def test_current_primary_is_preferred_to_an_unrelated_primary() -> None:
    lineage = PrimaryLineage()
    assert lineage.choose_primary([claim("n1", "a", offset=1), claim("n2", "x", offset=9)]) == "n2"
    assert lineage.choose_primary([claim("n1", "a", offset=99), claim("n2", "x", offset=9)]) == "n2"


def test_server_without_a_replication_id_is_followed() -> None:
    assert PrimaryLineage().choose_primary([claim("n1", "", "")]) == "n1"
    assert PrimaryLineage().choose_primary([]) is None


def replication_fields(role: str, id: str, offset: int, before: str = "", until: int = -1):
    return {
        "role": role,
        "master_replid": id,
        "master_repl_offset": str(offset),
        "master_replid2": before,
        "second_repl_offset": str(until),
    }


def test_replica_lag_is_measured_in_bytes() -> None:
    primary = replication_fields("master", "b", 150, "a", 101)
    assert lag_bytes(primary, replication_fields("slave", "b", 120)) == 30
    assert lag_bytes(primary, replication_fields("slave", "b", 151)) == 0, (
        "replica was queried later"
    )
    assert lag_bytes(primary, replication_fields("slave", "a", 100)) == 50, (
        "replica of the former primary"
    )
    assert (
        lag_bytes(primary, replication_fields("slave", "b", 120) | {"slave_repl_offset": "110"})
        == 40
    )


def test_lag_is_undefined_for_a_replica_with_a_diverged_history() -> None:
    primary = replication_fields("master", "b", 150, "a", 101)
    assert lag_bytes(primary, replication_fields("slave", "a", 101)) is None, (
        "the primary lacks a byte"
    )
    assert lag_bytes(primary, replication_fields("slave", "c", 50)) is None
    assert lag_bytes(primary, replication_fields("master", "b", 100)) is None
    assert lag_bytes(primary, {}) is lag_bytes({}, replication_fields("slave", "b", 100)) is None
