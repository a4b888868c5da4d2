"""A script counts as a replica's read only if nothing suggests that its node was a primary."""

import pytest

from harness.history.events import NodeRole
from harness.history.operations import History
from tests.plugins.applications.recording.recording_builder import MS, Tape


@pytest.mark.parametrize(
    ("reports", "role"),
    [
        ([(0, "replica")], "replica"),
        ([(0, "replica"), (9, "primary")], "replica"),
        ([(0, "primary"), (2, "replica"), (4, None), (8, "replica")], "replica"),
        ([(0, "replica"), (4, "primary"), (6, "replica")], None),
        ([(0, "replica"), (5.5, "primary")], None),
        ([(0, "replica"), (4, None), (9, "primary")], None),
        ([(0, "primary"), (4, None), (9, "replica")], None),
    ],
)
def test_a_script_on_a_primary_that_the_topology_missed_may_have_written(tmp_path, reports, role):
    tape = Tape(tmp_path / "traffic.bin")
    tape.time = 5000 * MS
    tape.open(1, "n2")
    tape.exchange("EVAL x 1 a", b":1\r\n")
    reported_roles = [
        NodeRole(since=int(s * 1000 * MS), node="n2", role=reported_role)
        for s, reported_role in reports
    ]
    recording = tape.recording(primaries=[(0, "s1", "n1")], said=reported_roles)
    (script,) = History(list(recording.operations)).pairs()
    assert (script.invoke.f, script.done.role) == ("script" if role else "other", role)
