"""A bare `victim=primary` follows the shard of the fault that it overlaps."""

import pytest

from harness.history.record import Plan, PlannedFault
from harness.running.building.assembly import assemble
from harness.running.building.overlapping_shards import follow_overlapping_shards
from harness.spec import Spec

ISOLATED = {"primary of s1": ["primary of s2"], "primary of s2": ["primary of s1", "primary of s3"]}


@pytest.mark.parametrize(
    ("victim", "other", "until_s", "aimed"),
    [
        ("primary", {"replica": "replica 1 of s2", "to": "primary of s3"}, 3, "primary of s3"),
        ("primary", {"victim": "replica 1 of s2"}, 3, "primary of s2"),
        ("primary", {"grudge": ISOLATED}, 3, "primary of s2"),
        ("primary", {"victim": "replica 1 of s2"}, 2, "primary"),
        ("primary", {"to": 1}, 3, "primary"),
        ("primary of s1", {"victim": "replica 1 of s2"}, 3, "primary of s1"),
    ],
)
def test_only_a_bare_primary_follows_an_overlapping_shard(victim, other, until_s, aimed):
    first = PlannedFault(fault="other", at_s=1, until_s=until_s, arguments=other)
    kill = PlannedFault(fault="kill", at_s=2, until_s=3, arguments={"victim": victim})
    plan = follow_overlapping_shards(Plan(faults=(first, kill)))
    assert plan.faults[0] == first
    assert plan.faults[1].arguments == {"victim": aimed}


def test_a_generated_plan_kills_the_primary_of_the_other_faults_shard(tmp_path):
    spec = Spec(
        target="memorydb",
        environment="simulated",
        nodes=4,
        options={"shards": "2"},
        nemesis="full-disk:victim=replica 1 of s2,kill:victim=primary",
        seed=1,
    )
    first_kill = next(each for each in assemble(spec, tmp_path).plan.faults if each.fault == "kill")
    assert first_kill.arguments["victim"] == "primary of s2"
