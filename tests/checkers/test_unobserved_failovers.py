"""The unobserved parts of a provider's failover count neither for nor against the database."""

import pytest

from harness.checkers import scope
from harness.checkers.durability.write_risk import risk_windows
from harness.checkers.health.availability import Availability
from harness.checkers.health.recovery import Recovers
from harness.checkers.verdict import UNKNOWN
from harness.generators import seconds
from harness.history.event_types.observations import ACCESS, LOGIN, BlindSpot
from harness.history.events import FaultBegan, FaultEnded, Healed, Primaries, Settled
from tests.support.stub_workloads import stub_workload
from tests.support.timelines import timeline


def request(confirmed_by):
    """Return the events of a failover that is requested at 5 s, and confirmed at 30 s."""
    effect = {"new_primary_ms": 25_000, "confirmed_by": confirmed_by}
    return [
        (5, FaultBegan(fault="fo", did={"requested": True, "command": "true"})),
        (30, FaultEnded(fault="fo", effective=True, effect=effect)),
        (31, Healed()),
        (31, Settled(ms=1)),
    ]


@pytest.mark.parametrize(("limit_s", "valid"), [(5, UNKNOWN), (30, True)])
def test_refused_logins_do_not_hide_the_time_without_service(limit_s, valid):
    spot = BlindSpot(observation=ACCESS, what="", where=LOGIN, since=seconds(10), until=seconds(30))
    writes = [(t / 2, t / 2 + 0.01, "n1", "refused" if 20 <= t < 60 else None) for t in range(70)]
    recorded = timeline(*request("identity"), (40, spot), requests=writes)
    verdict = Recovers(limit_s, outages_of=Availability().write_outages).check(recorded)
    assert verdict.valid == valid
    assert verdict.evidence["serves_again_s"] >= 20


def test_a_failover_that_only_a_probe_confirmed_puts_writes_at_risk():
    (window,) = risk_windows(timeline(*request("probe")), ())
    assert window == (None, seconds(4), seconds(30), seconds(30))


def moved_name():
    """Write ten times a second through a name that is seen to lead to another server at 10 s."""
    changes = [(0, "s1", "n1"), (seconds(10), "s1", "n1")]
    writes = [(t / 10, t / 10 + 0.01, "n1", None) for t in range(150)]
    return timeline((20, Primaries(changes=changes, servers=["1", "2"])), requests=writes)


def test_the_last_writes_before_a_name_moves_are_at_risk():
    (window,) = risk_windows(moved_name(), ())
    assert window.start < seconds(8.5) < seconds(9.99) < window.end


def test_every_lost_write_counts_as_at_risk(monkeypatch):
    recorded = moved_name()
    lost = list(recorded.table.between("ended", seconds(2), seconds(10)))
    lost += timeline(requests=[(5, 6, "a node of another shard", None)]).pairs
    monkeypatch.setattr(scope, "known_lost_writes", lambda *_: lost)
    workload = stub_workload(reads=frozenset(), keys_of=lambda op: ())
    (found,) = scope.scope_of(recorded, workload, ["n1"]).failovers
    assert found.at_risk == 80
