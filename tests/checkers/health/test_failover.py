"""The check that a primary that is down is replaced."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from harness.checkers.health.failover import FailsOver, is_forbidden_by_settings
from harness.checkers.verdict import UNKNOWN
from harness.history.event_types.elections import (
    FailoverAwaited,
    FailoverBlocked,
    FailoverPolicy,
    FailoverStatus,
    FailoverTiming,
    Obstacle,
)
from harness.history.event_types.observations import ACCESS, BlindSpot, Stall, StallsSeen
from harness.history.events import FaultBegan, FaultEnded, Primaries, operations
from harness.history.operations import History
from harness.history.record import Setting
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason
from harness.running.execution.failover_watch import FailoverWatch
from harness.spec import Spec
from harness.topology import Shard, Topology
from tests.support.timelines import record_with, timeline

S = 10**9
# A failover is overdue after 9 s, and the retries end after 29 s.
TIMING = FailoverTiming(expected_ms=3000, retry_ms=10_000, cooldown_ms=30_000)
SILENT, PERMANENT = FailoverStatus(), FailoverStatus(reason="NOQUORUM", is_permanent=True)


def fault(name, since_s, until_s, node="n2", effective=True):
    return [
        (since_s, FaultBegan(fault=name, number=since_s, did={"node": node})),
        (until_s, FaultEnded(fault=name, number=since_s, effective=effective)),
    ]


def check(
    down_s,
    others=(),
    status=SILENT,
    replaced_at_s=None,
    cause="kill",
    effective=True,
    healing_s=None,
    limit_s=None,
):
    wait = FailoverAwaited(primary="n1", since=0, until=down_s * S, timing=TIMING, status=status)
    changes = [(0, "s1", "n1"), *([(int(replaced_at_s * S), "s1", "n2")] if replaced_at_s else [])]
    events = [*fault(cause, 0, down_s, "n1", effective), *others]
    events += [(99, wait), (99, Primaries(changes=changes))]
    events.sort(key=lambda each: each[0])
    ops = [op for i, (s, e) in enumerate(events) for op in operations(e, None, 2 * i, s * S)]
    if healing_s is not None:
        next(op for op in ops if op.f == f"stop-{cause}").time = healing_s * S
    return FailsOver().check(Recorded(History(ops), record_with(Spec(max_recovery_s=limit_s))))


@pytest.mark.parametrize(("down_s", "valid"), [(8, True), (9, UNKNOWN), (28, UNKNOWN), (29, False)])
def test_missing_failover_is_invalid_only_after_the_retries(down_s, valid):
    assert check(down_s).valid == valid


@pytest.mark.parametrize(
    ("limit_s", "replaced_at_s", "valid"),
    [(None, 40, False), (35, 40, False), (60, 40, True), (60, None, UNKNOWN), (60, 41, UNKNOWN)],
)
def test_max_recovery_allows_a_slow_failover_but_not_a_missing_one(limit_s, replaced_at_s, valid):
    verdict = check(40, replaced_at_s=replaced_at_s, limit_s=limit_s)
    assert verdict.valid == valid
    assert valid is True or (verdict.basis == "deadline" and "--max-recovery" in verdict.why)


def test_max_recovery_neither_shortens_the_retries_nor_excuses_a_permanent_reason():
    assert check(8, limit_s=1).valid is True
    verdict = check(4, status=PERMANENT, limit_s=60)
    assert (verdict.valid, verdict.basis) == (False, "proof")


def test_permanent_reason_is_quoted_and_needs_no_retries():
    verdict = check(4, status=PERMANENT)
    assert verdict.valid is False
    assert "NOQUORUM" in verdict.why
    assert check(2, status=PERMANENT).valid is True


def test_only_an_automatic_failover_excuses_an_overdue_failover():
    assert check(12, fault("pause", 50, 60), replaced_at_s=55).valid is True
    assert check(12, fault("failover", 50, 60), replaced_at_s=55).valid == UNKNOWN
    assert check(12, replaced_at_s=13).valid == UNKNOWN
    assert check(30, fault("pause", 50, 60), replaced_at_s=55).valid is False


def test_a_replacement_that_tests_no_failover_is_explained():
    assert "was replaced by n2 only after healing" in check(4, replaced_at_s=4.1).why
    assert "after healing" not in check(4, replaced_at_s=4).why


def test_time_under_other_faults_does_not_count():
    assert check(30, fault("slow", 5, 25)).valid is True
    assert check(30, fault("slow", 5, 10)).valid == UNKNOWN
    assert check(30, fault("clock-jump", 1, 2)).valid is True
    assert check(30, fault("kill", 5, 25)).valid is False  # the watch still saw a majority
    assert check(30, cause="partition", effective=False).valid is True


@pytest.mark.parametrize(
    ("setting", "condition", "status", "expected"),
    [
        ("quorum 3", "quorum", PERMANENT, True),
        ("replica-priority 0", "priority", PERMANENT, True),
        ("cluster-replica-no-failover yes", "no-failover", PERMANENT, True),
        ("replica-priority 100", "priority", PERMANENT, False),
        ("quorum 2", "sentinel-majority", PERMANENT, False),
        ("quorum 3", "quorum", SILENT, False),  # the quorum was an obstacle only for a while
    ],
)
def test_only_a_setting_in_force_explains_a_missing_failover(setting, condition, status, expected):
    obstacles = (Obstacle(condition=condition, text="", remedy=""),)
    recorded = timeline((99, FailoverBlocked(primary="n1", since=0, until=S, obstacles=obstacles)))
    recorded.record = record_with(Spec())
    recorded.record.target = Mock(settings=[Setting(*setting.split())])
    verdict = check(30, status=status)
    assert verdict.valid is False
    assert is_forbidden_by_settings(verdict, recorded) is expected


def test_users_fault_counts_only_if_the_monitors_confirm_it():
    assert check(30, cause="unplug").valid is True
    assert check(30, cause="unplug", status=FailoverStatus(is_due=True)).valid is False


@pytest.mark.parametrize("cause", ["kill", "pause", "power", "partition"])
def test_an_outage_is_reported_even_if_a_stored_run_recorded_no_wait(cause):
    did = {"nodes": ["n1"], "node": "n1", "kind": "one", "grudge": {"n1": ["n2", "n3"]}}
    recorded = timeline(
        (3, FaultBegan(fault=cause, number=1, did=did)),
        (15, FaultEnded(fault=cause, number=1, effective=True)),
        *fault("kill", 20, 30, "n2"),
        (99, Primaries(changes=[(0, "s1", "n1")])),
    )
    recorded.record = record_with(Spec())
    recorded.record.found = Topology([Shard(nodes=("n1", "n2", "n3"), primary="n1")])
    verdict = FailsOver().check(recorded)
    (outage,) = verdict.evidence["outages"]
    assert verdict.valid is True
    state = "cut off" if cause == "partition" else "down"
    assert f"n1 was {state} from 3.0 s to 15.0 s and was not replaced" in verdict.why
    assert outage["excused"] in verdict.why
    assert [each.amount for each in verdict.exemptions] == ["1 interval"]


def test_the_time_in_which_a_primary_was_down_is_not_called_an_outage():
    kills = [
        event
        for since_s in range(10, 50, 10)
        for event in fault("kill", since_s, since_s + 1, "n1")
    ]
    assert check(1, kills).why.endswith("; 2 shorter intervals are excused")
    recorded = timeline((99, Primaries(changes=[(0, "s1", "n1")])))
    assert FailsOver().check(recorded).why.endswith("; no primary was seen to be down or cut off")


def test_an_excused_outage_quotes_the_servers_even_after_another_failover():
    wait = FailoverAwaited(
        primary="n2",
        since=10 * S,
        until=70 * S,
        timing=TIMING,
        status=PERMANENT,
        excused="no-majority",
    )
    verdict = check(4, [*fault("kill", 10, 70), (99, wait)], replaced_at_s=4)
    replaced, excused = verdict.evidence["outages"]
    assert verdict.valid is True
    assert (replaced["replaced_by"], replaced["excused"]) == ("n2", None)
    assert (excused["replaced_by"], excused["server_reason"]) == (None, "NOQUORUM")
    assert "majority of the monitors reached a replica (NOQUORUM)" in verdict.why


def test_only_an_outage_that_passes_is_excused():
    assert "overdue only after 9 s" in check(8).evidence["outages"][0]["excused"]
    assert check(30).evidence["outages"][0]["excused"] is None


def test_overload_makes_a_missed_deadline_unknown():
    verdict = check(30, [(99, StallsSeen(stalls=[Stall(S, 9 * S)]))])
    assert verdict.valid == UNKNOWN
    assert verdict.reasons == (Reason.OVERLOAD,)
    assert "overloaded" in verdict.why


@pytest.mark.parametrize("cause", ["delete-pod", "evict"])
def test_the_wait_for_a_replacement_pod_counts(cause):
    assert check(30, cause=cause, healing_s=1).valid is False
    assert check(8, cause=cause, healing_s=1).valid is True
    assert check(12, cause=cause, healing_s=1).valid == UNKNOWN
    assert check(12, cause=cause, healing_s=1, replaced_at_s=12).valid is True
    assert check(30, cause="kill", healing_s=1).valid is True


def test_time_without_access_to_the_pods_does_not_count():
    outage = BlindSpot(observation=ACCESS, what="no API server", since=5 * S, until=25 * S)
    assert check(30, [(99, outage)], cause="delete-pod").valid is True


@pytest.mark.parametrize(
    ("dead", "is_due", "waits"),
    [(["n1"], False, 1), ([], False, 0), ([], True, 1), (["n1", "n2"], False, 0)],
)
def test_a_removed_pod_is_down_only_while_that_is_observed(dead, is_due, waits, monkeypatch):
    monkeypatch.setattr(f"{FailoverWatch.__module__}.ManagesPods", Mock)
    nodes = ("n1", "n2", "n3")
    system = Mock(down={"n1"}, paused=set(), wiped=set(), helpers=[], cuts_nodes=False)
    state = AsyncMock(side_effect=lambda node: "dead" if node in dead else "running")
    system.env = Mock(exits=[], state=state)
    system.target = Mock(
        topology=lambda: Topology([Shard(nodes=nodes, primary="n1")]),
        topology_age_ns=lambda: 0,
        failover_policy=lambda shard: FailoverPolicy(timing=TIMING, monitors=nodes),
        failover_status=AsyncMock(return_value=FailoverStatus(is_due=is_due)),
        failover_obstacles=Mock(return_value=()),
    )
    watch = FailoverWatch(system, lambda: S)
    asyncio.run(watch.sample())
    assert len(watch.waits) == waits


def test_neither_unread_logs_nor_a_failed_injection_excuse_a_missing_failover():
    wait = FailoverAwaited(primary="n1", since=0, until=40 * S, timing=TIMING, status=SILENT)
    spot = BlindSpot(observation="logs", what="", since=0, until=40 * S)
    attempt = FaultBegan(fault="clock-jump", number=1)
    seen = [(99, each) for each in (spot, wait, Primaries(changes=[(0, "s1", "n1")]))]
    history = timeline(*fault("kill", 0, 40, "n1"), (1, attempt), *seen).history
    assert FailsOver().check(Recorded(history)).valid is not False
    next(op for op in history if (op.type, op.f) == ("info", "start-clock-jump")).error = "refused"
    assert FailsOver().check(Recorded(history)).valid is False
