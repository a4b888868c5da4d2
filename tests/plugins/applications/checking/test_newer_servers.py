"""An application's replies prove nothing against a newer server, unless a replay confirms it."""

from types import SimpleNamespace

import pytest

from harness.checkers.verdict import Verdict
from harness.plugins.applications.checking.confirmation_results import WithConfirmation
from harness.plugins.applications.history.application import Replayed, ReplayedReply
from harness.plugins.applications.models.recorded import model_of_commands
from tests.support.timelines import timeline

CONFIRMED = Replayed(operations=1, replies=[ReplayedReply(index=0, outcome="confirmed")])
SKIPPED = Replayed(skipped="the servers were not started from a local binary")


@pytest.mark.parametrize(
    ("server", "replay", "valid"),
    [
        ("redis 8.8.0", SKIPPED, False),
        ("redis 9.0.0", SKIPPED, "unknown"),
        ("redis 9.0.0", CONFIRMED, False),
    ],
)
def test_a_newer_server_may_have_changed_a_reply(server, replay, valid):
    failing = SimpleNamespace(check=lambda recorded: Verdict(valid=False, why="a wrong reply"))
    checker = WithConfirmation(failing, model_of_commands(server))
    assert checker.check(timeline((1, replay))).valid == valid
