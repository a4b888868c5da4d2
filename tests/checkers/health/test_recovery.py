"""The check that a database recovers in time after the last fault."""

from unittest import mock

import pytest

from harness.checkers.health.recovery import Recovers
from harness.checkers.verdict import UNKNOWN
from harness.history.events import Settled, operations
from harness.history.operations import History
from harness.history.recorded import Recorded
from harness.running.healing import _left_unhealed


def check_recovery(settled: Settled | None, error: str | None = None):
    ops = [] if settled is None else operations(settled, error, 0, 0)
    return Recovers(10.0).check(Recorded(History(ops)))


@pytest.mark.parametrize(
    ("settled", "error", "valid"),
    [
        (Settled(ms=9_000, waited_ms=9_000), None, True),
        (Settled(ms=11_000, waited_ms=11_000), None, False),
        (Settled(waited_ms=10_100), "n2 does not follow", False),
        # The harness stops waiting before a user's limit only if the database is not to blame.
        (Settled(waited_ms=100), "n2 ended", UNKNOWN),
        (Settled(), "the network could not be healed", UNKNOWN),
        (Settled(ms=11_000, waited_ms=11_000, stalled_ms=1_100), None, UNKNOWN),
        (Settled(waited_ms=10_100, stalled_ms=1_100), "n2 does not follow", UNKNOWN),
        (Settled(ms=9_000, waited_ms=9_000, stalled_ms=5_000), None, True),
        (Settled(waited_ms=10_100, unfinished=True), "n2 was told nothing", UNKNOWN),
        (None, None, UNKNOWN),
    ],
)
def test_only_a_failure_to_recover_within_the_full_limit_is_a_violation(
    settled: Settled | None, error: str | None, valid: object
) -> None:
    found = check_recovery(settled, error)
    assert found.valid == valid, found.why
    if valid is False:
        assert "10 s after the workload ended" in found.why


def test_default_recovery_limit_of_external_servers_follows_their_settings() -> None:
    settled = operations(Settled(ms=63_500, waited_ms=63_500, usual_ms=70_000), None, 0, 0)
    recorded = Recorded(History(settled))
    assert Recovers(None).check(recorded).valid is True
    assert Recovers(60.0).check(recorded).valid is False


def test_an_address_that_a_restart_changed_excuses_a_failed_recovery() -> None:
    run = mock.Mock(first_addresses={"n1": ("a", 1)}, **{"nemesis.faults_to_heal.return_value": []})
    run.nemesis.faults_left_behind.return_value = []
    del run.env.peer_address  # which only pods have
    for host, excuse in (("a", ""), ("b", "a restart changed the address of n1")):
        run.env.control_address.return_value = host, 1
        assert _left_unhealed(run) == excuse
