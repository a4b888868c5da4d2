"""The promotions that routes, roles and requests show. Times are in ms."""

from msgspec.structs import replace

from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.events import RolesSeen
from tests.support.health_runs import roles
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import ShortRun, event, fault, primaries, table


def changes_of(*steps):
    return PrimaryChanges.of(recorded_on_shards(steps, THREE_SHARDS))


def routes(*changes):
    return primaries((0, "n1"), *changes)


def reports(*changes):
    """n2 is a replica from 8 s."""
    return event(END_MS, roles((8_000, "n2", "replica"), *changes))


PROMOTED = reports((10_000, "n2", "primary"))
UNUSED = (None, "n2", 8_000, 10_000)


@table(
    "steps, expected",
    {
        "clients never used it": ([routes(), PROMOTED], [UNUSED]),
        "the node was silent before": (
            [routes(), reports((9_000, "n2", None), (10_000, "n2", "primary"))],
            [UNUSED],
        ),
        "the route follows the report": (
            [routes((11_000, "n2")), PROMOTED],
            [("n1", "n2", 8_000, 11_000)],
        ),
        "it precedes the report": ([routes((9_000, "n2")), PROMOTED], [("n1", "n2", 7_000, 9_000)]),
        "it is an earlier promotion": (
            [routes((3_000, "n2")), PROMOTED],
            [("n1", "n2", 1_000, 3_000), UNUSED],
        ),
        "it is a later promotion": (
            [routes((13_000, "n2")), PROMOTED],
            [UNUSED, ("n1", "n2", 11_000, 13_000)],
        ),
        "it leads to another node": (
            [routes((11_000, "n3")), PROMOTED],
            [UNUSED, ("n1", "n3", 9_000, 11_000)],
        ),
        "a request may be executed late": (
            [fault("failover", 1_000, 2_000, old="n1")],
            [("n1", None, 1_000, 11_000)],
        ),
        "another fault names a new primary": (
            [fault("upgrade", 1_000, 2_000, old="n1", new="n2")],
            [("n1", "n2", 1_000, 1_000)],
        ),
    },
)
def test_promotions(steps, expected):
    found = changes_of(*steps).changes
    assert [(c.old, c.new, c.earliest // MS, c.latest // MS) for c in found] == expected


@table(
    "step, text",
    {
        "an election": (routes((5_000, "n2")), "the failover from n1 to n2 at 5.000 s"),
        "from an unknown primary": (PROMOTED, "the failover to n2 at 10.000 s"),
        "a request": (fault("failover", 1_000, old="n1"), "the requested failover at 1.000 s"),
        "a command": (
            fault("failover", 1_000, old="n1", new="n2", how="FAILOVER TO ::1 6380"),
            "the FAILOVER from n1 to n2 at 1.000 s",
        ),
    },
)
def test_a_promotion_is_named_by_what_is_known(step, text):
    assert [str(each) for each in changes_of(step).changes] == [text]


@table(
    "node, at, shard",
    {"initially": ("n5", 4_000, "s2"), "moved": ("n5", 6_000, "s1"), "unknown": ("n9", 0, None)},
)
def test_a_node_belongs_to_the_shard_that_it_last_served(node, at, shard):
    assert changes_of(routes((5_000, "n5"))).shard_of(node, at * MS) == shard


@table(
    "old, other_old, other_new, expected",
    {
        "two shards": ("n1", "n4", "n5", True),
        "the other's old primary is unknown": ("n1", None, "n2", False),
        "its own is unknown": (None, "n1", "n2", False),
        "the other's successor is unknown": ("n1", "n1", None, False),
        "a shard has no primary": (None, "n4", "n5", False),
    },
)
def test_only_known_nodes_are_in_different_shards(old, other_old, other_new, expected):
    changes = changes_of(routes((0, "n4", "s2"), (0, None, "s3")))
    change, other = Change(old, "n3", 1, 2), Change(other_old, other_new, 1, 2)
    assert changes.are_in_different_shards(change, other, 3) is expected


@table(
    "kind, details, count",
    {
        "the successor restarted": ("kill", {"node": "n2"}, 1),
        "another node did": ("kill", {"node": "n3"}, 0),
        "an unknown node did": ("chase", {}, 1),
        "the successor was paused": ("pause", {"node": "n2"}, 0),
        "a migration with a kill counts once": ("move-and-kill", {"node": "n2"}, 1),
    },
)
def test_faults_after_which_a_successor_may_lack_data(kind, details, count):
    changes = changes_of(routes((5_000, "n2")), fault(kind, 2_000, 3_000, **details))
    assert len(changes.faults_that_emptied(changes.changes[0], 0)) == count


def test_a_node_that_is_promoted_on_its_own_data_replaces_no_known_primary():
    polls = PolledNodes(NODES).follow(4_000, "n1", "n2")
    polls.promote(5_000, "n1", following="n2", fork=4_000)
    (change,) = changes_of(event(END_MS, polls.event())).changes
    assert (change.old, change.new) == (None, "n1")


def test_a_second_name_of_the_primary_is_not_promoted():
    seen = [(0, "n1", "primary"), (0, "n2", "replica"), (10_000, "n2", "primary")]
    reported = [replace(each, history="a") for each in roles(*seen).changes]
    steps = primaries((0, "n1"), servers=["x"]), event(END_MS, RolesSeen(changes=reported))
    assert changes_of(*steps).changes == []


def test_a_run_without_discovered_servers_has_no_initial_shards():
    assert PrimaryChanges.of(ShortRun("set", []).recorded()).shard_of("n1", 0) is None
