"""Which lists a node may return, and when a difference between nodes is only lag."""

import pytest

from harness.history.event_types.redundancy import RedundancySeen
from tests.support.judged_runs import END_MS, HEALED_MS, INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    event,
    final,
    read,
    table,
)

WENT_BACK, DIFFERENT = "replica-went-back", "replicas-not-converged"
DEADLINE_MS = HEALED_MS + 30_000
BOTH = [1, 2]


def append(at, element, **fields):
    return call(at, "append", element, [element, None], **fields)


def at_node(at, value, node="n2", **fields):
    return read(at, value, node=node, role="primary" if node == "n1" else "replica", **fields)


def last(node, value, replied=DEADLINE_MS, **fields):
    return at_node(replied - 1, value, node, **fields)


def absent(*nodes):
    return event(END_MS, RedundancySeen(replicas=1, absent=[*nodes]))


def judge(steps, workload="replica-reads", **options):
    """Check a run on two nodes that first appends 1 and 2."""
    steps = [append(0, 1), append(2, 2), final(BOTH), *steps]
    return ShortRun(workload, steps, nodes=2, **options).judge()


AGREEMENT = [last("n1", BOTH), last("n2", BOTH)]


@table(
    "steps, expected",
    {
        "equal": (AGREEMENT, VALID),
        "different at the deadline": ([last("n1", BOTH), last("n2", [1])], DIFFERENT),
        "one node was read just before it": (
            [last("n1", BOTH, DEADLINE_MS - 1), last("n2", [1])],
            UNKNOWN,
        ),
        "an equal key was read before it": (
            [
                *(last("n1", BOTH), last("n2", [1])),
                *(last(node, [], DEADLINE_MS - 9, key=1) for node in ("n1", "n2")),
            ],
            DIFFERENT,
        ),
        "equal when read again": ([last("n2", [1], DEADLINE_MS - 9), *AGREEMENT], VALID),
        "an empty key besides": ([*AGREEMENT, last("n1", [], key=1), last("n2", [], key=1)], VALID),
        "a node was not read": ([last("n1", BOTH)], UNKNOWN),
        "a node was read only during the run": ([last("n1", BOTH), at_node(50, BOTH)], UNKNOWN),
        "a node did not reply": ([last("n1", BOTH), last("n2", None, type="fail")], UNKNOWN),
        "no node was read": ([], UNKNOWN),
        "a remaining node did not reply": (
            [absent("n3"), last("n1", BOTH), last("n2", None, type="fail")],
            UNKNOWN,
        ),
        "two nodes remain": ([absent("n3"), *AGREEMENT], VALID),
        "two nodes remain for one of the keys": (
            [absent("n3"), *AGREEMENT, last("n1", [], key=1)],
            VALID,
        ),
        "a key that only the primary's clients read": ([*AGREEMENT, final([], key=1)], VALID),
    },
)
def test_nodes_must_agree_by_the_deadline(steps, expected):
    assert_check(judge(steps), "converged", expected)


def test_convergence_is_not_required_if_every_replica_is_being_replaced():
    results = judge([absent("n2"), last("n1", BOTH)])
    assert_check(results, "converged", NOT_REQUIRED, gated=UNKNOWN)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"max_recovery_s": 30.001}, UNKNOWN),
        ({"max_recovery_s": 30}, DIFFERENT),
        ({"recovery_error": "n2 is down"}, UNKNOWN),
    ],
)
def test_a_difference_may_be_lag_until_the_recovery_ends(options, expected):
    results = judge([last("n1", BOTH), last("n2", [1])], **options)
    assert_check(results, "converged", expected, alone=False)


@table(
    "steps, expected",
    {
        "growing": ([at_node(10, [1]), at_node(20, BOTH)], VALID),
        "shrinking": ([at_node(10, BOTH), at_node(11, [1])], WENT_BACK),
        "shrinking in overlapping reads": ([at_node(10, BOTH, until=12), at_node(11, [1])], VALID),
        "shrinking after a longer read": (
            [at_node(10, [1]), at_node(20, BOTH), at_node(30, [1])],
            WENT_BACK,
        ),
        "a fork in overlapping reads": ([at_node(10, [1], until=12), at_node(11, [2])], WENT_BACK),
        "another node lags": ([at_node(10, BOTH), at_node(20, [1], "n3")], VALID),
        "another key is shorter": ([at_node(10, BOTH), at_node(20, [], key=1)], VALID),
        "one known server": (
            [at_node(10, BOTH, server="a"), at_node(20, [1], server="a")],
            WENT_BACK,
        ),
        "two servers, or one that restarted": (
            [at_node(10, BOTH, server="a"), at_node(20, [1], server="b")],
            UNKNOWN,
        ),
        "two servers that ran at once": (
            [
                at_node(10, BOTH, server="a"),
                at_node(20, [1], server="b"),
                at_node(30, BOTH, server="a"),
            ],
            VALID,
        ),
        "two connections that were open at once": (
            [
                at_node(10, BOTH, server="connection 1"),
                at_node(20, [1], server="connection 2"),
                at_node(30, BOTH, server="connection 1"),
            ],
            UNKNOWN,
        ),
        "no read of a node": ([], UNKNOWN),
        "only empty lists": ([at_node(10, [])], UNKNOWN),
        "a fork after a shorter overlapping read": (
            [
                append(4, 3),
                at_node(10, BOTH, until=20),
                at_node(11, [1], until=20),
                at_node(12, [1, 3]),
            ],
            WENT_BACK,
        ),
        "a failed read": ([at_node(10, BOTH), at_node(20, None, type="fail")], VALID),
    },
)
@pytest.mark.parametrize("is_promised", [True, False])
@pytest.mark.parametrize("check", ["replica-prefixes", "sessions"])
def test_a_node_must_not_go_back_if_the_target_promises_that(check, is_promised, steps, expected):
    results = judge(steps, promises=["replica-prefixes"] * is_promised)
    if check == "sessions" and expected == WENT_BACK:
        expected = INVALID  # this check does not name types of violation
    required = expected if is_promised else NOT_REQUIRED
    assert_check(results, check, required, gated=expected, alone=False)


def test_reads_of_the_primary_do_not_test_the_prefixes_of_replicas():
    results = judge([at_node(10, BOTH, "n1")], promises=["replica-prefixes"])
    assert_check(results, "replica-prefixes", UNKNOWN)


@pytest.mark.parametrize(("seen", "expected"), [([3], VALID), ([4], INVALID)])
def test_a_node_must_show_the_appends_of_one_client_in_order(seen, expected):
    appends = [append(4, 3, key=1, process=99), append(6, 4, key=1, process=99)]
    results = judge([*appends, at_node(20, seen, key=1)], "sessions", promises=["replica-prefixes"])
    assert_check(results, "sessions", expected)


@table(
    "steps, expected",
    {
        "a prefix": ([at_node(10, [1])], VALID),
        "an append in flight": (
            [at_node(10, [*BOTH, 3], until=20), append(19, 3, type="info")],
            VALID,
        ),
        "an append from the future": (
            [at_node(10, [*BOTH, 3], until=20), append(20, 3, type="info")],
            "replica-value-never-appended",
        ),
        "a failed append": (
            [append(4, 3, type="fail"), at_node(10, [*BOTH, 3])],
            "replica-failed-append-visible",
        ),
        "another key's element": (
            [at_node(10, [1]), at_node(20, [1], key=1)],
            "replica-value-never-appended",
        ),
        "a duplicate": ([at_node(10, [1, 2, 1])], "replica-duplicated-append"),
        "another order than the primary's": ([at_node(10, [2, 1])], "replica-reordered"),
        "a gap, which a failover can leave": ([at_node(10, [2])], VALID),
        "only empty lists": ([at_node(10, [])], UNKNOWN),
        "two orders, and then a shorter read": (
            [
                append(4, 3, key=1),
                append(6, 4, key=1),
                at_node(10, [3, 4], key=1),
                at_node(20, [4, 3], key=1),
                at_node(30, [3], key=1),
            ],
            "replica-reordered",
        ),
    },
)
def test_a_node_returns_only_appended_elements_in_one_order(steps, expected):
    assert_check(judge(steps, "sessions"), "node-values", expected)


@table(
    "steps, gated",
    {
        "never read": ([], VALID),
        "read at a replica": ([at_node(10, [*BOTH, 3])], INVALID),
        "retained by one node": (
            [at_node(10, [*BOTH, 3]), last("n2", [*BOTH, 3], DEADLINE_MS - 9)],
            VALID,
        ),
    },
)
def test_the_loss_of_an_unacknowledged_element_that_was_read_is_only_measured(steps, gated):
    results = judge([append(4, 3, type="info"), *steps, *AGREEMENT])
    assert_check(results, "seen-then-gone", NOT_REQUIRED, gated=gated)
