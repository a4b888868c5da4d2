"""Each global invariant fails on a broken reference and holds on the correct one."""

from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from harness.history.event_types.global_invariants import InvariantsObserved
from harness.history.record import PlannedFault
from harness.simulation.process import PROCESS
from targets.memorydb_py import target
from targets.memorydb_py.log.messages import NOOP
from targets.memorydb_py.log.raft.election import ElectionState
from targets.memorydb_py.log.raft.follower import RaftFollower
from targets.memorydb_py.log.raft.leader import Leader
from targets.memorydb_py.log.replica import RaftReplica
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.node.follower import Follower
from targets.memorydb_py.simulated import node_observer
from targets.memorydb_py.simulated.rules import Rule
from targets.memorydb_py.slots.migrations import MigrationState
from tests.conftest import ROOT
from tests.support.exploration import seeds
from tests.support.scripted_runs import fault, simulate

CHECK = "global-invariants"
FAST_FAILOVER = {"lease-ms": "200", "backoff-ms": "350", "snapshots": "30"}
LIGHT_RUN = {"workload": "counter", "rate": 60, "time_limit_s": 1.5, "seed": 1}
ISOLATED_PRIMARY = fault("partition-log", 0.3, 1.2)


def run(folder, *faults, options=(), **fields):
    return simulate(folder, *faults, options=FAST_FAILOVER | dict(options), **LIGHT_RUN | fields)


def observations(checked):
    (event,) = checked.recorded.events.of(InvariantsObserved)
    return event.what


def broken_rules(checked):
    return {each.rule for each in observations(checked).violations}


def alter_records_on_az3(append, store, records):
    if store._host.name == "az3":
        records = [replace(r, payload=b"x") if r.kind == NOOP else r for r in records]
    append(store, records)


def lead_in_the_leaders_term(enqueue_request, replica, request, reply):
    enqueue_request(replica, request, reply)
    is_due = replica._store._host.name == "az3" and replica._store.last > 20
    if is_due and not replica.terms.is_leader:
        replica.terms.role = "leader"
        replica.leader.become_leader()


async def serve_before_following(restore_snapshot, follower, snapshot):
    follower._become_ready_if_caught_up(tail_known=True)
    return await restore_snapshot(follower, snapshot)


def store_another_epoch(propose, leader, batch):
    return propose(leader, replace(batch, epoch=7) if batch.first > 30 else batch)


def commit_beyond_the_leader(store_records, follower, append, records, match, reply):
    store_records(follower, replace(append, commit=match), records, match, reply)


class Breakage(NamedTuple):
    """A deliberate bug's name or (class, method, replacement), with the run that shows it."""

    bug: str | tuple[type, str, Any]
    faults: tuple[PlannedFault, ...] = ()
    fields: dict[str, Any] = {}


BREAKAGES = {
    Rule.ONE_RECORD: Breakage((Store, "append", alter_records_on_az3)),
    Rule.ONE_LEADER: Breakage((RaftReplica, "enqueue_request", lead_in_the_leaders_term)),
    Rule.DURABLE_COMMIT: Breakage("directory-not-synced", fields={"options": {"snapshots": "5"}}),
    Rule.FINAL_COMMIT: Breakage(
        "one-az-is-enough", (fault("partition", 0.3, 1.2, kind="log-minority"),)
    ),
    Rule.ENTRY_CHAIN: Breakage((Leader, "propose", store_another_epoch)),
    Rule.COMMITTED_PREFIX: Breakage("uncommitted-writes-kept", (ISOLATED_PRIMARY,)),
    Rule.GROWING_PREFIX: Breakage(
        (Follower, "_restore_snapshot", serve_before_following),
        (fault("restart", 1, 1.1, victim="replica 1"),),
        {"options": {"snapshots": "0"}},
    ),
    Rule.ONE_LEASE: Breakage("lease-not-checked", (ISOLATED_PRIMARY,)),
    Rule.ONE_OWNER: Breakage(
        "old-owner-serves-on",
        (fault("move-slots", 0.3, 0.5, slot=0, count=4000, to=0, aimed=True),),
        {"nodes": 2, "options": {"shards": "2"}},
    ),
}


def test_every_rule_is_tested_and_documented():
    page = (ROOT / "docs/design/memorydb-rules.md").read_text()
    assert set(BREAKAGES) == set(Rule)
    assert [rule for rule in Rule if f"| `{rule}` |" not in page] == []


@pytest.mark.system
@pytest.mark.parametrize("rule", BREAKAGES)
def test_a_rule_distinguishes_a_broken_reference(tmp_path, monkeypatch, rule):
    bug, faults, fields = BREAKAGES[rule]
    correct = run(tmp_path / "correct", *faults, **fields)
    assert correct.results.claims[CHECK].valid is True
    assert observations(correct).evaluations[rule] > 0

    if isinstance(bug, str):
        fields = fields | {"bug": bug}
    else:
        owner, method, faulty = bug
        original = getattr(owner, method)
        monkeypatch.setattr(owner, method, lambda *arguments: faulty(original, *arguments))
    broken = run(tmp_path / "broken", *faults, **fields)
    assert rule in broken_rules(broken)
    assert broken.results.claims[CHECK].valid is broken.results.valid is False


@pytest.mark.system
def test_a_follower_must_not_commit_before_the_leader(tmp_path, monkeypatch):
    original = RaftFollower._store_records
    monkeypatch.setattr(
        RaftFollower, "_store_records", lambda *args: commit_beyond_the_leader(original, *args)
    )
    assert Rule.DURABLE_COMMIT in broken_rules(run(tmp_path))


@pytest.mark.system
def test_a_wrong_state_that_no_client_reads_is_invalid(tmp_path, monkeypatch):
    """A replica has a surplus key until a restart rebuilds its data."""
    become_ready = Follower._become_ready_if_caught_up

    def add_a_key_at_first_start(follower, **arguments):
        if follower._host.name == "n3" and not follower.ready and not follower._progress.n:
            follower._engine.apply([(b"SET", b"surplus", b"1")])
        become_ready(follower, **arguments)

    monkeypatch.setattr(Follower, "_become_ready_if_caught_up", add_a_key_at_first_start)
    results = run(tmp_path, fault("restart", 0.5, 0.6, victim="n3")).results
    assert [name for name, check in results.claims.items() if check.valid is False] == [CHECK]
    (violation,) = results.violations
    assert (violation.cause, violation.nodes) == (Rule.COMMITTED_PREFIX, ["n3"])
    assert violation.start_ns < 0.5e9
    assert "its key surplus does not exist" in results.headline


@pytest.mark.system
@pytest.mark.parametrize("is_correct", [False, True])
def test_a_replica_has_the_committed_state_of_open_migrations(tmp_path, monkeypatch, is_correct):
    apply = MigrationState.apply

    def misplace_the_start_on_two_nodes(moves, n, entry):
        is_wrong = not is_correct and PROCESS.get() and PROCESS.get().name in ("n3", "n4")
        return apply(moves, n + bool(is_wrong), entry)

    monkeypatch.setattr(MigrationState, "apply", misplace_the_start_on_two_nodes)
    monkeypatch.setattr(node_observer, "MIN_SAMPLE_INTERVAL", 1)
    migrations = fault("move-slots", 0.3, 1, slot=0, count=4000, to=0, aimed=True)
    checked = run(tmp_path, migrations, nodes=4, options={"shards": "2"})
    assert broken_rules(checked) == (set() if is_correct else {Rule.COMMITTED_PREFIX})


@pytest.mark.system
def test_the_counterexample_of_a_client_leads(tmp_path):
    results = run(tmp_path, ISOLATED_PRIMARY, workload="register", bug="lease-not-checked").results
    claims = [each.claim for each in results.violations]
    assert claims[0] != CHECK
    assert claims[-1] == CHECK


@pytest.mark.system
@pytest.mark.parametrize(("drift_ppm", "is_void"), [(-900_000, True), (-10_000, False)])
def test_only_excessive_drift_voids_the_lease_rule(tmp_path, drift_ppm, is_void):
    drift = fault("clock-drift", 0.2, 1.3, victim="primary", ppm=drift_ppm)
    checked = run(tmp_path, drift, ISOLATED_PRIMARY, bug=None if is_void else "short-backoff")
    check = checked.results.claims[CHECK]
    assert broken_rules(checked) == {Rule.ONE_LEASE}
    assert check.valid is is_void
    assert [each.reason for each in check.exemptions] == (["clock-fault"] if is_void else [])


@pytest.mark.system
def test_the_clock_of_a_third_node_does_not_void_the_lease_rule(tmp_path):
    drift = fault("clock-drift", 0.2, 1.3, victim="replica 1", ppm=-900_000)
    checked = run(tmp_path, drift, ISOLATED_PRIMARY, bug="lease-not-checked")
    assert broken_rules(checked) == {Rule.ONE_LEASE}
    assert checked.results.claims[CHECK].valid is False


@pytest.mark.system
def test_the_quorum_of_the_servers_is_not_trusted(tmp_path, monkeypatch):
    lowered = property(lambda _: 1, lambda *_: None)
    monkeypatch.setattr(Leader, "_quorum", lowered, raising=False)
    monkeypatch.setattr(ElectionState, "quorum", lowered, raising=False)
    assert Rule.DURABLE_COMMIT in broken_rules(run(tmp_path))


@pytest.mark.system
def test_a_frozen_clock_does_not_void_the_other_rules(tmp_path):
    freeze = fault("clock-freeze", 0.1, 0.3, victim="replica 1", ms=100)
    results = run(tmp_path, freeze, bug="one-az-is-enough").results
    assert results.claims[CHECK].judged
    assert results.valid is False


@pytest.mark.system
def test_an_engine_that_cannot_be_inspected_is_reported(tmp_path, monkeypatch):
    monkeypatch.setattr("targets.memorydb_py.simulated.node_observer.InspectableEngine", int)
    check = run(tmp_path).results.claims[CHECK]
    assert check.why.endswith("committed-prefix could not be evaluated")


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, nightly=10))
@pytest.mark.parametrize("bug", [None, "moved-keys-kept"])
def test_the_observer_does_not_change_a_run(tmp_path, monkeypatch, seed, bug):
    def trace_and_operations(folder):
        faults = fault("move-slots", 0.2, 0.6), fault("restart", 0.7, 0.8, victim="primary")
        checked = run(folder, *faults, seed=seed, nodes=4, options={"shards": "2"}, bug=bug)
        operations = [op for op in checked.recorded.history if op.process != "nemesis"]
        return checked.run.read_hashes().trace, operations, checked.results.bug_hits

    observed = trace_and_operations(tmp_path / "observed")
    monkeypatch.setattr(target, "Inspector", lambda *_: None)
    assert trace_and_operations(tmp_path / "unobserved") == observed
