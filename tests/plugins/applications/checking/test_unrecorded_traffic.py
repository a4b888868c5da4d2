"""Writes that bypass the recording proxy excuse an anomaly, but reads do not."""

import pytest

from harness.checkers.durability.interference import excuse_interference
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.schema.reasons import Reason
from harness.plugins.applications.checking.unrecorded_traffic import UnrecordedTraffic
from harness.plugins.applications.history.application import UnrecordedTrafficSeen
from tests.support.timelines import timeline


@pytest.mark.parametrize(
    ("seen", "excuses"),
    [
        ({}, False),
        ({"readers": ["a"]}, False),
        ({"written": {"n1": {"del": 1}}}, True),
        ({"untold": "MONITOR failed"}, True),
    ],
)
def test_only_possible_writes_excuse_a_check_of_the_data(seen, excuses):
    recorded, failed = timeline((1, UnrecordedTrafficSeen(**seen))), Verdict(valid=False, why="")
    checks = excuse_interference({"set": failed, "crashes": failed}, ["set"], recorded)
    others = UnrecordedTraffic().check(recorded)
    assert (checks["set"].valid, others.valid) == ((UNKNOWN, UNKNOWN) if excuses else (False, True))
    assert checks["set"].reasons == others.reasons == (Reason.UNRECORDED_WRITES,) * excuses
    assert (checks["crashes"], others.judged) == (failed, False)
