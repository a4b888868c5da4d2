"""Without polled ids, each promotion and restart that may have lost a write is a candidate.

The write is acknowledged at 10.1 s. Times are in ms.
"""

from harness.account.loss_causes import MissingWrite, Visit, cause_of_loss, earlier_events
from harness.account.primary_changes import Change, PrimaryChanges
from harness.history.recorded import Recorded
from tests.support.history_builders import MS
from tests.support.polled_nodes import PolledNodes
from tests.support.replicated_runs import NODES, THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import event, fault, primaries, table


def routes(*changes):
    return primaries((0, "n1"), (0, "n4", "s2"), (0, "n6", "s3"), *changes)


def kill(node, at=12_000):
    return fault("kill", at, at + 100, node=node)


def migration(at, target="s2"):
    return fault("move-slots", at, at + 100, source="s1", target=target)


def find_cause(steps, writer="n1", held=None, reader=None, gone_by=25_000):
    written = Visit(writer, 10_100 * MS, 10_101 * MS)
    held = Visit(held, 11_000 * MS, 11_001 * MS) if held else written
    missed = reader and Visit(reader, (gone_by - 1) * MS, gone_by * MS)
    write = MissingWrite(written, held, gone_by * MS, missed)
    return cause_of_loss(write, recorded_on_shards(steps, THREE_SHARDS))


def names(cause):
    return [f"to {e.new}" if isinstance(e, Change) else f"restart {e.node}" for e in cause.events]


SEEN_LATE = routes((11_000, "n2"), (15_000, "n3"))


@table(
    "steps, options, expected",
    {
        "a failover": ([routes((12_000, "n2"))], {}, ["to n2"]),
        "after the write was gone": ([routes((20_000, "n2"))], {"gone_by": 13_000}, []),
        "the writer's own promotion": ([routes((5_000, "n2"))], {"writer": "n2"}, []),
        "which had replaced the reader": (
            [routes((5_000, "n2"))],
            {"writer": "n2", "reader": "n1"},
            ["to n2"],
        ),
        "its own promotion was seen late": (
            [SEEN_LATE],
            {"writer": "n2", "reader": "n3"},
            ["to n3"],
        ),
        "it was seen late, and slots moved": (
            [SEEN_LATE, migration(12_000)],
            {"writer": "n2", "reader": "n3"},
            ["to n2", "to n3"],
        ),
        "it followed the write": (
            [routes((13_000, "n2"), (16_000, "n3"))],
            {"writer": "n2", "reader": "n3"},
            ["to n2", "to n3"],
        ),
        "only a stale primary had it": ([routes((5_000, "n2"), (15_000, "n1"))], {}, ["to n2"]),
        "a migration may have copied it": (
            [routes((5_000, "n2"), (15_000, "n3")), migration(11_000)],
            {},
            ["to n2", "to n3"],
        ),
        "a replica had it": (
            [routes((5_000, "n2"), (15_000, "n1"))],
            {"writer": "n2", "held": "n3"},
            ["to n2", "to n1"],
        ),
        "the primary restarted": ([routes(), kill("n1")], {}, ["restart n1"]),
        "an unknown node restarted": (
            [routes(), fault("chase", 12_000, 13_000)],
            {},
            ["restart None"],
        ),
        "another shard's primary restarted": ([kill("n4"), routes()], {}, []),
        "a replica restarted": ([routes(), kill("n3")], {}, []),
        "slots had moved": ([routes(), migration(2_000), kill("n3")], {}, []),
        "it may have moved": (
            [routes(), fault("move-replica", 2_000, 2_100), kill("n3")],
            {},
            ["restart n3"],
        ),
        "the reader restarted": (
            [routes((15_000, "n2")), kill("n3")],
            {"reader": "n3"},
            ["restart n3", "to n2"],
        ),
        "its promotion stands for that restart": (
            [routes((15_000, "n2"), (18_000, "n3")), kill("n3")],
            {"reader": "n3"},
            ["to n2", "to n3"],
        ),
        "but an earlier promotion does not": (
            [routes((3_000, "n3"), (6_000, "n1")), kill("n3")],
            {"reader": "n3"},
            ["to n1", "restart n3"],
        ),
    },
)
def test_candidates(steps, options, expected):
    cause = find_cause(steps, **options)
    assert (names(cause), cause.is_measured) == (expected, False)


@table(
    "steps, expected",
    {
        "a failover": ([routes((5_000, "n2"))], ["to n2"]),
        "a later failover": ([routes((25_000, "n2"))], []),
        "the primary restarted": ([routes(), kill("n1")], ["restart n1"]),
        "a Sentinel restarted": ([kill("sentinel1")], []),
    },
)
def test_every_earlier_event_may_explain_a_wrong_total(steps, expected):
    assert names(earlier_events(20_000 * MS, recorded_on_shards(steps, THREE_SHARDS))) == expected


@table(
    "migrations, reader, expected_ms",
    {
        "no slots moved": ([], "n4", []),
        "the reader is in another shard": ([migration(2_000)], "n4", [2_000]),
        "it is in the writer's shard": ([migration(2_000)], "n2", []),
        "its shard is unknown": ([migration(2_000)], "n9", []),
        "only one was to its shard": ([migration(2_000), migration(4_000, "s3")], "n4", [2_000]),
        "none was": ([migration(2_000), migration(4_000)], "n6", [4_000]),
        "within the loss window": ([migration(12_000)], "n4", [12_000]),
    },
)
def test_a_migration_may_have_carried_the_write_to_its_reader(migrations, reader, expected_ms):
    cause = find_cause([routes(), *migrations], reader=reader)
    assert [each.began // MS for each in cause.migrations] == expected_ms
    assert not cause.is_measured


@table("reader, is_measured", {"same shard": ("n2", True), "another shard": ("n4", False)})
def test_such_a_migration_makes_a_measured_cause_a_candidate(reader, is_measured):
    polls = PolledNodes(NODES).promote(12_000, "n2", following="n1", fork=9_000)
    steps = [routes((12_000, "n2")), migration(2_000), event(60_000, polls.event())]
    cause = find_cause(steps, reader=reader)
    assert (names(cause), cause.is_measured) == (["to n2"], is_measured)


def test_a_primary_is_not_stale_because_a_slow_read_began_before_its_promotion():
    written, held = Visit("n2", 10_100 * MS, 10_101 * MS), Visit("n2", 9_000 * MS, 11_000 * MS)
    write = MissingWrite(written, held, 25_000 * MS, Visit("n3", 24_999 * MS, 25_000 * MS))
    recorded = recorded_on_shards([routes((9_500, "n2"), (15_000, "n3"))], THREE_SHARDS)
    assert names(cause_of_loss(write, recorded)) == ["to n3"]


def test_a_shard_without_a_primary_does_not_affect_a_measured_cause():
    polls = PolledNodes(NODES).promote(12_000, "n2", following="n1", fork=9_000)
    steps = [primaries((0, "n1"), (0, None, "s2"), (12_000, "n2")), event(60_000, polls.event())]
    cause = find_cause(steps)
    assert (names(cause), cause.is_measured) == (["to n2"], True)


def test_a_history_without_a_record_has_no_initial_shards():
    steps = [routes(), event(60_000, PolledNodes(NODES).event())]
    recorded = Recorded(recorded_on_shards(steps).history)
    assert PrimaryChanges.of(recorded).shard_of("n2", 0) is None
