"""A primary is out while it is stopped, or separated from most nodes. Times are in ms."""

from harness.account.primary_outages import primary_outages
from harness.history.events import FaultBegan
from tests.support.health_runs import roles
from tests.support.judged_runs import END_MS
from tests.support.replicated_runs import recorded_on_shards
from tests.support.short_runs import event, fault, primaries, read, table

SENTINELS = ["sentinel1", "sentinel2", "sentinel3"]


@table(
    "details, count",
    {
        "it hears no replica": ({"grudge": {"n1": ["n2", "n3"]}}, 1),
        "no replica hears it": ({"grudge": {"n2": ["n1"], "n3": ["n1"]}}, 1),
        "it hears one replica": ({"grudge": {"n1": ["n2"]}}, 0),
        "it also hears no Sentinel": ({"grudge": {"n1": ["n2", *SENTINELS]}}, 0),
        "the Sentinels stay with the other side of a pair": (
            {"grudge": {"n1": ["n2", *SENTINELS]}, "kind": "pair"},
            1,
        ),
        "its zone is cut off": (
            {"grudge": {"n1": ["n2"]}, "kind": "zone", "members": ["n1", "n3"]},
            1,
        ),
        "a zone with most nodes is cut off": (
            {"grudge": {"n1": ["n2", "n3"]}, "kind": "zone", "members": ["n2", "n3"]},
            0,
        ),
    },
)
def test_partitions(details, count):
    steps = [primaries((0, "n1")), event(1000, FaultBegan(fault="partition", did=details))]
    assert len(primary_outages(recorded_on_shards(steps))) == count


@table(
    "node, others, expected",
    {
        "its reply ends the outage": ("n1", [], [(1000, 5100)]),
        "another node's reply does not": ("n2", [], [(1000, 6000)]),
        "nor does a reply during a partition": (
            "n1",
            [fault("partition", 4000, 5500, grudge={"n1": SENTINELS})],
            [(1000, 6000)],
        ),
        "a further stop is another outage": (
            "n1",
            [fault("kill", 5200, 7000, node="n1")],
            [(1000, 5100), (5200, 7000)],
        ),
    },
)
def test_polls_that_notice_a_restart_late(node, others, expected):
    polls = roles((0, "n1", "primary"), (1000, "n1", None), (6000, "n1", "primary"))
    steps = [primaries((0, "n1")), fault("kill", 1000, 5000, node="n1"), event(END_MS, polls)]
    recorded = recorded_on_shards([*steps, *others, read(5100, [], served_by=node)])
    found = [
        (round(e.since / 1e6, -2), round(e.until / 1e6, -2)) for e in primary_outages(recorded)
    ]
    assert found == expected
