"""Only a key that existed before the run may hold a value that no recorded command wrote."""

import pytest

from harness.history import events
from harness.history.recorded import Recorded
from harness.plugins.applications.history.application import TrafficSeen
from tests.support.application.histories import MS, application, command_history


@pytest.mark.parametrize(
    ("before", "valid"), [({"0": ["k"]}, True), ({"0": ["other"]}, False), ({"1": ["k"]}, False)]
)
def test_a_counter_starts_at_zero_unless_it_existed(before, valid):
    history = command_history(
        (["INCR", "k"], 8), (["INCR", "new"], 1), (["INCR", "new"], 2)
    ).history
    history += events.operations(TrafficSeen(before=before), None, len(history), 10 * MS)
    assert application().claims()["linearizable"].check(Recorded(history)).valid is valid
