"""The polled ids and offsets identify the event that lost a write. Times are in ms."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from harness.account.loss_causes import MissingWrite, Visit, cause_of_loss
from harness.account.primary_changes import PrimaryChanges
from harness.history.events import Primaries
from harness.history.record import Setting
from tests.support.health_runs import table
from tests.support.history_builders import MS
from tests.support.judged_runs import FINAL_MS, set_run
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import change, recorded_on_shards
from tests.support.short_runs import event, fault


def nodes():
    return PolledNodes(["n1", "n2", "n3"])


def visit(node, at):
    return Visit(node, at * MS, (at + 1) * MS)


def find_cause(
    polls,
    *,
    writer="n1",
    last="n1",
    kills=(),
    held=None,
    missed=None,
    gone_by=29_000,
    settings=None,
    is_lost=True,
    faults=(),
    may_be_overwritten=False,
):
    """Return the cause of a write at 10.1 s."""
    run = set_run(fault_commands={"mine": "begin=true;heal=true;probe=true"})
    given = [Setting(name=name, value=value, origin="") for name, value in (settings or {}).items()]
    change(run, "target", settings=given)
    for node, began, healed in kills:
        run.fault("kill", began, healed, node=node)
    for kind, node, began in faults:
        run.fault(kind, began, began + 100, node=node)
    run.event(FINAL_MS - 1, Primaries(changes=[(0, "s1", "n1"), (28_000 * MS, "s1", last)]))
    run.event(FINAL_MS - 1, polls.event())
    run.judge()
    written = visit(writer, 10_100)
    held = visit(*held) if held else written
    write = MissingWrite(written, held, gone_by * MS, missed and visit(*missed), is_lost)
    return cause_of_loss(write._replace(may_be_overwritten=may_be_overwritten), run.recorded)


def cause(polls, **options):
    """Return the node and second of each event of a measured cause."""
    found = find_cause(polls, **options)
    names = [
        f"{'promotion ' + e.new if hasattr(e, 'new') else 'restart ' + e.node} {e.onset // 10**9}"
        for e in found.events
    ]
    return names if found.is_measured else None


def two_failovers(first, second):
    polls = nodes().promote(12_000, "n2", following="n1", fork=first).follow(12_100, "n1", "n2")
    return polls.promote(15_000, "n3", following="n2", fork=second).follow(15_100, "n2", "n3")


def lossy_failover():
    return nodes().promote(12_000, "n2", following="n1", fork=9_000)


def two_restarts():
    return nodes().new_id(12_100, "n1").new_id(15_100, "n1")


TWO_KILLS = [("n1", 12_000, 12_100), ("n1", 15_000, 15_100)]
VOLATILE = {"appendonly": "no", "save": ""}
TO_N2 = {"following": "n1", "fork": 4_000}


@pytest.mark.parametrize(
    ("polls", "options", "expected"),
    **table(
        nothing_happened=(nodes(), {}, []),
        the_first_fork_lacks_it=(two_failovers(9_000, 15_000), {"last": "n3"}, ["promotion n2 12"]),
        both_forks_have_it=(two_failovers(12_000, 15_000), {"last": "n3"}, []),
        a_replica_adopted_the_id_before_it_caught_up=(
            two_failovers(12_000, 9_000),
            {"last": "n3"},
            ["promotion n3 15"],
        ),
        either_fork_may_lack_it=(
            two_failovers(10_150, 10_050),
            {"last": "n3"},
            ["promotion n2 12", "promotion n3 15"],
        ),
        the_writers_own_promotion_is_no_cause=(
            nodes()
            .promote(5_000, "n2", **TO_N2)
            .promote(12_000, "n3", following="n2", fork=9_000)
            .follow(13_000, "n2", "n3"),
            {"writer": "n2", "last": "n3"},
            ["promotion n3 12"],
        ),
        a_stale_primary_accepted_it=(
            nodes().promote(5_000, "n2", **TO_N2).follow(13_000, "n1", "n2"),
            {"last": "n2"},
            ["promotion n2 5"],
        ),
        the_failover_was_abandoned=(
            nodes().promote(5_000, "n2", **TO_N2).follow(13_000, "n2", "n1"),
            {"writer": "n2"},
            ["promotion n2 5"],
        ),
        a_sibling_displaced_the_writer=(
            nodes()
            .promote(5_000, "n2", **TO_N2)
            .promote(12_000, "n3", **TO_N2)
            .follow(13_000, "n2", "n3"),
            {"writer": "n2", "last": "n3"},
            ["promotion n3 12"],
        ),
        a_replaced_primary_restarted_and_accepted_it=(
            nodes().silence(4_000, "n1").promote(5_000, "n2", **TO_N2).new_id(8_000, "n1"),
            {"last": "n2", "kills": [("n1", 4_000, 8_000)]},
            ["promotion n2 5"],
        ),
        a_new_backlog_is_no_restart=(nodes().new_id(12_000, "n1"), {}, []),
        a_new_backlog_follows_the_restart=(
            nodes().new_id(9_800, "n1").new_id(10_300, "n1"),
            {"kills": [("n1", 9_700, 9_800)]},
            [],
        ),
        the_write_followed_the_restart_within_one_poll=(
            nodes().new_id(10_050, "n1"),
            {"kills": [("n1", 10_010, 10_050)]},
            [],
        ),
        consecutive_restarts=(
            two_restarts(),
            {"kills": TWO_KILLS},
            ["restart n1 12", "restart n1 15"],
        ),
        a_read_lacks_it_between_them=(
            two_restarts(),
            {"kills": TWO_KILLS, "gone_by": 13_000},
            ["restart n1 12"],
        ),
        a_read_has_it_between_them=(
            two_restarts(),
            {"kills": TWO_KILLS, "held": ("n1", 13_000)},
            ["restart n1 15"],
        ),
        the_first_snapshot_has_it=(
            nodes().new_id(12_100, "n1", snapshot=11_000).new_id(15_100, "n1"),
            {"kills": TWO_KILLS},
            ["restart n1 15"],
        ),
        a_replica_copied_all_that_the_restarted_primary_had=(
            nodes().new_id(12_100, "n1").promote(15_000, "n2", following="n1", fork=1),
            {"kills": TWO_KILLS[:1], "last": "n2"},
            ["restart n1 12"],
        ),
        two_faults_keep_one_process_down=(
            nodes().silence(12_000, "n1").new_id(14_000, "n1"),
            {"kills": [("n1", 12_000, 14_000), ("n1", 13_000, 14_000)]},
            ["restart n1 12"],
        ),
        without_persistence_the_first_restart_loses_all=(
            two_restarts(),
            {"kills": TWO_KILLS, "settings": VOLATILE},
            ["restart n1 12"],
        ),
        a_shutdown_may_have_saved_a_snapshot=(
            two_restarts(),
            {"kills": TWO_KILLS, "settings": VOLATILE, "faults": [("shutdown", "n3", 1_000)]},
            ["restart n1 12", "restart n1 15"],
        ),
        so_may_a_users_fault=(
            two_restarts(),
            {"kills": TWO_KILLS, "settings": VOLATILE, "faults": [("mine", "n3", 1_000)]},
            ["restart n1 12", "restart n1 15"],
        ),
        a_later_failover_explains_no_stale_read=(
            lossy_failover(),
            {"last": "n2", "missed": ("n1", 11_000), "is_lost": False},
            [],
        ),
        nor_a_read_of_a_write_that_never_returned=(
            lossy_failover(),
            {"last": "n2", "missed": ("n1", 11_000), "gone_by": 11_000},
            [],
        ),
        a_stale_reader_is_explained_by_its_own_replacement=(
            nodes().promote(5_000, "n2", **TO_N2).promote(12_000, "n3", following="n2", fork=9_000),
            {"writer": "n2", "last": "n3", "missed": ("n1", 11_000)},
            ["promotion n2 5"],
        ),
        a_stale_reader_does_not_show_what_lost_it=(
            nodes().promote(5_000, "n2", **TO_N2).promote(12_000, "n3", following="n2", fork=9_000),
            {"writer": "n2", "last": "n3", "missed": ("n1", 13_000)},
            ["promotion n3 12"],
        ),
        but_the_new_primary_may_have_overwritten_a_value_before_its_restart=(
            nodes().promote(5_000, "n2", **TO_N2).new_id(12_100, "n2"),
            {"writer": "n2", "last": "n2", "missed": ("n1", 13_000), "may_be_overwritten": True}
            | {"kills": [("n2", 12_000, 12_100)]},
            ["promotion n2 5"],
        ),
        a_replica_missed_it_after_a_failover=(
            lossy_failover(),
            {"last": "n2", "missed": ("n3", 13_000)},
            ["promotion n2 12"],
        ),
        a_replica_missed_it_for_an_unseen_reason=(nodes(), {"missed": ("n3", 13_000)}, None),
        a_restart_cannot_lose_it_again=(
            lossy_failover().new_id(15_100, "n2"),
            {"last": "n2", "kills": [("n2", 15_000, 15_100)]},
            ["promotion n2 12"],
        ),
        an_empty_replica_was_promoted_before_the_write=(
            nodes().promote(5_000, "n2", following="n1", fork=None).new_id(15_100, "n2"),
            {"last": "n2", "kills": [("n2", 4_600, 4_700), ("n2", 15_000, 15_100)]},
            ["promotion n2 5"],
        ),
        a_later_promotion_displaced_no_abandoned_branch=(
            nodes()
            .promote(5_000, "n2", **TO_N2)
            .follow(13_000, "n2", "n1")
            .promote(20_000, "n3", following="n1", fork=20_000),
            {"writer": "n2", "last": "n3"},
            ["promotion n2 5"],
        ),
        nor_did_an_earlier_promotion=(
            nodes()
            .promote(3_000, "n3", following="n1", fork=3_000)
            .promote(5_000, "n2", **TO_N2)
            .follow(13_000, "n2", "n3"),
            {"writer": "n2", "last": "n3"},
            ["promotion n2 5"],
        ),
        a_read_on_an_abandoned_branch_rules_out_nothing=(
            nodes().promote(11_000, "n2", following="n1", fork=11_000).new_id(15_100, "n1"),
            {"kills": TWO_KILLS[1:], "held": ("n2", 16_000)},
            ["restart n1 15"],
        ),
        a_primary_was_demoted_and_promoted_between_two_polls=(
            nodes()
            .promote(11_000, "n2", following="n1", fork=9_000)
            .promote(12_000, "n1", following="n2", fork=12_000),
            {},
            ["promotion n2 11"],
        ),
        it_also_restarted=(
            nodes()
            .promote(11_000, "n2", following="n1", fork=9_000)
            .promote(12_200, "n1", following="n2", fork=12_000),
            {"kills": [("n1", 12_010, 12_100)]},
            ["promotion n2 11"],
        ),
        a_replica_restarted_as_a_primary=(
            nodes().silence(11_000, "n2").new_id(12_100, "n2"),
            {"kills": [("n2", 11_000, 12_010)], "last": "n2"},
            None,  # the routes show a failover at 28 s, which the lineage lacks
        ),
        a_successor_that_no_poll_saw_as_a_replica=(
            nodes().silence(0, "n2").promote(12_000, "n2", following="n1", fork=9_000),
            {"last": "n2"},
            ["promotion n2 12"],
        ),
        a_snapshot_lacks_it=(
            nodes().new_id(12_100, "n1", snapshot=9_000),
            {"kills": TWO_KILLS[:1]},
            ["restart n1 12"],
        ),
        two_restarts_within_one_poll_hide_the_first_snapshot=(
            nodes().new_id(12_200, "n1", snapshot=11_000),
            {"kills": [("n1", 12_010, 12_050), ("n1", 12_100, 12_200)]},
            ["restart n1 12", "restart n1 12"],
        ),
        a_volatile_primary_loaded_a_snapshot_of_its_replication=(
            nodes().new_id(12_100, "n1", snapshot=10_200).new_id(15_100, "n1"),
            {"kills": TWO_KILLS, "settings": VOLATILE},
            ["restart n1 12", "restart n1 15"],
        ),
        no_poll_shows_that_it_began_empty=(
            nodes().silence(12_000, "n1"),
            {"kills": TWO_KILLS, "settings": VOLATILE},
            ["restart n1 12", "restart n1 15"],
        ),
        a_users_fault_left_the_id_unchanged=(nodes(), {"faults": [("mine", "n1", 12_000)]}, []),
        it_changed_the_id=(
            nodes().new_id(12_100, "n1"),
            {"faults": [("mine", "n1", 12_000)]},
            ["restart n1 12"],
        ),
        the_id_changed_long_after_it=(
            nodes().new_id(15_100, "n1"),
            {"faults": [("mine", "n1", 12_000)]},
            [],
        ),
        no_poll_saw_the_last_primary=(nodes(), {"last": "n3"}, None),
        only_the_reader_was_seen=(nodes(), {"writer": "n2", "missed": ("n1", 13_000)}, None),
        the_reader_missed_it_before_a_failover=(
            nodes().new_id(12_100, "n1").promote(15_000, "n2", following="n3", fork=9_000),
            {"kills": TWO_KILLS[:1], "last": "n2", "missed": ("n1", 13_000)},
            ["restart n1 12"],
        ),
        polling_ended_before_the_restart=(
            nodes().silence(12_000, "n1"),
            {"kills": [("n1", 12_000, 28_000)]},
            ["restart n1 12"],
        ),
        one_poll_shows_a_parent_and_its_successor=(
            nodes()
            .promote(12_010, "n3", following="n1", fork=12_000)
            .promote(12_100, "n2", following="n3", fork=9_000),
            {"last": "n2"},
            ["promotion n2 12"],
        ),
        a_replica_restarted_and_was_promoted_between_two_polls=(
            nodes().silence(11_000, "n2").new_id(12_100, "n2", snapshot=9_000),
            {"kills": [("n2", 11_000, 12_010)], "last": "n2"},
            ["promotion n2 12"],
        ),
        no_poll_saw_the_writer_as_a_primary=(nodes(), {"writer": "n2"}, None),
        the_successor_followed_an_unseen_primary=(
            nodes().promote(12_000, "n2", following="n1", fork=None),
            {"last": "n2"},
            None,
        ),
    ),
)
def test_the_first_term_without_a_write_is_its_cause(polls, options, expected):
    assert cause(polls, **options) == expected


@pytest.mark.parametrize(("promoted_at", "is_second"), [(8_000, True), (11_000, False)])
def test_a_restarted_primary_is_a_second_one_only_if_it_had_been_replaced(promoted_at, is_second):
    """n1 restarts at 9 s and accepts the write, while n2 has the data from before the restart."""
    polls = nodes().promote(promoted_at, "n2", following="n1", fork=7_000)
    polls.silence(7_000, "n1").new_id(9_000, "n1").follow(12_000, "n1", "n2")
    found = find_cause(polls, last="n2", kills=[("n1", 7_000, 9_000)])
    assert found.event.new == "n2"
    assert found.has_second_primary is is_second


def test_a_restart_that_one_poll_shows_with_the_promotion_makes_no_second_primary():
    polls = nodes().promote(9_200, "n2", following="n1", fork=7_000)
    polls.silence(7_000, "n1").new_id(9_010, "n1").follow(12_000, "n1", "n2")
    found = find_cause(polls, last="n2", kills=[("n1", 7_000, 9_010)])
    assert (found.event.new, found.has_second_primary) == ("n2", False)


@pytest.mark.parametrize(("victim", "is_requested"), [("n1", False), ("n3", True)])
def test_an_election_may_precede_a_request_between_the_same_polls(victim, is_requested):
    polls = nodes().promote(12_050, "n2", following="n1", fork=9_000)
    steps = [
        fault("pause", 9_000, 13_000, node=victim),
        fault(
            "server-failover",
            12_100,
            12_900,
            how="SENTINEL FAILOVER",
            old="n1",
            new="n2",
            effect={"new": "n2"},
        ),
        event(60_000, polls.event()),
    ]
    (promotion,) = PrimaryChanges.of(recorded_on_shards(steps)).changes
    assert (promotion.request is not None) is is_requested


def test_a_replaced_primary_that_returns_and_prevails_is_a_second_primary():
    polls = nodes().silence(4_000, "n1").promote(5_000, "n2", **TO_N2).new_id(8_000, "n1")
    found = find_cause(polls.follow(13_000, "n2", "n1"), writer="n2", kills=[("n1", 4_000, 8_000)])
    assert (found.event.node, found.has_second_primary) == ("n1", True)


def test_a_replica_that_returns_as_a_second_primary_loses_its_own_writes():
    polls = nodes().silence(5_000, "n2").new_id(5_100, "n2").follow(13_000, "n2", "n1")
    cause = find_cause(polls, writer="n2", kills=[("n2", 5_000, 5_100)])
    assert [str(each) for each in cause.events] == ["the restart of n2 at 5.100 s"]


def test_offsets_that_never_advance_rule_out_no_later_restart():
    """The offset of a primary stays 0 until its first replica connects."""
    polled = nodes().new_id(12_100, "n1").new_id(15_100, "n1").event()
    replies = [replace(each, offset=0) for each in polled.replies]
    polls = SimpleNamespace(event=lambda: replace(polled, replies=replies))
    cause = find_cause(polls, kills=[("n1", 12_000, 12_100), ("n1", 15_000, 15_100)])
    assert [each.onset // MS for each in cause.events] == [12_000, 15_000]
