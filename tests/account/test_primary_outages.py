"""A primary is out while a partition separates it from most nodes. Times are in ms."""

from harness.account.primary_outages import primary_outages
from harness.history.events import FaultBegan
from tests.support.replicated_runs import recorded_on_shards
from tests.support.short_runs import event, primaries, table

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
