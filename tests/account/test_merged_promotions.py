"""The list of promotions merges the lineage with the routes. Times are in ms."""

import random

import pytest

from harness.account.loss_causes import MissingWrite, Visit, cause_of_loss
from harness.account.primary_changes import PrimaryChanges
from harness.report.timeline import timeline
from tests.support.exploration import seeds
from tests.support.history_builders import MS
from tests.support.judged_runs import END_MS
from tests.support.polled_nodes import POLL_MS, PolledNodes
from tests.support.replicated_runs import NODES, recorded_on_shards
from tests.support.short_runs import event, fault, primaries, table

RESTART = fault("kill", 5_100, 5_200, node="n2")
PARTITION = fault("partition", 2_000, 8_000, grudge={"n1": ["n2"], "n2": ["n1"]})
PROMOTION = "the failover from n1 to n2 at 5.100 s"
RETURN = "the restart of n2 at 5.200 s"


def run_of(polls, switches, *faults):
    routes = primaries((0, "n1"), *switches)
    return recorded_on_shards([*faults, routes, event(END_MS, polls.event())])


def events_that_lost(written_at, recorded):
    written = Visit("n1", written_at * MS, (written_at + 1) * MS)
    cause = cause_of_loss(MissingWrite(written, written, 20_000 * MS), recorded)
    return [*map(str, cause.events)], cause.is_measured


@pytest.mark.parametrize("seed", seeds(10))
def test_each_promotion_is_listed_once_and_has_one_time(seed):
    """Clients switch up to 1.5 s after a promotion, and the successor may restart at once."""
    rng, polls, primary = random.Random(seed), PolledNodes(NODES), "n1"
    switches, kills, true = [], [], []
    for at in range(3_010, 25_000, 4_000):
        new = rng.choice([each for each in NODES if each != primary])
        if rng.random() < 0.5:
            polls.promote(at, new, following=primary, fork=at)
        else:
            kills.append(fault("kill", at + 50, at + 100, node=new))
            polls.new_id(at + 100, new)
        for other in (each for each in NODES if each != new):
            polls.follow(at + 1_000, other, new)
        switches.append((at + rng.randrange(1_500), new))
        true.append((primary, new, at))
        primary = new
    recorded = run_of(polls, switches, *kills)
    found = PrimaryChanges.of(recorded)
    assert [(each.old, each.new) for each in found.changes] == [each[:2] for each in true]
    assert [*found.followed.values()] == found.changes
    assert not found.disputed
    (row,) = (each for each in timeline(recorded, None).lines if each.kind == "primary")
    for change, (_, new, at) in zip(found.changes, true, strict=True):
        assert at <= change.time // MS <= at + POLL_MS
        if not any(k.began == change.time for k in recorded.faults):  # else it is drawn as down
            start = f"{change.time / 1e9:.2f} s to"
            assert any(e.said.startswith(start) and new in e.said for e in row.pieces)


@table(
    "written_at, faults, expected",
    {
        "the old primary had been replaced": (6_000, [], [PROMOTION]),
        "a partition held the write back": (4_000, [PARTITION], [PROMOTION]),
        "a pause did": (4_000, [fault("pause", 2_000, 8_000, node="n1")], [PROMOTION]),
        "the successor may have had it": (4_000, [], [PROMOTION, RETURN]),
        "it preceded the partition": (1_900, [PARTITION], [PROMOTION, RETURN]),
    },
)
def test_a_restart_hides_no_promotion(written_at, faults, expected):
    polls = PolledNodes(NODES).new_id(5_200, "n2")
    recorded = run_of(polls, [(6_100, "n2")], *faults, RESTART)
    assert events_that_lost(written_at, recorded) == (expected, True)


def test_a_replica_that_returns_as_a_primary_without_clients_is_not_promoted():
    recorded = run_of(PolledNodes(NODES).new_id(5_200, "n2"), [], RESTART)
    assert PrimaryChanges.of(recorded).changes == []


@table(
    "switches, promotions",
    {
        "the sources agree": ([], []),
        "only the routes show failovers": (
            [(7_000, "n2"), (9_000, "n1")],
            ["the failover from n1 to n2 at 7.000 s"],
        ),
    },
)
def test_a_restart_is_the_cause_only_if_the_sources_agree(switches, promotions):
    polls = PolledNodes(NODES).new_id(5_200, "n1")
    recorded = run_of(polls, switches, fault("kill", 5_100, 5_200, node="n1"))
    events, is_measured = events_that_lost(4_000, recorded)
    assert events[:2] == ["the restart of n1 at 5.200 s", *promotions]
    assert is_measured is (not promotions)
