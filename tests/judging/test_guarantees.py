"""Tests the guarantees that a target declares for each fault.

Under a fault for which the target guarantees nothing, anomalies are measured but are not
violations.
"""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.checkers.guarantees import applicable_record
from harness.history.events import EventPayload, FaultBegan, NodeRole, ProcessEnded, RolesSeen
from harness.history.record import Plan, PlannedFault, Promise, ResolvedSpec
from harness.history.schema.reasons import Reason
from harness.nemesis import catalogue
from harness.registry import load, names
from harness.results import Run
from harness.spec import Spec
from targets.replicated import guarantees
from tests.conftest import require_server_binary
from tests.support.histories.scope import SET_HISTORY, with_events
from tests.support.history_builders import make_run_record
from tests.support.verdicts import violation_ids

# The other targets leave most faults to the default checks.
DECLARING = sorted({*names("harness.targets")} - {"custom", "custom-redis", "etcd", "postgres"})


def run_with_power_loss(folder: Path, other: str, at_s: float = 0.5):
    """Check a run in which a power loss at 2 s loses writes, and the fault `other` starts at
    `at_s`."""
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=4,
        nodes=1,
        options={"appendonly": "yes", "appendfsync": "no"},
    )
    faults = (
        PlannedFault(at_s=at_s, fault=other, arguments={}, until_s=at_s + 0.5),
        PlannedFault(at_s=2, fault="power", arguments={}, until_s=2.5),
    )
    pipeline.execute(spec, Run(folder / "run"), plan=Plan(faults=faults))
    return pipeline.judge(Run(folder / "run")).results


@pytest.mark.system
def test_a_loss_is_a_violation_and_the_guarantee_is_quoted(tmp_path: Path) -> None:
    results = run_with_power_loss(tmp_path, "pause")
    assert results.valid is False
    assert "element-lost" in violation_ids(results.claims["set"])
    assert results.claims["loss"].why.endswith("; n1 lost them when it restarted")
    assert any(each.startswith("Under power faults: with append") for each in results.guarantees)
    assert not any("guarantee under" in each for each in results.warnings)


@pytest.mark.system
def test_without_a_guarantee_a_loss_is_measured_and_the_run_is_unknown(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setitem(guarantees.PROMISE_BY_FAULT, "pause", Promise("it says so", binds=False))
    results = run_with_power_loss(tmp_path, "pause")
    assert results.valid == "unknown"
    assert results.claims["promised"].reasons == (Reason.NO_GUARANTEE,)
    assert results.why.startswith(
        "promised: the target guarantees nothing under pause faults (it says so)"
    )
    assert (results.claims["set"].valid, results.claims["set"].judged) == (False, False)
    (contents,) = (each.text for each in results.principal if each.checks == ["set"])
    assert contents.startswith("not guaranteed under this run's faults: ")
    assert results.with_gate(["set"]).exit_code == 1
    monkeypatch.undo()
    assert pipeline.judge(Run(tmp_path / "run")).results.valid == "unknown", "guarantees are stored"


@pytest.mark.system
def test_a_violation_before_the_fault_still_counts(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(guarantees.PROMISE_BY_FAULT, "pause", Promise("it says so", binds=False))
    assert run_with_power_loss(tmp_path, "pause", at_s=3.4).valid is False


@pytest.mark.system
def test_an_ineffective_fault_does_not_void_the_guarantee(tmp_path: Path) -> None:
    """With `appendfsync no` the server never syncs, so the `failing-sync` fault has no effect."""
    assert not guarantees.PROMISE_BY_FAULT["failing-sync"].binds
    assert run_with_power_loss(tmp_path, "failing-sync").valid is False


@pytest.mark.parametrize("target", DECLARING)
def test_each_target_declares_a_guarantee_for_each_fault(target: str) -> None:
    under = load("harness.targets", target).promise_under
    assert all(under(fault.name, fault.traits.disturbs).says for fault in catalogue.all_faults())


@pytest.mark.system
@pytest.mark.parametrize("workload", ["ttl", "lock"])
def test_the_effect_of_a_clock_fault_is_measured(tmp_path: Path, workload: str) -> None:
    spec = Spec(target="redis-model", environment="simulated", workload=workload, time_limit_s=5)
    jump = {"victim": "primary", "ms": 1500}
    faults = (PlannedFault(at_s=2, fault="clock-jump", arguments=jump, until_s=3),)
    pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=faults))
    results = pipeline.judge(Run(tmp_path / "run")).results
    assert results.valid is (workload == "ttl"), results.why
    assert (results.claims["true-time"].valid, results.claims["true-time"].judged) == (False, False)


@pytest.mark.system
def test_everysec_loss_stays_within_its_bound_regardless_of_outage_length(tmp_path: Path) -> None:
    spec = Spec(
        target="redis-model",
        environment="simulated",
        workload="set",
        time_limit_s=14,
        nodes=1,
        options={"appendonly": "yes"},
        max_loss_s=1.2,
        seed=2,
    )
    times = ((1.9, 5), (5.6, 9), (11.8, 14))
    faults = tuple(PlannedFault(at_s=a, fault="power", arguments={}, until_s=b) for a, b in times)
    pipeline.execute(spec, Run(tmp_path / "run"), plan=Plan(faults=faults))
    loss = pipeline.judge(Run(tmp_path / "run")).results.claims["loss"]
    assert loss.valid is True, loss.why
    assert len(loss.evidence["losses"]) == 3


COMMANDS = {"mine": "begin=true;heal=true;probe=true"}


@pytest.mark.parametrize("target", DECLARING)
def test_no_target_declares_a_guarantee_for_a_user_defined_fault(target: str) -> None:
    traits = catalogue.fault("mine", COMMANDS).traits
    assert load("harness.targets", target).promise_under("mine", traits.known_to_disturb) is None
    assert all(f.traits.known_to_disturb == f.traits.disturbs for f in catalogue.all_faults())


def role_changes(*states: tuple[str | None, str]) -> RolesSeen:
    """Return an event in which n1 goes through the given (role, replication ID) states."""
    return RolesSeen(changes=[NodeRole(since=0, node="n1", role=r, history=h) for r, h in states])


@pytest.mark.parametrize(
    ("event", "explains"),
    [
        (role_changes(("primary", "a")), False),
        (role_changes(("primary", "a"), (None, ""), ("primary", "a")), False),  # n1 was paused
        (role_changes(("primary", "a"), ("replica", "b"), ("primary", "c")), False),  # failovers
        (role_changes(("primary", "a"), (None, ""), ("primary", "b")), True),
        (role_changes(("primary", ""), (None, ""), ("primary", "")), True),
        (ProcessEnded(process="n1", what="killed"), True),
    ],
)
def test_missing_persistence_explains_loss_under_a_user_fault_only_if_a_server_exited(
    event: EventPayload, explains: bool
) -> None:
    run_record = replace(
        make_run_record(fault_commands=COMMANDS),
        volatile="no AOF",
        asked=ResolvedSpec(harms={"mine": ["memory"]}),
    )
    assert (
        applicable_record(run_record, with_events(SET_HISTORY, event)).volatile is not None
    ) is explains
    with_kill = replace(
        run_record, asked=ResolvedSpec(harms={"mine": ["memory"], "kill": ["memory"]})
    )
    assert applicable_record(with_kill, with_events(SET_HISTORY, event)).volatile == "no AOF"


def test_the_guarantee_for_a_skipped_fault_is_not_quoted() -> None:
    run_record = replace(
        make_run_record(), asked=ResolvedSpec(under={"kill": Promise("a"), "slow": Promise("b")})
    )
    run = with_events(
        SET_HISTORY, FaultBegan(fault="kill", skipped="no primary"), FaultBegan(fault="slow")
    )
    assert list(applicable_record(run_record, run).asked.under) == ["slow"]


@pytest.mark.real
def test_a_flush_by_the_user_is_explained_by_neither_clocks_nor_persistence(tmp_path: Path) -> None:
    flush = tmp_path / "flush.py"
    flush.write_text(
        "import os, socket\n"
        "host, port = os.environ['HARNESS_PRIMARY'].rsplit(':', 1)\n"
        "link = socket.create_connection((host, int(port)))\n"
        "link.sendall(b'FLUSHALL\\r\\n')\n"
        "link.recv(9)\n"
    )
    spec = Spec(
        target="redis",
        binary=str(require_server_binary("redis-7.0", "valkey-9.1")),
        nodes=1,
        workload="set",
        rate=100,
        time_limit_s=1.5,
        fault_commands={"mine": f"begin={sys.executable} {flush};heal=true;probe=false"},
    )
    plan = Plan(faults=(PlannedFault(at_s=0.5, fault="mine", arguments={}, until_s=0.8),))
    pipeline.execute(spec, Run(tmp_path / "run"), plan=plan)
    results = pipeline.judge(Run(tmp_path / "run")).results
    assert (results.valid, results.by_settings) == (False, False)
    assert results.claims["loss"].why.endswith("n1 lost them without a known restart")
    assert not [each for each in results.warnings if "promised" in each or "persistence" in each]
