"""A migration concerns a write only if it moved the write's slot while the write existed.

The write is acknowledged at 10.1 s, in the slot 100 of the shard s1. Times are in ms.
"""

from msgspec.structs import replace

from harness.account.loss_causes import MissingWrite, Visit, cause_of_loss
from harness.history.events import SlotsSeen
from tests.support.history_builders import MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import event, fault, primaries, table


def migration(began=9_000, healed=20_000, first=100, target="s2", **effect):
    details = {"first": first, "last": first + 10, "source": "s1", "target": target}
    return fault("move-slots", began, healed, effect={"moves": 2, **effect}, **details)


def agreed(at, **fields):
    return event(59_000, SlotsSeen(owners={"n1": "0-16383=s1"}, unchanged_ms=59_000 - at, **fields))


def cause(steps, *, lossy=("n2", "n5"), reader="n2", fork=9_000):
    """Return the cause, if the replicas `lossy` were promoted at 12 s with the data of `fork`."""
    routes, replies = [(0, "n1"), (0, "n4", "s2")], []
    for shard, nodes in (("s1", NODES), ("s2", ["n4", "n5"])):
        polls = PolledNodes(nodes, history=shard)
        if nodes[1] in lossy:
            polls.promote(12_000, nodes[1], following=nodes[0], fork=fork)
            polls.follow(12_000, nodes[0], nodes[1])
            routes.append((12_000, nodes[1], shard))
        replies += polls.event().replies
    polled = replace(polls.event(), replies=sorted(replies, key=lambda each: each.asked))
    recorded = recorded_on_shards([*steps, primaries(*routes), event(60_000, polled)], THREE_SHARDS)
    written, missed = Visit("n1", 10_100 * MS, 10_101 * MS), Visit(reader, 24_999 * MS, 25_000 * MS)
    write = MissingWrite(written, written, missed.answered, missed, slots=frozenset({100}))
    found = cause_of_loss(write, recorded)
    return found.event.new if found.event else [each.new for each in found.events]


EARLY = migration(1_000, 2_000, goes_on=True)
AT_DESTINATION = {"lossy": ["n5"], "reader": "n5"}


@table(
    "steps, options, expected",
    {
        "its slot went back and forth": ([migration()], {}, ["n2", "n5"]),
        "other slots did": ([migration(first=200)], {}, "n2"),
        "it visited another shard": ([migration(target="s3")], {}, "n2"),
        "it never turned back": ([migration(moves=0)], {}, "n2"),
        "the destination kept all data": ([migration()], {"lossy": ["n2"]}, "n2"),
        "only the destination lost data": ([migration()], AT_DESTINATION, "n5"),
        "its failover may have been harmless": (
            [migration()],
            AT_DESTINATION | {"fork": 12_000},
            ["n5"],
        ),
        "the migration has no known end": ([EARLY], {"reader": "n5"}, ["n2", "n5"]),
        "the nodes agreed too late": ([EARLY, agreed(15_000)], {"reader": "n5"}, ["n2", "n5"]),
        "they agreed before the write": ([EARLY, agreed(3_000)], {"reader": "n5"}, ["n2"]),
        "they agreed, but it was stuck": (
            [EARLY, agreed(3_000, moving=["100-110"])],
            {"reader": "n5"},
            ["n2", "n5"],
        ),
    },
)
def test_a_write_is_followed_through_the_migrations_of_its_slot(steps, options, expected):
    assert cause(steps, **options) == expected
