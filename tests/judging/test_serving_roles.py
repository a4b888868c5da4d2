"""The role in which a node served a read at 10 s. Times are in ms."""

from harness.judging.serving_roles import OLD_PRIMARY, PRIMARY, REPLICA, role_of
from tests.support.health_runs import roles
from tests.support.judged_runs import END_MS
from tests.support.replicated_runs import THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import event, fault, primaries, read, table


def routes(*changes):
    return primaries((0, "n1"), (0, "n4", "s2"), *changes)


def reports(*changes):
    return event(END_MS, roles(*changes))


TO_N2 = routes((5_000, "n2"))
N1, N2 = {"served_by": "n1"}, {"served_by": "n2"}
REQUEST = fault("failover", 9_000, 9_100, old="n1", new="n2")


@table(
    "steps, fields, expected",
    {
        "clients were sent to it": ([routes()], N1, PRIMARY),
        "the reply states the role": ([routes()], N1 | {"role": REPLICA}, REPLICA),
        "the node is unknown": ([], {"served_by": None, "role": PRIMARY}, ""),
        "nothing shows the role": ([routes()], N2, ""),
        "it is promoted later": ([routes((20_000, "n2"))], N2, ""),
        "the polls show a replica": (
            [
                routes(),
                reports((0, "n2", PRIMARY), (5_000, "n2", REPLICA), (20_000, "n2", PRIMARY)),
            ],
            N2,
            REPLICA,
        ),
        "they show its promotion late": (
            [routes(), REQUEST, reports((0, "n2", REPLICA), (10_500, "n2", PRIMARY))],
            N2,
            PRIMARY,
        ),
        "they never show it": (
            [routes(), REQUEST, reports((0, "n2", REPLICA), (10_500, "n2", None))],
            N2,
            REPLICA,
        ),
        "but its reply does": (
            [routes(), REQUEST, reports((0, "n2", REPLICA), (10_500, "n2", None))],
            N2 | {"role": PRIMARY},
            PRIMARY,
        ),
        "a client chose the node": ([routes()], {"node": "n1"}, ""),
        "and it reported its role": (
            [routes(), reports((0, "n1", PRIMARY))],
            {"node": "n1"},
            PRIMARY,
        ),
        "it had been replaced": ([TO_N2], N1, OLD_PRIMARY),
        "and still reported its old role": ([TO_N2, reports((0, "n1", PRIMARY))], N1, OLD_PRIMARY),
        "or was silent": ([TO_N2, reports((0, "n1", None))], N1, ""),
        "but replied as a primary": (
            [TO_N2, reports((0, "n1", None))],
            N1 | {"role": PRIMARY},
            OLD_PRIMARY,
        ),
        "after it had been a replica": (
            [TO_N2, reports((6_000, "n1", REPLICA))],
            N1 | {"role": PRIMARY},
            "",
        ),
        "it had returned": ([routes((5_000, "n2"), (7_000, "n1"))], N1, PRIMARY),
        "another shard failed over": ([routes((5_000, "n5", "s2"))], N1, PRIMARY),
        "although slots had moved": (
            [routes((5_000, "n5", "s2")), fault("move-slots", 1_000, 2_000)],
            N1,
            PRIMARY,
        ),
        "its successor joined this shard later": (
            [routes((5_000, "n5", "s2"), (20_000, "n5"))],
            N1,
            PRIMARY,
        ),
        "clients never used the successor": ([routes(), REQUEST], N1, PRIMARY),
        "they used it only before": ([routes((1_000, "n2"), (2_000, "n1")), REQUEST], N1, PRIMARY),
        "they used it again": (
            [routes((1_000, "n2"), (2_000, "n1"), (9_000, "n2"))],
            N1,
            OLD_PRIMARY,
        ),
    },
)
def test_role(steps, fields, expected):
    recorded = recorded_on_shards([*steps, read(10_000, [], **fields)], THREE_SHARDS)
    assert role_of(recorded.pairs[0], recorded) == expected


def test_a_request_without_a_known_successor_replaces_no_primary():
    steps = [routes((2_000, None), (3_000, "n1")), fault("failover", 1_000, 1_100, old="n1")]
    recorded = recorded_on_shards([*steps, read(20_000, [], **N1)], THREE_SHARDS)
    assert role_of(recorded.pairs[0], recorded) == PRIMARY
