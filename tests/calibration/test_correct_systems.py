"""Correct systems are valid under every accepted option, and futile workloads are refused."""

import math
from pathlib import Path

import pytest

from harness.campaigns.hunt.generator import SpecGenerator
from harness.errors import UsageError
from harness.running.building.assembly import assemble
from harness.spec import Spec
from harness.verdicts import UNKNOWN
from tests.support.exploration import seeds
from tests.support.runs.correct_systems import MAX_UNKNOWN_SHARE, describe, run_seed


@pytest.mark.system
@pytest.mark.timeout(1800)
def test_correct_systems_are_never_invalid_and_rarely_unknown() -> None:
    outcomes = [run_seed(seed) for seed in seeds(3, nightly=300)]
    assert not [describe(each) for each in outcomes if each.verdict is False]
    unknown = [describe(each) for each in outcomes if each.verdict == UNKNOWN]
    # Rounded up, because the share of a small sample is less than one run.
    assert len(unknown) <= math.ceil(MAX_UNKNOWN_SHARE * len(outcomes)), "\n".join(unknown)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "workload", "fields", "needed"),
    [
        ("redis-model", "messages", {}, "Pub/Sub"),
        ("redis-model", "dialogues", {"answers_as": "redis-7.0"}, "blocking commands"),
        ("redis-model", "wait", {"nodes": 1}, "a replica"),
        ("memorydb", "wait", {"nodes": 2, "options": {"shards": "2"}}, "a replica"),
    ],
)
def test_a_futile_workload_is_refused_and_not_hunted(
    tmp_path: Path, target: str, workload: str, fields: dict, needed: str
) -> None:
    spec = Spec(target=target, workload=workload, environment="simulated", **fields)
    with pytest.raises(UsageError, match=f"--workload {workload} needs {needed}"):
        assemble(spec, tmp_path)
    generator = SpecGenerator(target, 1, fields)
    assert workload not in {generator.next().workload for _ in range(30)}
