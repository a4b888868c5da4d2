"""The times of a requested failover, in histories whose answers are known by construction."""

import asyncio

import pytest

from harness.account.loss_windows import LossWindows
from harness.checkers.health.availability import Availability
from harness.checkers.health.recovery import Recovers
from harness.checkers.health.recovery_times import Redundancy, recovery_results
from harness.checkers.verdict import UNKNOWN
from harness.generators import seconds
from harness.history.event_types.redundancy import RedundancySeen, ReplicaCensus
from harness.history.events import (
    FaultBegan,
    FaultEnded,
    Healed,
    NodeRole,
    Primaries,
    RolesSeen,
    Settled,
)
from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.judging.impact import summarize_impact
from harness.running.execution.redundancy_watch import RedundancyWatch
from harness.topology import Shard
from targets.replicated.recovery import take_census
from tests.support.timelines import timeline

FAILED, PROMOTED = 64, 84


def failover(*events, new="n2", polled=FAILED):
    """Request a failover at 1 s. The primary becomes silent 63 s later, for 20 s."""
    roles = [(0, "n1", "primary"), (polled, "n1", None), (PROMOTED, new, "primary")]
    return timeline(
        (1, FaultBegan(fault="fo", did={"requested": True, "command": "true"})),
        (PROMOTED, FaultEnded(fault="fo", effective=True, effect={"new_primary_ms": 83_000})),
        (85, Healed()),
        (85, Settled(ms=1)),
        (99, Primaries(changes=[(0, "s1", "n1"), (seconds(PROMOTED), "s1", new)])),
        (99, RolesSeen(changes=[NodeRole(since=seconds(t), node=n, role=r) for t, n, r in roles])),
        *events,
        requests=[
            (
                t,
                t + 0.01,
                "n1" if t < PROMOTED else new,
                "timeout" * (FAILED <= t < PROMOTED) or None,
            )
            for t in (i / 2 for i in range(180))
        ],
    )


@pytest.mark.parametrize("is_application", [False, True])
@pytest.mark.parametrize(
    ("limit_s", "valid"), [(None, True), (21, True), (20, UNKNOWN), (19, False)]
)
def test_service_counts_from_the_outage_and_not_from_the_request(limit_s, valid, is_application):
    outages_of = None if is_application else Availability().write_outages
    verdict = Recovers(limit_s, outages_of=outages_of).check(failover())
    assert verdict.valid == valid
    found = verdict.evidence
    assert 19 < found["serves_again_at_least_s"] <= 20 <= found["serves_again_s"] < 21


@pytest.mark.parametrize("new", ["n1", "n2"])
@pytest.mark.parametrize("loss_s", [8, 12])
@pytest.mark.parametrize("polled", [FAILED, FAILED + 5])
def test_a_silent_outage_does_not_extend_the_loss_window(loss_s, new, polled):
    recorded = failover(new=new, polled=polled)
    lost = recorded.table.succeeded().between("began", seconds(FAILED - loss_s), seconds(FAILED))
    window = LossWindows.of(recorded).measure(lost, (seconds(PROMOTED), new))
    assert window.is_complete
    assert window.seconds == pytest.approx(loss_s, abs=0.02)


class Provider:
    """Has one replica, which is missing for 701 s. Only sleeping advances its clock."""

    time_s = FAILED - 0.5

    async def sleep(self, duration_s):
        self.time_s += duration_s

    async def replica_census(self):
        is_missing = FAILED <= self.time_s < FAILED + 701
        return ReplicaCensus({"s1": 1 - is_missing}, ["n1"] * is_missing)


@pytest.mark.parametrize(
    ("limit_s", "valid", "waited_s", "text"),
    [
        (None, UNKNOWN, 5.5, "not yet after 5.5 s; --max-degraded 20m waits for it"),
        (600, False, 606, "not yet after 606.0 s"),
        (1200, True, 701, "after 700.5 to 701.5 s"),
    ],
)
def test_only_a_limit_waits_for_a_replacement(limit_s, valid, waited_s, text, monkeypatch):
    provider = Provider()
    monkeypatch.setattr(asyncio, "sleep", provider.sleep)

    async def observe():
        watch = RedundancyWatch(provider, lambda: seconds(provider.time_s))
        assert await watch.wait(0)
        provider.time_s = FAILED
        return await watch.finish(limit_s, origin=0)

    seen = asyncio.run(observe())
    assert provider.time_s == FAILED + waited_s
    assert seen.absent == ([] if valid is True else ["n1"])
    verdict = Redundancy(limit_s).check(failover((999, seen)))
    assert verdict.reasons == ((Reason.INSUFFICIENT_EVIDENCE,) if valid == "unknown" else ())
    assert (verdict.valid, verdict.judged) == (valid, limit_s is not None)
    assert [each.text for each in recovery_results({"redundancy": verdict})] == [text]
    results = Results(valid=valid, why="", expect="valid", claims={"redundancy": verdict})
    assert summarize_impact(results) == [verdict.why.capitalize()] * (valid is False)


@pytest.mark.parametrize(
    ("primary", "other", "count", "absent"),
    [
        ({}, {"role": "slave"}, 1, []),
        ({}, {"role": "master"}, 0, ["n2"]),
        ({"master_replid": "b"}, {"role": "slave", "master_replid": "a"}, 0, ["n2"]),
        ({"slave0": "state=online"}, {}, 1, ["n2"]),
        ({"slave0": "state=send_bulk"}, {"role": "slave", "master_link_status": "down"}, 0, ["n2"]),
    ],
)
def test_only_synchronized_replicas_count(primary, other, count, absent):
    shard = Shard(nodes=("n1", "n2"), primary="n1")
    census = take_census([shard], {"n1": {"role": "master", **primary}, "n2": other})
    assert census == ({shard.name: count}, absent)


@pytest.mark.parametrize("limit_s", [None, 60])
@pytest.mark.parametrize(
    ("run", "replicas", "valid"),
    [(failover, 1, True), (failover, 0, UNKNOWN), (timeline, 1, UNKNOWN)],
)
def test_redundancy_needs_a_failover_and_a_replica(run, replicas, valid, limit_s):
    checker, recorded = Redundancy(limit_s), run((99, RedundancySeen(replicas=replicas)))
    assert checker.applies_to(recorded) is (run is failover or limit_s is not None)
    verdict = checker.check(recorded)
    assert (verdict.valid, verdict.judged) == (valid, limit_s is not None)
    assert verdict.reasons == (() if valid is True else (Reason.INSUFFICIENT_EVIDENCE,))
