"""The story of a failing run agrees with its history, and every output tells that story."""

import random
import re
from itertools import pairwise

import pytest

from harness import pipeline
from harness.account.faults import Faults
from harness.account.primaries import Primaries
from harness.account.primary_changes import Change, PrimaryChanges
from harness.campaigns.shrinking.shrink import shrink
from harness.errors import UsageError
from harness.judging.failures import failures
from harness.judging.missing_writes import cause_of
from harness.judging.story import Kind, Part, story_of, story_of_operations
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


def assert_no_order_is_guessed(story, steps, recorded):
    for event in (each for each in story.of_kind(Kind.PROMOTION) if each.node):
        lines = " ".join(each for each in steps if label_of(event) in each)
        earlier = (e.operation for e in story.events[: story.events.index(event)] if e.operation)
        if any(each.outcome.time > event.earliest for each in earlier):
            assert "possibly before the operation" in lines, steps
        # Only an earlier fault or promotion may rule out a part of the change's interval.
        changes = PrimaryChanges.of(recorded).changes
        evidence = {each.latest for each in changes if each.new == event.change.old}
        evidence |= {time for each in Faults.of(recorded) for time in (each.began, each.injected)}
        evidence |= {each.time for each in story.events if each.is_kill}
        assert event.earliest in {event.change.earliest, *(() if event.fault else evidence)}
        assert event.change.earliest <= event.earliest <= event.time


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
    assert_no_order_is_guessed(story, steps, recorded)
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


def steps_of_a_write_in_a_sentinel_failover(at_s, tmp_path):
    """A poll shows the promotion at about 0.5 s, and clients switch after 1 s."""
    add = operation(at_s, 0, "add", [0, 7])
    options = {"target": "sentinel", "workload": "set", "seed": 1, "time_limit_s": 1.5}
    run = simulate(tmp_path, fault("failover", 0.1, 1.0), operations=[add], **options).run
    checked = pipeline.judge(run)
    assert_true_story(checked)
    return checked.results.claims["set"].transcript


def test_a_write_between_a_promotion_and_the_switch_reaches_the_old_primary(tmp_path):
    _, promotion, write, _ = steps_of_a_write_in_a_sentinel_failover(0.6, tmp_path)
    assert "n1 kept accepting writes" in promotion
    assert "n1 (old primary)  SADD" in write


def test_a_write_during_a_planned_failover_has_no_order(tmp_path):
    request, write, promotion, _ = steps_of_a_write_in_a_sentinel_failover(0.45, tmp_path)
    assert request.endswith("0.100 s  a failover was requested with SENTINEL FAILOVER")
    assert "SADD" in write
    assert "possibly before the operation of 0.450 s" in promotion
    assert "around this failover" in promotion


def headline_and_steps(checked):
    """Return the headline and the steps of a run's first failure, without the steps' times."""
    assert_true_story(checked)
    claim = checked.results.claims[failures(checked.results, checked.recorded)[0].claim]
    return claim.headline, [each.partition(" s  ")[2] for each in claim.transcript]


def test_a_kill_and_its_election_are_one_event_after_the_write(tmp_path):
    split = fault("split-and-kill", 1.0, 1.8, victim="primary", number=1, after_ms=44)
    kill = fault("kill", 2.8, 3.0, victim="primary")
    options = {"workload": "set", "bug": "reply-before-commit", "seed": 1, "time_limit_s": 3.2}
    headline, steps = headline_and_steps(
        pipeline.judge(simulate(tmp_path, split, kill, rate=100, **options).run)
    )
    assert re.search(r"after n\d was promoted", headline)
    (promotion,) = (each for each in steps if "became the primary" in each)
    assert "(by this time)" in promotion
    assert "SMEMBERS" in steps[-1]


def test_a_loss_across_shards_has_its_interrupted_migration(tmp_path):
    slots = {"slot": 2457, "count": 2269, "to": 0, "aimed": True}
    move = fault("move-and-kill", 0.565, 1.135, whose="source", after_ms=1, **slots)
    kill = fault("kill", 2.7, 3.0, victim="n1")
    options = {"workload": "set", "bug": "unfinished-moves-committed", "options": {"shards": "2"}}
    run = simulate(tmp_path, move, kill, rate=100, seed=1, time_limit_s=3.2, **options).run
    checked = pipeline.judge(run)
    _, steps = headline_and_steps(checked)
    assert steps[0].endswith("began to migrate from s2 to s1  (a candidate for the cause)")
    assert "SMEMBERS" in steps[-1]
    found = cause_of(failures(checked.results, checked.recorded)[0], checked.recorded)
    assert all(isinstance(e, Change) for e in found.cause.events), "a restart could excuse the loss"


@pytest.mark.parametrize(
    ("nemesis", "arguments"), [("wipe-behind", {}), ("damage-behind", {"place": 225682})]
)
def test_a_log_replica_restarts_after_another_has_lagged(nemesis, arguments, tmp_path):
    planned = fault(nemesis, 0.2, 0.7, number=1, behind_ms=300, **arguments)
    adds = [operation(at_s, 0, "add", [0, n]) for n, at_s in enumerate([0.1, 0.6, 0.9])]
    options = {"workload": "set", "seed": 1, "time_limit_s": 1.0}
    recorded = simulate(tmp_path, planned, operations=adds, **options).recorded
    story = story_of_operations([recorded.pairs[0], recorded.pairs[-1]], recorded)
    lag, restart, healing = (each for each in story.events if each.fault)
    assert label_of(lag) == "az1 was briefly partitioned from all others"
    assert label_of(restart).startswith("az2 restarted with")
    assert restart.time - lag.time >= 300 * 10**6
    assert label_of(healing) == "the partition of az3 was healed"


@pytest.mark.soak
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
