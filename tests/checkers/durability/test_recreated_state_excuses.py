"""When a client that loads a function library again proves that the library was lost."""

from tests.support.judged_runs import UNKNOWN, VALID
from tests.support.short_runs import ShortRun, assert_check, call, primaries, replied_by, table

RECREATED = "state-recreated"
STABLE = [(0, "n1")]


def load(at, node="n1", name="lib", **fields):
    return replied_by(node, call(at, "script", [["w", 0, at]], created_state=(name,), **fields))


def judge(loads, routes, **spec):
    seen = call(20_000, "txn", [["w", 1, 1]]), call(20_010, "read", [["r", 1, None]], [["r", 1, 1]])
    return ShortRun("rw-register", [*loads, *seen, primaries(*routes)], **spec).judge()


@table(
    "loads, routes, expected",
    {
        "again": ([load(100), load(101)], STABLE, RECREATED),
        "concurrently": ([load(100, until=102), load(101)], STABLE, VALID),
        "after the first of two concurrent loads": (
            [load(100, until=110), load(101, until=120), load(115, until=130)],
            STABLE,
            RECREATED,
        ),
        "another library": ([load(100), load(200, name="other")], STABLE, VALID),
        "after an indeterminate load": ([load(100, type="info"), load(200)], STABLE, VALID),
        "in an operation that then failed": (
            [load(100), load(200, type="fail")],
            STABLE,
            RECREATED,
        ),
        "after a failover": ([load(100), load(200, "n2")], [*STABLE, (150, "n2")], RECREATED),
        "in another shard": ([load(100), load(200, "n2")], [*STABLE, (0, "n2", "s2")], VALID),
        "on a node that changed shards": (
            [load(100), load(200)],
            [*STABLE, (150, "n1", "s2")],
            VALID,
        ),
        "on one unknown node": ([load(100, "n2"), load(200, "n2")], STABLE, RECREATED),
        "on two unknown nodes": ([load(100, "n2"), load(200, "n3")], STABLE, VALID),
    },
)
def test_a_load_after_an_acknowledged_load_in_the_same_shard_is_a_loss(loads, routes, expected):
    assert_check(judge(loads, routes), "retained", expected)


REPLACED = [(0, "n2"), (50, "n1")]


@table(
    "repair, routes, expected",
    {
        "confirmed": (load(200), STABLE, RECREATED),
        "on the same node": (load(200, type="info"), STABLE, UNKNOWN),
        "on its successor": (load(200, "n2", type="info"), [*STABLE, (150, "n2")], UNKNOWN),
        "on a former primary": (load(200, "n2", type="info"), REPLACED, VALID),
        "on a former primary that is soon seen to return": (
            load(200, "n2", type="info"),
            [*REPLACED, (2201, "n2")],
            UNKNOWN,
        ),
        "on a former primary that returns later": (
            load(200, "n2", type="info"),
            [*REPLACED, (2202, "n2")],
            VALID,
        ),
        "on a node that is first promoted much later": (
            load(200, "n2", type="info"),
            [*STABLE, (9000, "n2")],
            UNKNOWN,
        ),
    },
)
def test_with_a_write_concern_an_unconfirmed_load_proves_nothing(repair, routes, expected):
    assert_check(judge([load(100), repair], routes, write_concern="wait=1"), "retained", expected)
