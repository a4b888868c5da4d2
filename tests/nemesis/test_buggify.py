"""Tests the `buggify` fault, which makes a process take a legal action at a failpoint."""

import pytest

from harness import pipeline
from harness.account.faults import Faults
from harness.campaigns.replay import replay
from harness.campaigns.shrinking.shrink import shrink
from harness.errors import UsageError
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.spec import Spec
from targets.memorydb_py.node.follower import Follower
from tests.support.scripted_runs import fault, simulate

FAST_FAILOVER = {"lease-ms": "200", "backoff-ms": "350", "snapshots": "1000"}
LIGHT_RUN = {"workload": "counter", "rate": 60, "time_limit_s": 2, "seed": 1}
HANDOVER = "a primary handed over"


def run(folder, *faults, options=(), **fields):
    return simulate(folder, *faults, options=FAST_FAILOVER | dict(options), **LIGHT_RUN | fields)


def buggify(at_s=0.4, until_s=1.6, **arguments):
    defaults = {"after_ms": 0, "wait_ms": 0, "exits": True, "seed": 1}
    return fault("buggify", at_s, until_s, **defaults | arguments)


def action_in(checked):
    (found,) = Faults.of(checked.recorded).named("buggify")
    return found


def logs_of(checked):
    return "".join(path.read_text() for path in sorted(checked.run.path.rglob("*.log")))


@pytest.mark.system
@pytest.mark.parametrize(
    ("action", "logged"),
    [
        ("step-down", "role: keeps its data"),
        ("hand-over", "hands over to any node"),
        ("fail-append", "was refused"),
        ("shutdown", "#2 role: replica"),
        ("snapshot", "snapshots: snapshot-"),
        ("trim", "snapshots: snapshot-"),
    ],
)
def test_an_action_takes_effect_and_is_harmless(tmp_path, action, logged):
    checked = run(tmp_path, buggify(action=action, at=["no such mark"], wait_ms=100))
    assert action_in(checked).details["action"] == action
    assert logged in logs_of(checked)
    assert checked.results.valid is True, checked.results.why


@pytest.mark.system
def test_the_audit_covers_entries_that_are_trimmed_before_it_reads_them(tmp_path, monkeypatch):
    monkeypatch.setattr("targets.memorydb_py.audit.collector.COLLECT_INTERVAL_S", 60)
    trim = buggify(action="trim", at=["no such mark"], wait_ms=100)
    checked = run(tmp_path, trim, workload="set", options={"segment-bytes": "300"})
    assert "log: begins after" in logs_of(checked)
    assert checked.results.claims["log-audit"].valid is True


@pytest.mark.system
def test_a_migration_is_aborted_at_a_failpoint(tmp_path):
    migration = fault("move-slots", 0.5, 1.2, slot=0, count=4000, to=0, aimed=True)
    abort = buggify(action="abort-migration", at=["no such mark"], wait_ms=1)
    slow = fault("slow-disk", 0.3, 1.2, fsync_ms=10)
    checked = run(tmp_path, slow, abort, migration, nodes=2, options={"shards": "2"})
    assert ": cancelled" in logs_of(checked)
    assert checked.results.valid is not False, checked.results.why


@pytest.mark.system
def test_the_history_has_the_failpoint_and_the_time_of_the_action(tmp_path):
    def action_with(after_ms):
        armed = buggify(action="snapshot", at=[HANDOVER], after_ms=after_ms)
        return action_in(run(tmp_path / str(after_ms), armed, fault("failover", 0.8, 1.2)))

    at_once, later = action_with(0), action_with(370)
    assert str(at_once.sentence) == f"snapshotter began a snapshot, just as {HANDOVER}"
    assert at_once.began == pytest.approx(0.8e9, abs=0.02e9)
    assert later.began - at_once.began == pytest.approx(0.37e9, abs=0.002e9)


@pytest.mark.system
@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"at": ["a typo"]}, "no node reached the failpoint"),
        ({"action": "stepdown", "wait_ms": 50}, "the possible actions were fail-append, hand-over"),
        ({"action": "shutdown", "wait_ms": 50, "exits": False}, "exits=false prevented"),
    ],
)
def test_a_run_without_an_action_is_unknown(tmp_path, arguments, reason):
    checked = run(tmp_path, buggify(**arguments))
    assert not action_in(checked).effective
    assert checked.results.valid == "unknown"
    assert reason in checked.results.why


@pytest.mark.soak
@pytest.mark.system
def test_a_failure_replays_and_shrinks_to_its_action(tmp_path, monkeypatch):
    monkeypatch.setattr(Follower, "_replaces_kept_write", lambda *_: False)
    harmless = buggify(0.1, 0.3, action="snapshot", wait_ms=50)
    harmful = buggify(action="fail-append", wait_ms=50, at=["no such mark"])
    checked = run(tmp_path, harmless, harmful, rate=200, time_limit_s=1.5, concurrency=3)
    assert checked.results.valid is False
    assert replay(checked.run).identical
    small = Run(tmp_path / "small")
    shrink(checked.run, small, lambda _: None)
    (left,) = Faults.of(pipeline.load_checked_run(small).recorded)
    assert left.details["action"] == "fail-append"


def plan_of(nemesis, folder):
    spec = Spec(target="memorydb", environment="simulated", nemesis=nemesis, seed=1)
    return assemble(spec, folder).plan.faults


@pytest.mark.parametrize(("others", "exits"), [("partition", True), ("kill,slow", False)])
def test_it_covers_the_whole_run_and_leaves_other_faults_unchanged(tmp_path, others, exits):
    planned = plan_of(f"{others},buggify", tmp_path)
    own = [each for each in planned if each.fault == "buggify"]
    assert tuple(each for each in planned if each not in own) == plan_of(others, tmp_path)
    assert [each.at_s for each in own] + [Spec().time_limit_s] == [0] + [e.until_s for e in own]
    assert {each.arguments["exits"] for each in own} == {exits}


@pytest.mark.parametrize(
    ("target", "environment", "reason"),
    [
        ("redis-model", "simulated", "has no legal actions"),
        ("memorydb", "local", "cannot act inside servers"),
    ],
)
def test_it_needs_a_simulation_and_legal_actions(tmp_path, target, environment, reason):
    with pytest.raises(UsageError, match=reason):
        assemble(Spec(target=target, environment=environment, nemesis="buggify"), tmp_path)
