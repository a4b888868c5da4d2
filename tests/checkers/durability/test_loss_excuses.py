"""Which losses --max-loss allows, and when the length of a loss window is unknown."""

import pytest

from tests.support.judged_runs import INVALID, UNKNOWN, VALID
from tests.support.short_runs import (
    NOT_REQUIRED,
    ShortRun,
    assert_check,
    call,
    exemptions_of,
    fault,
    final,
    primaries,
    read,
    replied_by,
    table,
)


def kept(acknowledged, node="n1"):
    return acknowledged, node, True


def lost(acknowledged, node="n1"):
    return acknowledged, node, False


def judge(writes, steps=(), **spec):
    """Check a run of `set` whose writes take 1 ms. Each adds the time of its reply."""
    adds = [replied_by(node, call(at - 1, "add", at)) for at, node, _ in writes]
    retained = sorted(at for at, _, is_kept in writes if is_kept)
    return ShortRun("set", [*adds, *steps, final(retained)], **spec).judge()


FAILOVER = primaries((0, "n1"), (1500, "n2"))
MOVE = primaries((0, "n1"), (1500, "n1"), servers=["a", "b"])  # one name, two servers
RESTART = fault("kill", 1500, 1600, node="n1")


@table(
    "writes, steps, expected",
    {
        "no loss": ([kept(1000)], [], VALID),
        "a successor at the limit": ([lost(1000), kept(2000, "n2")], [FAILOVER], VALID),
        "a successor just after it": ([lost(1000), kept(2001, "n2")], [FAILOVER], INVALID),
        "a stale primary outlasts its successor's first write": (
            [lost(1000), kept(1600, "n2"), lost(2001)],
            [FAILOVER],
            INVALID,
        ),
        "no successor": ([lost(1000), lost(2000)], [FAILOVER], UNKNOWN),
        "no successor, but already too long": ([lost(1000), lost(2001)], [FAILOVER], INVALID),
        "no successor, but the node was killed": ([lost(1000)], [FAILOVER, RESTART], VALID),
        "a successor that wrote just before it was noticed": (
            [lost(1000), kept(1400, "n2")],
            [FAILOVER],
            VALID,
        ),
        "a write of that node long before": ([lost(1000), kept(1399, "n2")], [FAILOVER], UNKNOWN),
        "the node retained a write of a later term": (
            [lost(1000), kept(1600, "n2"), kept(5000)],
            [primaries((0, "n1"), (1500, "n2"), (4000, "n1"))],
            VALID,
        ),
        "two short losses in two terms": (
            [lost(1000), kept(1600, "n2"), lost(3900, "n2"), kept(4100)],
            [primaries((0, "n1"), (1500, "n2"), (4000, "n1"))],
            VALID,
        ),
        "a short and a long loss": (
            [lost(1000), kept(1600, "n2"), lost(3000, "n2"), kept(4100)],
            [primaries((0, "n1"), (1500, "n2"), (4000, "n1"))],
            INVALID,
        ),
        "an open loss in one shard, and a short loss in another": (
            [lost(1000), lost(3900, "n3"), kept(4100, "n4")],
            [primaries((0, "n1"), (0, "n3", "s2"), (4000, "n4", "s2"))],
            UNKNOWN,
        ),
        "a loss just before a node's second term was noticed": (
            [lost(1000), kept(1600, "n2"), lost(3900), kept(4100)],
            [primaries((0, "n1"), (1500, "n2"), (4000, "n1"))],
            VALID,
        ),
        "a loss that still belongs to its first term": (
            [lost(1000), kept(1600, "n2"), lost(3899), kept(4100)],
            [primaries((0, "n1"), (1500, "n2"), (4000, "n1"))],
            INVALID,
        ),
        "two restarts, each with a short loss": (
            [lost(1000), lost(5000), kept(6000)],
            [primaries((0, "n1")), RESTART, fault("kill", 5500, 5600, node="n1")],
            VALID,
        ),
        "one restart with a long loss": (
            [lost(1000), lost(5000), kept(6000)],
            [primaries((0, "n1")), fault("kill", 5500, 5600, node="n1")],
            INVALID,
        ),
        "the restart of another node does not divide a loss": (
            [lost(1000), lost(5000), kept(6000)],
            [primaries((0, "n1")), fault("kill", 1500, 1600, node="n2")],
            INVALID,
        ),
        "a restart does not divide the loss of one failover": (
            [lost(1000), lost(5000), kept(6000, "n2")],
            [primaries((0, "n1"), (5500, "n2")), RESTART],
            INVALID,
        ),
        "a restart before the loss does not end it": (
            [lost(2000)],
            [primaries((0, "n1")), RESTART],
            UNKNOWN,
        ),
        "no acknowledged write": ([], [], UNKNOWN),
        "a retained write ends a loss before the failover": (
            [lost(1000), kept(1002), kept(9000, "n2")],
            [primaries((0, "n1"), (8000, "n2"))],
            VALID,
        ),
        "a concurrent retained write does not": (
            [lost(1000), kept(1001), kept(9000, "n2")],
            [primaries((0, "n1"), (8000, "n2"))],
            INVALID,
        ),
        "two restarts and a failover without a successor's write": (
            [lost(1000), lost(5000)],
            [primaries((0, "n1"), (6000, "n2")), RESTART, fault("kill", 5500, 5600, node="n1")],
            INVALID,
        ),
        "a long loss before a name moved": ([lost(100), lost(1450), kept(1600)], [MOVE], INVALID),
        "short losses before and after it moved": (
            [lost(1400), lost(2500), kept(2600)],
            [MOVE],
            VALID,
        ),
    },
)
def test_the_longest_loss_window_must_be_known_and_within_the_limit(writes, steps, expected):
    assert_check(judge(writes, steps, max_loss_s=1), "loss", expected)


def test_a_limit_of_zero_allows_no_loss_even_in_an_empty_window():
    assert_check(judge([kept(10), lost(1000)], max_loss_s=0), "loss", INVALID)


def test_without_a_limit_the_loss_is_measured_and_the_set_is_invalid():
    results = judge([lost(1000), kept(2000, "n2")], [FAILOVER])
    assert_check(results, "loss", NOT_REQUIRED, gated=INVALID, alone=False)
    assert_check(results, "set", "element-lost")


@pytest.mark.parametrize(("max_loss_s", "expected"), [(1, UNKNOWN), (None, NOT_REQUIRED)])
def test_a_loss_cannot_be_measured_without_final_reads(max_loss_s, expected):
    results = ShortRun("set", [call(0, "add", 1), read(5, [1])], max_loss_s=max_loss_s).judge()
    assert_check(results, "loss", expected, gated=UNKNOWN, alone=False)


@table(
    "seen, expected",
    {
        "it lacks the lost element": ([10], VALID),
        "it lacks a retained element": ([1000], "element-stale-read"),
        "it has a duplicate": ([10, 10, 1000], "element-duplicated"),
        "it has an invented element": ([7, 10, 1000], "element-never-added"),
    },
)
def test_a_limit_excuses_only_the_lost_elements_in_a_read(seen, expected):
    writes = [kept(10), lost(1000), kept(2000, "n2")]
    results = judge(writes, [FAILOVER, read(1200, seen)], max_loss_s=1)
    assert_check(results, "set", expected)
    if expected == VALID:
        assert exemptions_of(results, "set") == [("other-check", "violated", 1)]


def unacknowledged(sent, node="n1"):
    return replied_by(node, call(sent, "add", 7, type="info"))


SEEN = read(1200, [7, 10])


@table(
    "steps, spec, expected",
    {
        "sent at the limit": ([unacknowledged(1000), SEEN], {}, VALID),
        "sent earlier": ([unacknowledged(999), SEEN], {}, UNKNOWN),
        "only the read names the node": ([unacknowledged(1000, None), SEEN], {}, VALID),
        "only a membership test saw it": (
            [unacknowledged(999), call(1200, "contains", 7, [7, True])],
            {},
            UNKNOWN,
        ),
        "never read": ([unacknowledged(999), read(1200, [10])], {}, VALID),
        "retained": ([unacknowledged(999), SEEN, final([7, 10, 2000], after=0)], {}, VALID),
        "a limit of zero": ([unacknowledged(1000), SEEN], {"max_loss_s": 0}, UNKNOWN),
        "unconfirmed": ([unacknowledged(999), SEEN], {"write_concern": "wait=1"}, VALID),
        "unconfirmed on a fenced target": (
            [unacknowledged(999), SEEN],
            {"write_concern": "wait=1", "promises": ["fenced"]},
            UNKNOWN,
        ),
    },
)
def test_an_unacknowledged_element_that_was_read_must_fit_into_the_window(steps, spec, expected):
    results = judge([kept(10), kept(2000, "n2")], [FAILOVER, *steps], **{"max_loss_s": 1} | spec)
    assert_check(results, "loss", expected, alone="promises" not in spec)


# The element 7 is retained, but one membership test misses it after another has found it.
FLICKER = [
    call(100, "add", 7, type="info"),
    call(200, "contains", 7, [7, True]),
    call(300, "contains", 7, [7, False]),
    final([7, 10, 2000], after=2),
]


@table(
    "loses, steps, spec, expected",
    {
        "no loss": (False, [], {}, VALID),
        "a read of the lost element": (True, [read(1200, [10, 1000])], {}, VALID),
        "an anomaly without a loss": (False, FLICKER, {}, INVALID),
        "an anomaly beside a loss": (True, FLICKER, {}, INVALID),
        "a loss on a fenced target": (True, [], {"promises": ["fenced"]}, INVALID),
        "a loss despite --consistency": (True, [], {"consistency": "linearizable"}, INVALID),
    },
)
def test_a_limit_excuses_only_the_anomalies_of_lost_elements(loses, steps, spec, expected):
    writes = [kept(10), *[lost(1000)] * loses, kept(2000, "n2")]
    results = judge(writes, [FAILOVER, *steps], max_loss_s=1, **spec)
    assert results.exit_codes()["linearizable"] == expected
    assert results.with_gate(["linearizable"]).exit_codes()["linearizable"] == (loses or expected)


@pytest.mark.parametrize(("acknowledged", "expected"), [(1000, UNKNOWN), (999, INVALID)])
def test_only_acknowledged_writes_prove_that_a_window_is_too_long(acknowledged, expected):
    writes = [kept(10), lost(acknowledged), kept(2000, "n2")]
    results = judge(writes, [FAILOVER, unacknowledged(500), SEEN], max_loss_s=1)
    assert_check(results, "loss", expected)
    assert results.claims["loss"].evidence["lost"] == 1
