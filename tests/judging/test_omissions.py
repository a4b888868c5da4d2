"""A warning about a missing command agrees with the checks that ran without it."""

import pytest
from msgspec.structs import replace

from harness.history.events import ReplicasCompared
from harness.judging.caveats import _omissions
from tests.support.history_builders import make_run_record
from tests.support.timelines import timeline


@pytest.mark.parametrize("replicas", [["n2"], []])
def test_compared_replicas_are_not_reported_as_unchecked(replicas: list[str]) -> None:
    record = make_run_record()
    record = replace(
        record, target=replace(record.target, missing={"ROLE": ["replica divergence"]})
    )
    recorded = timeline((1, ReplicasCompared(keys=1, held=1, primary="n1", replicas=replicas)))
    (warning,) = _omissions(recorded, record)
    assert ("replica divergence" in warning) == (not replicas)
