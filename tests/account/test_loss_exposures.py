"""The period whose writes a restart or a failover could have lost. Times are in ms."""

from harness.account.loss_exposures import loss_exposures
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS
from tests.support.replicated_runs import THREE_SHARDS, recorded_on_shards
from tests.support.short_runs import fault, primaries, table


def routes(*changes):
    return primaries((0, "n1"), (0, "n4", "s2"), (0, None, "s3"), *changes)


def kill(node, at):
    return fault("kill", at, at + 1000, node=node)


def cut(began, healed, replica="n2"):
    return fault("partition", began, healed, grudge={replica: ["n1"]})


TO_N2 = routes((10_000, "n2"))
FORCED = fault("failover", 9_900, 11_000, old="n1", new="n2")


@table(
    "steps, expected",
    {
        "a primary restarts": ([routes(), kill("n1", 5000)], [("n1", 0, 5000, "rest")]),
        "a replica restarts": ([routes(), kill("n2", 5000)], []),
        "the primary is unknown": ([kill("n2", 5000)], [("n2", 0, 5000, "rest")]),
        "it was down until the healing": (
            [routes(), kill("n1", 2000), kill("n1", 5000)],
            [("n1", 0, 2000, "rest"), ("n1", 3000, 5000, "rest")],
        ),
        "it returned at once": (
            [routes(), fault("restart", 2000, 3000, node="n1"), kill("n1", 5000)],
            [("n1", 0, 2000, "rest"), ("n1", 2000, 5000, "rest")],
        ),
        "it was never restarted": (
            [routes(), fault("kill", 2000, node="n1"), kill("n1", 5000)],
            [("n1", 0, 2000, "rest"), ("n1", 2000, 5000, "rest")],
        ),
        "only its own earlier promotion counts": (
            [
                routes((2000, "n2"), (3000, "n5", "s2"), (7000, "n1"), (9000, "n2")),
                kill("n2", 5000),
            ],
            [
                ("n2", 2000, 5000, "rest"),
                ("n1", 0, 2000, "rest"),
                ("n4", 0, 3000, "rest"),
                ("n1", 7000, 9000, "rest"),
            ],
        ),
        "a kill causes the failover": ([TO_N2, kill("n1", 9500)], [("n1", 0, 9500, "rest")]),
        "after a healed partition": (
            [TO_N2, cut(2000, 3000), fault("kill", 9500, 12_000, node="n1")],
            [("n1", 0, 9500, "rest")],
        ),
        "a partition causes it": ([TO_N2, cut(8000, 12_000)], [("n1", 8000, 12_000, "hold")]),
        "which is never healed": ([TO_N2, cut(8000, None)], [("n1", 8000, END_MS + 1, "hold")]),
        "it spares the successor": ([TO_N2, cut(8000, 12_000, "n3")], [("n1", 0, 10_000, "rest")]),
        "a forced failover": (
            [TO_N2, cut(8000, 12_000), FORCED],
            [("n1", 8000, 10_000, "interval")],
        ),
        "forced after the healing": ([TO_N2, cut(2000, 3000), FORCED], [("n1", 0, 10_000, "rest")]),
    },
)
def test_exposures(steps, expected):
    found = loss_exposures(recorded_on_shards(steps, THREE_SHARDS))
    assert [(e.node, e.since // MS, e.until // MS, e.set_by) for e in found] == expected
