"""A blind spot matters to --max-unavailable only if a longer outage fits into it."""

import pytest

from harness.checkers.health.availability import Availability
from harness.generators import seconds
from harness.history.event_types.observations import ACCESS, LOGIN, OPERATIONS, TIMING, BlindSpot
from harness.history.events import Healed
from harness.plugins.applications.history.application import DriverCalled
from tests.support.timelines import timeline


def could_hide(observation, since, until, *events, where="", failures=()):
    """Apply a limit of 5 s to a run of 20 s in which no write succeeds from 5 s to 15 s."""
    requests = [(t, t + 0.01, "n1", None) for t in (*range(6), *range(15, 20))]
    requests += [(t, t + 1, "n1", "timeout") for t in failures]
    recorded = timeline((20, Healed()), *events, requests=requests)
    spot = BlindSpot(
        observation=observation, what="", where=where, since=seconds(since), until=seconds(until)
    )
    return Availability(5).could_hide(spot, recorded)


@pytest.mark.parametrize(("where", "hides"), [(LOGIN, True), ("n1", False)])
def test_attempts_on_a_broken_route_are_still_observed(where, hides):
    assert could_hide(ACCESS, 6, 14, where=where) is hides


def test_missing_operations_matter_only_while_the_clients_run():
    assert could_hide(OPERATIONS, 6, 14)
    assert not could_hide(OPERATIONS, 21, 40)


@pytest.mark.parametrize(("observation", "hides"), [(OPERATIONS, False), (TIMING, True)])
def test_the_calls_of_a_driver_replace_its_traffic(observation, hides):
    assert could_hide(observation, 6, 14, (20, DriverCalled())) is hides


def test_a_blind_spot_extends_only_an_adjacent_outage():
    assert not could_hide(TIMING, 8.5, 12)
    assert could_hide(TIMING, 8.5, 12, failures=[6, 7, 8])
    assert not could_hide(TIMING, 16, 19, failures=[6, 7, 8])
