"""A plan that a user wrote does what it says, or the run says that it did not."""

import json

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.errors import UsageError
from harness.history.record import PlannedFault
from harness.results import plan_run
from harness.spec import Spec
from tests.support.health_runs import HealthRun, primaries, table
from tests.support.judged_runs import UNKNOWN, VALID

REPLICA = {"node": "n2", "was_primary": False}
PRIMARY = {"node": "n1", "was_primary": True}
PROMOTED = {"old": "n1", "new": "n3"}


def judge(*steps, is_written=True):
    """Each step is (fault, victim, what it did), and optionally its times in ms."""
    steps = [(*step, 1000, 2000)[:5] for step in steps]
    run = HealthRun(faults=[(f, a, b, did) for f, _, did, a, b in steps], events=[primaries()])
    plan = [
        PlannedFault(
            fault=f,
            at_s=a / 1000,
            until_s=b / 1000,
            arguments={"to" if f == "failover" else "victim": victim or "n2"},
        )
        for f, victim, _, a, b in steps
    ]
    written = [victim for _, victim, *_ in steps] if is_written else None
    run.record = replace(run.record, plan=plan, written_victims=written)
    return run.finish().judge()


STEPS = table(
    the_named_node=([("pause", "n2", REPLICA)], VALID),
    another_node=([("pause", "n3", REPLICA)], UNKNOWN),
    the_primary=([("pause", "primary", PRIMARY)], VALID),
    a_replica_for_the_primary=([("pause", "primary", REPLICA)], UNKNOWN),
    a_replica=([("pause", "replica 1", REPLICA)], VALID),
    the_primary_for_a_replica=([("pause", "replica 3", PRIMARY)], UNKNOWN),
    one_number_twice=([("slow", "replica 1", REPLICA), ("pause", "replica 1", REPLICA)], VALID),
    two_numbers_at_once=(
        [("slow", "replica 1", REPLICA), ("pause", "replica 3", REPLICA)],
        UNKNOWN,
    ),
    two_numbers_in_turn=(
        [("slow", "replica 1", REPLICA), ("pause", "replica 2", REPLICA, 2000, 3000)],
        VALID,
    ),
    the_named_successor=([("failover", "n3", PROMOTED)], VALID),
    another_successor=([("failover", "n2", {**PROMOTED, "asked_for": "n2"})], UNKNOWN),
    a_random_successor=([("failover", "", {**PROMOTED, "asked_for": "n2"})], VALID),
)


@pytest.mark.parametrize(("steps", "code"), **STEPS)
def test_a_step_must_hit_the_node_that_it_names(steps, code):
    results = judge(*steps)
    assert results.exit_code == code, results.why
    assert ("the plan's step at 1 s" in results.why) is (code == UNKNOWN)
    assert judge(*steps, is_written=False).exit_code == VALID


@pytest.mark.parametrize(
    ("did", "code", "text"),
    [
        ({"skipped": "it is down"}, UNKNOWN, "was skipped: it is down"),
        ({"effective": False}, VALID, "had no measured effect"),
    ],
)
def test_a_step_that_did_nothing_is_named(did, code, text):
    results = judge(("pause", "n2", REPLICA), ("pause", "n2", {**REPLICA, **did}, 3000, 4000))
    assert results.exit_code == code
    assert f"the plan's step at 3 s (pause n2) {text}" in " ".join([results.why, *results.warnings])


def pause_helpers(numbers, folder, **fields):
    steps = [
        {"at_s": 1, "fault": "pause", "arguments": {"victim": f"helper {n}"}, "until_s": 1.5}
        for n in numbers
    ]
    (folder / "plan.json").write_text(json.dumps({"plan": steps, **fields}))
    plan = str(folder / "plan.json")
    spec = Spec(target="memorydb", environment="simulated", plan=plan, time_limit_s=3, rate=50)
    run = plan_run(folder, "run")
    pipeline.execute(spec, run)
    return {each.details.get("node") for each in pipeline.judge(run).recorded.faults}


@pytest.mark.system
def test_numbered_helpers_are_distinct(tmp_path):
    assert pause_helpers([1, 2, 3], tmp_path) == {"az1", "az2", "az3"}


@pytest.mark.system
def test_a_stored_plan_keeps_within_the_fault_tolerance(tmp_path):
    assert len(pause_helpers([1, 2, 3], tmp_path, format=2) & {"az1", "az2", "az3"}) == 1


@pytest.mark.system
def test_two_numbers_for_one_helper_are_refused(tmp_path):
    with pytest.raises(UsageError, match="'helper 1' and 'helper 6' would both be az1"):
        pause_helpers([1, 6], tmp_path)
