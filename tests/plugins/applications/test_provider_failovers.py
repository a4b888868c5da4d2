"""Tests how an application's clients are observed and checked after a provider's failover."""

import pytest

from harness.generators import seconds
from harness.history.event_types.epochs import Epoch
from harness.history.events import FaultBegan, FaultEnded, Primaries
from harness.history.operations import Position
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.symptoms.stale_primary import StalePrimary
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.plugins.applications.running.phase import observation_notice
from harness.spec import Spec
from tests.support.timelines import timeline


def after_move(last_stale_s, *, discovers=False, unmeasured=None):
    """Check a client that writes every second through a name that moves at 10 s."""
    epochs = [
        Epoch(node="n1", shard="s1", process=p, history=p, since=seconds(at), until=seconds(30))
        for p, at in (("a", 0), ("b", 9.5))
    ]
    writes = {"n1": [(0, seconds(29))]}
    history = timeline(
        (30, Primaries(changes=[(0, "s1", "n1"), (seconds(10), "s1", "n1")], servers=["1", "2"])),
        (30, TrafficSeen(epochs=epochs, unmeasured=unmeasured)),
        (30, ClientActivity(until=seconds(30), discovers=discovers, writes=writes)),
        requests=[(time, time, "n1", None) for time in range(30)],
    ).history
    for op in history:
        if op.type == "ok" and op.f == "write":
            op.position = Position(int(op.time > seconds(last_stale_s)))
    return StalePrimary().check(Recorded(history))


@pytest.mark.parametrize("discovers", [False, True])
def test_writes_belong_to_the_server_of_their_connection(discovers):
    stale, prompt = after_move(20, discovers=discovers), after_move(9, discovers=discovers)
    assert stale.valid is (not discovers)
    assert "the old primary behind n1 for 10.0 s" in stale.why
    assert (prompt.valid, prompt.why) == (True, "no old primary accepted a write after a promotion")


def test_a_failover_between_unidentified_servers_is_not_examined():
    probed = timeline(
        (5, FaultBegan(fault="f", did={"requested": True, "command": "true"})),
        (
            9,
            FaultEnded(
                fault="f", effective=True, effect={"new_primary_ms": 4000, "confirmed_by": "probe"}
            ),
        ),
        (30, ClientActivity()),
    )
    for verdict in StalePrimary().check(probed), after_move(9, unmeasured="n1 refused INFO"):
        assert verdict.valid == "unknown"
        assert "not examined" in verdict.why
    assert StalePrimary().check(timeline((30, ClientActivity()))).valid is True


@pytest.mark.parametrize("length", [{"repeat_s": 9}, {"fault_commands": {"f": "request=true"}}])
def test_only_a_long_observation_period_is_announced(length):
    def notice(limit_s, must_pass=True, has_faults=True):
        options = {"max_recovery_s": limit_s, "application_must_pass": must_pass, **length}
        return observation_notice(Spec(application="app", **options), has_faults=has_faults)

    assert "for 3603 s" in notice(3600)
    assert notice(20) == notice(3600, must_pass=False) == notice(3600, has_faults=False) == ""
