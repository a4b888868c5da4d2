"""The story of a failing run agrees with its history, and every output tells that story."""

from __future__ import annotations

import random
import re
from itertools import pairwise

import pytest

from harness import pipeline
from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.campaigns.shrinking.shrink import shrink
from harness.errors import UsageError
from harness.judging.failures import failures
from harness.judging.story import Kind, Part, story_of
from harness.judging.story_wording import label_of
from harness.report.explanations import Explainer
from harness.report.reproduction import reproduction_page
from harness.results import plan_run
from harness.spec import Spec
from tests.support.exploration import seeds, soak
from tests.support.scripted_runs import fault, operation, simulate

pytestmark = pytest.mark.simulated_servers

ON_PRIMARY = {"kill": {"victim": "primary"}}
LOSSY = {"workload": "set", "rate": 40.0, "rest_s": 0.7}
SCENARIOS = {
    "redis": [
        {"nemesis": "partition,failover", "time_limit_s": 4.0, "rate": 60.0},
        {**LOSSY, "nemesis": "kill", "fault_parameters": ON_PRIMARY, "time_limit_s": 4.0},
        {**LOSSY, "nemesis": "restart,partition,failover", "time_limit_s": 5.0},
        {**LOSSY, "nemesis": "cut-and-kill", "time_limit_s": 4.0},
        {**LOSSY, "nemesis": "pause-and-kill", "time_limit_s": 4.0},
    ],
    "sentinel": [
        {**LOSSY, "nemesis": "partition-primary", "hold_s": 4.0, "time_limit_s": 6.0},
        {
            **LOSSY,
            "nemesis": "partition",
            "fault_parameters": {"partition": {"kind": "pair"}},
            "write_concern": "wait=1",
            "hold_s": 4.0,
            "time_limit_s": 6.0,
        },
    ],
    "cluster": [
        {**LOSSY, "nemesis": "partition-primary,takeover", "nodes": 3, "options": {"shards": "1"}},
        {"nemesis": "partition-primary", "hold_s": 4.0, "time_limit_s": 6.0, "rate": 60.0},
    ],
    "memorydb": [
        {"nemesis": "partition-primary", "bug": "reads-not-held", "rate": 150.0},
        {"nemesis": "partition-primary", "bug": "reply-before-commit", "rate": 60.0},
    ],
}
WAITS = {"pause-and-kill": {"behind_ms": 50, "silent_ms": 100}}
MAX_ATTEMPTS = 6  # random faults may miss the keys in use, and only a failing run has a story


def failing_run(target, number, folder):
    rng = random.Random(f"{target}/{number}/{seeds(1)}")
    options = {"time_limit_s": 5.0, **SCENARIOS[target][number % len(SCENARIOS[target])]}
    for _ in range(MAX_ATTEMPTS):
        spec = Spec(target=target, environment="simulated", seed=rng.randrange(10**6), **options)
        run = plan_run(folder, spec.directory_name)
        pipeline.execute(spec, run)
        if (checked := pipeline.judge(run)).results.valid is False:
            return checked
    raise AssertionError(f"{options} failed in none of {MAX_ATTEMPTS} runs")


def assert_no_dead_node_acts(steps):
    """Read the lines as a user does, so that the wording of every kind of kill counts."""
    dead = set()
    for line in steps:
        text = line.partition(" s  ")[2].partition("  (")[0]
        nodes = set(re.findall(r"\bn\d+", re.split(" was | were | lost ", text)[0]))
        if re.search(r"(was|were) (killed and )?restarted", text):
            dead -= nodes
        elif re.search(r"(was|were) (killed|shut down)|lost power", text):
            dead |= nodes
        elif acting := re.match(r"(n\d+) (was promoted|became|.*→ [\[\dO])", text):
            assert acting[1] not in dead, steps


def assert_no_order_is_guessed(story, steps):
    for event in (each for each in story.of_kind(Kind.PROMOTION) if each.node):
        lines = " ".join(each for each in steps if label_of(event) in each)
        earlier = (e.operation for e in story.events[: story.events.index(event)] if e.operation)
        if any(each.outcome.time > event.change.earliest for each in earlier):
            assert "possibly before the operation" in lines, steps


def assert_promotions_explain_the_serving_nodes(story, recorded):
    served = [
        e for e in story.of_kind(Kind.OPERATION) if e.node and recorded.on_primary(e.operation)
    ]
    shard_of = {node: s.name for s in recorded.record.found.shards for node in s.nodes}
    for before, after in pairwise(served):
        if before.node != after.node and shard_of[before.node] == shard_of[after.node]:
            earlier = story.events[: story.events.index(after)]
            promoted = {each.node for each in earlier if each.kind is Kind.PROMOTION}
            assert promoted & {before.node, after.node}, (before, after)
    for event in (each for each in served if each.role == "old primary"):
        assert any(each.old == event.node for each in Primaries.of(recorded).failovers)


def assert_true_story(checked):
    recorded = checked.recorded
    violation = failures(checked.results, recorded)[0]
    story = story_of(violation, recorded)
    steps = checked.results.gated_claims[violation.claim].transcript
    assert [each.time for each in story.events] == sorted(each.time for each in story.events)
    assert {each.index for each in violation.operations} <= {
        each.operation.invoke.index for each in story.of_kind(Kind.OPERATION)
    }
    assert_no_dead_node_acts(steps)
    assert_no_order_is_guessed(story, steps)
    assert_promotions_explain_the_serving_nodes(story, recorded)
    for event in story.of_kind(Kind.FAULT):
        line = next(each for each in steps if label_of(event) in each)
        processes = {end for link in event.fault.blocked_process_links for end in link}
        is_complete = "all others" in line or processes <= set(re.findall(r"\w+", line))
        assert is_complete or not event.fault.facts.has("network-partition"), line

    marked = Kind.PREPARATION, Kind.FAULT, Kind.PROMOTION
    labels = [label_of(each) for each in story.events if each.kind in marked or each.is_kill]
    marks = Explainer(recorded).violation(violation).marks
    assert sorted(each.label for each in marks) == sorted(labels) or not violation.operations
    page = reproduction_page(checked, violation)
    for label in labels:
        assert any(label in each for each in steps)
        assert label in page
    headline = checked.results.claims[violation.claim].headline
    promoted = {each.node for each in story.of_kind(Kind.PROMOTION)}
    assert set(re.findall(r"(n\d+) (?:was promoted|had replaced)", headline)) <= promoted
    for named in re.findall(
        r"(?:[Aa]fter|[Ww]hile) (n\d+,? [\w, ]*?was (?:killed|paused))", headline
    ):
        assert any(label.startswith(named) for label in labels), headline
    for cause in (each for each in story.events if each.part is Part.CAUSE and each.is_kill):
        assert label_of(cause) in headline or "second primary" in headline
    return story


@pytest.mark.parametrize(
    ("target", "number"),
    [
        (target, number) if number < len(own) // 2 else soak(target, number)
        for target, own in SCENARIOS.items()
        for number in range(16)
    ],
)
def test_a_story_is_true(target, number, tmp_path):
    assert_true_story(failing_run(target, number, tmp_path))


@pytest.mark.parametrize(
    ("nemesis", "told"),
    [
        ("restart", ["n1, the primary, was killed and restarted"]),
        ("cut-and-kill", ["n1 was partitioned from n2 and n3", "n1 was killed and restarted"]),
        (
            "pause-and-kill",
            [
                "n2 and n3 were paused",
                "n1, the primary, was killed",
                "n2 and n3 were resumed",
                "n1 was restarted",
            ],
        ),
    ],
)
def test_a_kill_is_told_with_all_its_steps(nemesis, told, tmp_path):
    planned = fault(nemesis, 0.5, 1.0, victim="primary", **WAITS.get(nemesis, {}))
    add = operation(0.4, 0, "add", [0, 7])
    options = {"target": "redis", "workload": "set", "seed": 1, "time_limit_s": 1.5}
    run = simulate(tmp_path, planned, operations=[add], **options).run
    story = assert_true_story(pipeline.judge(run))
    assert [label_of(each) for each in story.events if each.fault] == told


def test_a_write_during_a_planned_failover_has_no_order(tmp_path):
    add = operation(0.6, 0, "add", [0, 7])
    options = {"target": "sentinel", "workload": "set", "seed": 1, "time_limit_s": 1.5}
    run = simulate(tmp_path, fault("failover", 0.1, 1.0), operations=[add], **options).run
    checked = pipeline.judge(run)
    assert_true_story(checked)
    request, write, promotion, _ = checked.results.claims["set"].transcript
    assert request.endswith("0.100 s  a failover was requested with SENTINEL FAILOVER")
    assert "SADD" in write
    assert "possibly before the operation of 0.600 s" in promotion
    assert "around this failover" in promotion


def test_a_minimized_outage_keeps_its_nodes_and_names_its_kill(tmp_path):
    options = {"target": "sentinel", "workload": "set", "seed": 1, "time_limit_s": 2.0}
    adds = [operation(at_s, 0, "add", [0, n]) for n, at_s in enumerate([0.6, 1.4])]
    kill = fault("kill", 0.1, 1.5, victim="primary")
    run = simulate(tmp_path, kill, operations=adds, max_unavailable_s=0.5, **options).run
    done = shrink(run, minimized := plan_run(tmp_path, "minimized"))
    assert done.after.nodes == done.before.nodes == 3
    assert "after n1, the primary, was killed" in done.headline
    page = (minimized.path / "reproduction.md").read_text()
    assert "    probe probe0 n1 n2 n3 &" in page
    assert "Result:" not in page, "it would repeat the observation"
    with pytest.raises(UsageError, match="is not an executable file"):
        shrink(run, plan_run(tmp_path, "other"), binary=str(tmp_path / "nope"))


@pytest.mark.parametrize(
    ("target", "number"), [("redis", 1), soak("redis", 0), soak("sentinel", 0)]
)
def test_the_story_of_a_minimized_run_has_all_its_faults(target, number, tmp_path):
    minimized = plan_run(tmp_path, "minimized")
    shrink(failing_run(target, number, tmp_path).run, minimized)
    checked = pipeline.load_checked_run(minimized)
    told = {each.fault.number for each in assert_true_story(checked).events if each.fault}
    assert told == {each.number for each in Faults.of(checked.recorded).effective()} != set()
