"""Tests that each field of format 1 is upgraded, and that missing evidence is reported.

Complete stored runs are tested in tests/stored.
"""

from pathlib import Path

import pytest

from harness.history import History, Op
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.events import Ended, FaultBegan, FaultEnded, LogRead, operations, read
from harness.history.migrations.evidence import missing_evidence
from harness.history.migrations.history_lines import upgrade_events
from harness.history.migrations.records import upgrade_run_record
from harness.history.record import Plan
from harness.history.recorded import Recorded
from harness.plugins.applications.history.application import DriverCalled, TrafficSeen, Verified
from harness.plugins.applications.history.client_activity import ClientActivity, ItemSummary
from harness.plugins.applications.history.lock_usage import LockUsage
from harness.plugins.applications.history.session_continuity import SessionContinuity
from harness.results import Run, write_json
from harness.running.building.assembly import assemble

# For each fault: its details in format 1, and the equivalent current arguments.
FORMAT_1_FAULTS = {
    "slow": ({"node": "n2", "delay_ms": 93}, {"victim": "n2", "delay_ms": 93}),
    "lossy": ({"node": "n4", "percent": 4}, {"victim": "n4", "percent": 4}),
    "clock-drift": ({"node": "n4", "ppm": 47180}, {"victim": "n4", "ppm": 47180}),
    "clock-jump": ({"node": "n4", "ms": -58.594}, {"victim": "n4", "ms": -59}),
    "kill": ({"node": "snapshotter", "was_primary": False}, {"victim": "snapshotter"}),
    "pause": ({"node": "n1", "was_primary": True}, {"victim": "n1"}),
    "restart": ({"node": "az1", "was_primary": False}, {"victim": "az1"}),
    "wipe": ({"process": "az2"}, {}),
    "power": ({"nodes": ["n2", "az2"], "was_primary": True}, {"victim": "n2"}),
    "power-all": ({"nodes": ["n1", "n2"], "was_primary": True}, {}),
    "pause-lease": (
        {"pauses": [{"node": "n1", "ms": 737, "stopped": True}]},
        {"pauses_ms": [737]},
    ),
    "failover": ({"old": "n1", "new": "n3", "separated": False}, {"to": "n3"}),
    "partition-az": (
        {"kind": "az", "primary": "n1", "grudge": {"az1": ["n1"], "n1": ["az1"]}},
        {"kind": "az", "grudge": {"az1": ["n1"], "n1": ["az1"]}},
    ),
    "partition": (
        {"kind": "one-way", "primary": "n2", "grudge": {"az1": ["az2", "n2"], "n1": ["az2", "n2"]}},
        {"kind": "one-way", "grudge": {"n1": ["n2"]}},
    ),
}
CURRENT_ACTIVITY = ClientActivity(items=ItemSummary(), locks=LockUsage())
CURRENT_RECORDING = TrafficSeen(epochs=[]), CURRENT_ACTIVITY, SessionContinuity()
SPEC = {
    "target": "targets.memorydb_py:MemoryDB",
    "workload": "transactions",
    "nemesis": "all",
    "environment": "simulated",
    "nodes": 4,
    "time_limit_s": 30.0,
    "timeout_s": 1.0,
    "swarm": {
        "faults": ["kill"],
        "strength_percent": 50,
        "reads_percent": 61,
        "client_hosts": 4,
        "service_ns": 5000,
        "drawn": ["interval_s"],
        "delays": {"low_ns": 1, "high_ns": 2, "slow_per_1024": 3, "bytes_per_s": 4},
    },
}


def append_event(history: History, f: str, invoked_value: object, completed_value: object) -> None:
    """Append the invocation and the completion of a nemesis event, half a second apart."""
    for kind, value in (("invoke", invoked_value), ("info", completed_value)):
        at = len(history)
        history.append(Op(at, at * 10**9 // 2, kind, "nemesis", f, value))


def format_1_history() -> History:
    """Return a history in format 1, in which the faults are injected and healed one at a time."""
    history = History()
    for name, (details, _) in FORMAT_1_FAULTS.items():
        append_event(history, f"start-{name}", [name], details)
        append_event(history, f"stop-{name}", None, {"effective": True, "node": "n1"})
    append_event(history, "start-kill", ["kill"], {"skipped": "no node is up"})
    return history


def test_format_1_faults_are_upgraded_to_a_plan(tmp_path: Path) -> None:
    history = format_1_history()
    upgrade_events(history)
    record = {
        "spec": SPEC,
        "environment": {"environment": "simulated"},
        "faults": list(FORMAT_1_FAULTS),
        "target": {"target": "memorydb", "version": "0.1"},
    }
    upgraded_data = upgrade_run_record(record, tmp_path, lambda: history)
    assert {each["fault"]: each["arguments"] for each in upgraded_data["plan"]} == {
        name: arguments for name, (_, arguments) in FORMAT_1_FAULTS.items()
    }
    run = Run(tmp_path)
    write_json(run.test, upgraded_data)
    run_record = run.read_record()
    plan = Plan(faults=tuple(run_record.plan))
    assert assemble(run_record.spec, tmp_path, plan=plan).plan.kinds == list(FORMAT_1_FAULTS)
    assert (run_record.spec.target, run_record.spec.workload) == ("memorydb", "rw-register")
    world = run_record.spec.world
    assert world is not None
    assert (world.reads_percent, world.client_hosts, world.low_ns, world.high_ns) == (61, 4, 1, 2)


def test_upgrade_numbers_fault_events_and_nests_their_details() -> None:
    history = format_1_history()
    upgrade_events(history)
    events = read(history.nemesis_pairs())
    assert [event.what.number for event in events.of(FaultBegan)] == list(
        range(len(FORMAT_1_FAULTS) + 1)
    )
    assert all(ended is not None for _, ended in events.faults()[:-1])
    assert events.of(FaultEnded)[0].what.effect == {"node": "n1"}
    assert events.of(FaultBegan)[-1].what.skipped == "no node is up"
    after_first_upgrade = [(op.f, op.value) for op in history]
    upgrade_events(history)
    assert [(op.f, op.value) for op in history] == after_first_upgrade


def test_upgrade_renames_keys_in_log_entries() -> None:
    effects = [
        ["RPUSH", "h:q7", "1"],
        ["RPUSH", "h:l0", "5"],
        ["SET", "h:t{1}2", "h:q7"],
        ["SET", "h:r3", "1"],
    ]
    history = History()
    append_event(history, "log", [[2, effects]], [[2, effects]])
    upgrade_events(history)
    ((number, found),) = read(history.nemesis_pairs()).of(LogRead)[0].what.entries
    assert number == 2
    assert found == [
        ["RPUSH", "h:{q7}", "1"],
        ["RPUSH", "h:{l0}", "5"],
        ["SET", "h:{l0}last", "5"],
        ["SET", "h:w{1}2", "h:q7"],
        ["SET", "h:r3", "1"],
    ]


def test_upgrade_converts_ports_to_addresses(tmp_path: Path) -> None:
    spec = {"target": "redis", "workload": "set", "time_limit_s": 1.0}
    environment = {"environment": "local", "ports": {"n1": 35953}}
    upgraded_data = upgrade_run_record(
        {"spec": spec, "environment": environment}, tmp_path, History
    )
    assert upgraded_data["environment"] == {
        "environment": "local",
        "simulated": False,
        "addresses": {"n1": "127.0.0.1:35953"},
    }
    assert upgraded_data["command"].startswith("harness run --target redis --workload set")


def test_a_wrong_reply_gains_the_command_that_its_aspect_names() -> None:
    mismatch = Mismatch(comparison="replies", aspect="result of HSETEX")
    recorded = Recorded(History(operations(MismatchFound(mismatch=mismatch, at=0), None, 0, 0)))
    assert recorded.events.of(MismatchFound)[0].what.mismatch.command == "HSETEX"


@pytest.mark.parametrize(
    ("events", "checks"),
    [
        ([TrafficSeen(), DriverCalled()], set()),  # the run did not end
        ([DriverCalled(), Ended()], {"callers"}),
        ([DriverCalled(), DriverCalled(until=1), Ended()], set()),
        ([*CURRENT_RECORDING, Ended()], set()),
        ([*CURRENT_RECORDING[:2], Ended()], {"session-state", "connection-leak"}),
        (
            [TrafficSeen(), *CURRENT_RECORDING[1:], Ended()],
            {"kept-writes", "linearizable", "judged-keys"},
        ),
        (
            [
                TrafficSeen(epochs=[], verified=Verified(omitted={"write": 1})),
                *CURRENT_RECORDING[1:],
                Ended(),
            ],
            {"error-replies"},
        ),
        (
            [*CURRENT_RECORDING[::2], ClientActivity(), Ended()],
            {"lost-items", "duplicate-deliveries", "two-holders"},
        ),
        ([*CURRENT_RECORDING[::2], ClientActivity(items=ItemSummary()), Ended()], {"two-holders"}),
    ],
)
def test_missing_evidence_names_the_checks_that_need_it(events: list, checks: set[str]) -> None:
    history = History(
        op for i, each in enumerate(events) for op in operations(each, None, 2 * i, 0)
    )
    found = missing_evidence(Recorded(history).events)
    assert {name for each in found for name in each.checks} == checks
