"""Which periods of a primary's writes a failover discards."""

import pytest

from harness.account.doomed_writes import DoomedPeriod, DoomedWrites
from harness.generators import seconds
from harness.history.columns import OPEN
from harness.history.events import FaultBegan, FaultEnded, LagSeen, NodeRole, Primaries, RolesSeen
from tests.support.timelines import timeline

PARTITIONED_S, PROMOTED_S = 2, 5
WHOLE_PARTITION = [DoomedPeriod("n1", seconds(PARTITIONED_S), OPEN)]
AFTER_PROMOTION = [DoomedPeriod("n1", seconds(PROMOTED_S), OPEN)]


def failover(*, grudge=None, healed_s=8, lag=500, returns_s=None, roles=(), effective=True):
    """Return a run in which n2 replaces n1. `roles` has further reports as (time, node, role)."""
    did = {"grudge": grudge or {"n2": ["n1"]}}
    routes = [(0, "s1", "n1"), (seconds(PROMOTED_S), "s1", "n2")]
    routes += [(seconds(returns_s), "s1", "n1")] if returns_s else []
    reports = [(0, "n1", "primary"), (0, "n2", "replica"), (PROMOTED_S, "n2", "primary"), *roles]
    changes = [NodeRole(since=seconds(at), node=node, role=role) for at, node, role in reports]
    ended = FaultEnded(fault="partition", number=1, effective=effective, effect={"bytes_held": 9})
    return timeline(
        (PARTITIONED_S, FaultBegan(fault="partition", number=1, did=did)),
        (healed_s, ended),
        (30, Primaries(changes=routes)),
        (30, RolesSeen(changes=changes)),
        (30, LagSeen(times=[seconds(3)], behind={"n2": [lag]})),
    )


@pytest.mark.parametrize(
    ("situation", "periods"),
    [
        pytest.param({}, WHOLE_PARTITION, id="partitioned until the promotion"),
        pytest.param({"healed_s": 4}, AFTER_PROMOTION, id="healed before the promotion"),
        pytest.param({"grudge": {"n3": ["n1"]}}, AFTER_PROMOTION, id="another replica"),
        pytest.param({"grudge": {"n1": ["n2"]}}, AFTER_PROMOTION, id="only acknowledgements"),
        pytest.param({"effective": False}, AFTER_PROMOTION, id="the partition had no effect"),
        pytest.param({"lag": 0}, AFTER_PROMOTION, id="the successor kept up"),
        pytest.param({"lag": None}, [], id="no replication offsets"),
        pytest.param({"returns_s": 20}, [], id="the old primary was never demoted"),
    ],
)
def test_writes_are_doomed_only_while_they_cannot_reach_the_successor(situation, periods):
    doomed = DoomedWrites.of(failover(**situation))
    assert doomed.periods == periods
    assert doomed.is_complete is (periods == WHOLE_PARTITION)


def test_a_doomed_period_ends_before_the_next_term_of_its_node():
    roles = [(9, "n1", "replica"), (20, "n1", "primary")]
    (period,) = DoomedWrites.of(failover(returns_s=20, roles=roles)).periods
    assert seconds(9) < period.until <= seconds(20)


def test_a_fenced_target_has_no_doomed_writes():
    run = failover()
    run.fenced = True
    assert (DoomedWrites.of(run).periods, DoomedWrites.of(run).is_complete) == ([], True)


@pytest.mark.parametrize(("followed", "is_doomed"), [("of-n1", False), ("of-n2", True)])
def test_writes_survive_if_a_replica_of_the_old_primary_is_promoted_later(followed, is_doomed):
    routes = [(seconds(at), "s1", node) for at, node in ((0, "n1"), (PROMOTED_S, "n2"), (12, "n3"))]
    reports = [
        (0, "n1", "primary", "of-n1"),
        (0, "n2", "replica", "of-n1"),
        (PROMOTED_S, "n2", "primary", "of-n2"),
        (9, "n3", "replica", followed),
        (12, "n3", "primary", "of-n3"),
    ]
    changes = [
        NodeRole(since=seconds(at), node=node, role=role, history=history)
        for at, node, role, history in reports
    ]
    ended = FaultEnded(fault="partition", number=1, effective=True, effect={"bytes_held": 9})
    doomed = DoomedWrites.of(
        timeline(
            (
                PARTITIONED_S,
                FaultBegan(fault="partition", number=1, did={"grudge": {"n2": ["n1"]}}),
            ),
            (8, ended),
            (30, Primaries(changes=routes)),
            (30, RolesSeen(changes=changes)),
            (30, LagSeen(times=[seconds(3)], behind={"n2": [500]})),
        )
    )
    assert doomed.periods == (WHOLE_PARTITION if is_doomed else [])
