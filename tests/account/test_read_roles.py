"""Reads without a reported role take their role from the routes of the run."""

import pytest

from harness.account.primaries import Primaries
from harness.account.read_roles import role_during
from harness.history import events
from tests.support.scripted_runs import simulate
from tests.support.timelines import timeline

FAILOVER = [(0, "a", "n1"), (10, "a", None), (20, "a", "n2")]
LEADERLESS = [(0, "a", None)]


@pytest.mark.parametrize(
    ("changes", "node", "begin", "end", "expected"),
    [
        (FAILOVER, "n1", 1, 2, "primary"),
        (FAILOVER, "n2", 1, 2, "replica"),
        (FAILOVER, "n2", 11, 12, None),
        (FAILOVER, "n2", 5, 25, "primary"),
        (FAILOVER, "n1", 21, 22, "replica"),
        ([(5, "a", "n1")], "n1", 1, 2, "primary"),
        (LEADERLESS, "n1", 1, 2, "replica"),
        ([], "n1", 1, 2, None),
    ],
)
def test_the_role_follows_the_routes(changes, node, begin, end, expected):
    primaries = Primaries.of(timeline((99, events.Primaries(changes=changes))))
    assert role_during(primaries, node, begin, end) == expected


@pytest.mark.system
@pytest.mark.parametrize(("store", "valid"), [("Lagging", True), ("Reloading", False)])
def test_promised_monotonic_reads_are_checked_without_reported_roles(tmp_path, store, valid):
    checked = simulate(
        tmp_path,
        target=f"tests.extensions.lagging_lists:{store}",
        workload="replica-reads",
        rate=200,
        time_limit_s=1.5,
        seed=1,
    )
    assert {read.role for read in checked.recorded.node_reads} == {None}
    results = checked.results
    assert (results.valid, results.claims["replica-prefixes"].valid) == (valid, valid), results.why
    staleness = results.claims["staleness"].evidence
    assert list(staleness) == ["n2", "n3"]
    assert all(node["lagging"] for node in staleness.values())
