"""Availability states for how much of the run faults were active."""

import pytest

from harness.checkers.health.availability import Availability
from harness.history.events import FaultBegan, FaultEnded
from harness.judging.briefs import with_briefs
from harness.judging.principal import summarize
from harness.spec import Spec
from tests.support.timelines import timeline


@pytest.mark.parametrize(
    ("faults", "suffix"),
    [
        ([], ""),
        ([("pause", 1, 4)], "; faults filled 30%"),
        (
            [("pause", 1, 4), ("slow", 3, 6), ("kill", 8, 9)],
            "; faults filled 60%",
        ),
        ([("pause", 1, 1.02)], "; faults filled under 1%"),
    ],
)
def test_overlapping_faults_count_once(faults: list[tuple[str, float, float]], suffix: str) -> None:
    events = [
        event
        for name, began, ended in faults
        for event in (
            (began, FaultBegan(fault=name)),
            (ended, FaultEnded(fault=name, effective=True)),
        )
    ]
    requests = [(at / 20, at / 20, "n1", None) for at in range(201)]
    checker = Availability(wrote=lambda op: True)
    checks = {"availability": checker.check(timeline(*events, requests=requests))}
    (result,) = summarize({"availability": "Availability"}, checks)
    check = with_briefs(checks, {"availability": checker}, Spec())["availability"]
    assert check.brief == "100% for writes, as a share of time"
    assert result.text == check.brief + suffix
    assert suffix in check.why
    assert ("fault_share" in check.evidence) == bool(faults)
