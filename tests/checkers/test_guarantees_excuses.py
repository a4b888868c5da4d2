"""A fault without a guarantee excuses only the violations that it may have reached."""

import pytest

from harness.checkers.verdict import Verdict
from harness.history.events import Crashed, FaultBegan, InvariantBroken
from harness.history.faults import FaultFacts
from harness.history.record import Promise
from harness.history.schema.deployment import DeploymentComparison
from tests.support.judged_runs import ELEMENTS, INVALID, UNKNOWN, VALID
from tests.support.replicated_runs import (
    change,
    compare_replicas,
    decided,
    judge_with,
    read,
    replicated_run,
    report_roles,
    returning,
)

NOTHING, SOMETHING = Promise("data may be lost", binds=False), Promise("no data is lost")
NO_GUARANTEE = {"failing-sync": NOTHING}
EXCUSED = (UNKNOWN, "promised")
LOST = (INVALID, "linearizable", "set")
FAILOVER = ((0, "n1"), (10_000, "n2"))


def fail_sync(run, node="n3", began=1000, healed=1500, **options):
    run.fault("failing-sync", began, healed, node=node, fails="sync", **options)


def lossy_run(primaries=FAILOVER, *, read_at="n2", guarantees=NO_GUARANTEE, **spec):
    """Return a run in which n1 acknowledges an element at 9 s that is missing from 11 s on."""
    run = replicated_run(ELEMENTS, primaries, guarantees=guarantees, **spec)
    run.operation(9000, "add", [1, 100])
    for at in (11_000, 61_500):
        read(run, at, read_at, 1, [])
    return run


@pytest.mark.parametrize(
    ("guarantees", "fault", "expected"),
    [
        (NO_GUARANTEE, {}, EXCUSED),
        ({"failing-sync": SOMETHING}, {}, LOST),
        ({}, {}, LOST),
        ({"kill": NOTHING}, {}, LOST),
        (NO_GUARANTEE, {"effective": False}, LOST),
        (NO_GUARANTEE, {"skipped": "no victim"}, LOST),
        (NO_GUARANTEE, {"healed": None}, (UNKNOWN, "coverage", "promised")),
        (NO_GUARANTEE, {"began": 11_000.5, "healed": 12_000}, EXCUSED),
        (NO_GUARANTEE, {"began": 11_001.5, "healed": 12_000}, LOST),
    ],
)
def test_only_an_earlier_effective_fault_without_a_guarantee_excuses(guarantees, fault, expected):
    run = lossy_run(guarantees=guarantees)
    fail_sync(run, "n1", **fault)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(("victim", "expected"), [("n3", (INVALID, "set")), ("n1", EXCUSED)])
def test_findings_alone_show_that_the_victim_was_uninvolved(victim, expected):
    """`linearizable` fails too in the other rows, and has counterexamples of another kind."""
    run = lossy_run()
    fail_sync(run, victim)
    passes = returning(Verdict(valid=True, why=""))
    assert decided(judge_with(run, {"linearizable": passes})) == expected


def test_a_failed_injection_excuses_nothing():
    run = lossy_run()
    run.event(1000, FaultBegan(fault="failing-sync", did={"node": "n1"}), error="no such disk")
    assert decided(run.judge()) == LOST


def test_the_first_of_several_faults_counts():
    run = lossy_run()
    fail_sync(run, "n1")
    fail_sync(run, "n1", 20_000, 21_000)
    assert decided(run.judge()) == EXCUSED


def test_a_run_without_a_violation_passes():
    run = replicated_run(guarantees=NO_GUARANTEE)
    fail_sync(run, "n1")
    assert decided(run.judge()) == (VALID,)


def test_an_excused_violation_is_reported_and_fails_a_gate():
    run = lossy_run()
    fail_sync(run, "n1")
    results = run.judge()
    (exemption,) = results.claims["set"].exemptions
    assert (exemption.reason, exemption.outcome) == ("unsupported-fault", "violated")
    assert results.claims["loss"].exemptions == ()  # it only measures, so it needs no excuse
    assert decided(results.with_gate(["set"])) == (INVALID, "set")


def test_a_requested_check_is_never_excused():
    run = lossy_run(consistency="linearizable")
    fail_sync(run, "n1")
    assert decided(run.judge()) == (INVALID, "linearizable")


@pytest.mark.parametrize(
    ("at", "event", "expected"),
    [
        (2000, Crashed(process="n1", kind="signal", cause="SIGSEGV"), (INVALID, "crashes")),
        (1001, InvariantBroken(process="n1", what="a gap"), EXCUSED),
        (999, InvariantBroken(process="n1", what="a gap"), (INVALID, "invariants")),
    ],
)
def test_checks_that_all_workloads_share(at, event, expected):
    run = replicated_run(guarantees=NO_GUARANTEE)
    fail_sync(run, "n1")
    run.event(at, event)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize("kind", ["failing-sync", "clock-freeze", "kill", "power"])
@pytest.mark.parametrize(
    ("victims", "expected"),
    [
        ({"node": "n3"}, LOST),
        ({"nodes": ["n3"]}, LOST),
        ({"node": "n1"}, EXCUSED),
        ({"node": "n2"}, EXCUSED),
        ({"nodes": ["n2", "n3"]}, EXCUSED),
        ({"node": "sentinel1"}, EXCUSED),
        ({"nodes": ["n3", "sentinel1"]}, EXCUSED),
        ({}, EXCUSED),
    ],
)
def test_a_fault_on_an_uninvolved_replica_excuses_no_loss(kind, victims, expected):
    run = lossy_run(guarantees={kind: NOTHING})
    run.fault(kind, 1000, 1500, **victims)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("primaries", "expected"),
    [
        (((0, "n1"), (9500, "n3"), (10_000, "n2")), EXCUSED),  # n2 may have copied n3
        ((*FAILOVER, (13_001, "n3")), EXCUSED),  # clients may learn of a promotion 2 s late
        ((*FAILOVER, (13_002, "n3")), LOST),
        (((0, "n3"), (1000, "n1"), (10_000, "n2")), EXCUSED),
        (((0, "n3"), (999, "n1"), (10_000, "n2")), LOST),
        ((), EXCUSED),
    ],
)
def test_the_damage_spreads_once_clients_are_routed_to_the_victim(primaries, expected):
    run = lossy_run(primaries)
    fail_sync(run)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("roles", "fails_over", "expected"),
    [
        ([], False, LOST),
        ([], True, EXCUSED),  # an abandoned promotion would have gone unnoticed
        ([(0, "n3", "replica"), (1100, "n3", None), (1500, "n3", "replica")], True, LOST),
        ([(0, "n3", "replica"), (10_000, "n2", "primary")], True, LOST),
        ([(5000, "n3", "primary"), (5100, "n3", "replica")], True, EXCUSED),
        ([(0, "n3", "primary"), (999, "n3", "replica")], True, LOST),
        ([(0, "n3", "primary"), (1000, "n3", "replica")], True, EXCUSED),
        ([(0, "n3", "replica"), (13_001, "n3", "primary")], True, EXCUSED),
        ([(0, "n3", "replica"), (13_002, "n3", "primary")], True, LOST),
    ],
)
def test_the_damage_spreads_once_the_victim_reports_the_role_primary(roles, fails_over, expected):
    run = lossy_run()
    change(run, "asked", fails_over=fails_over)
    fail_sync(run)
    report_roles(run, *roles)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("at", "new", "expected"), [(5000, "n3", EXCUSED), (5000, "n2", LOST), (500, "n3", LOST)]
)
def test_the_damage_spreads_once_a_fault_promotes_the_victim(at, new, expected):
    run = lossy_run()
    fail_sync(run)
    run.fault("failover", at, at + 100, old="n1", new=new)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("at", "fields", "expected"),
    [
        (5000, {}, EXCUSED),
        (5000, {"type": "info", "error": "timeout"}, EXCUSED),
        (5000, {"type": "fail", "error": "refused"}, LOST),
        (5000, {"role": "replica"}, LOST),
        (5000, {"node": "n3"}, LOST),  # a read that was meant for a replica
        (5000, {"node": "n3", "role": "primary"}, EXCUSED),
        (999, {}, EXCUSED),
        (998, {}, LOST),
        (12_000, {}, LOST),
    ],
)
def test_the_damage_spreads_once_the_victim_serves_as_a_primary(at, fields, expected):
    run = lossy_run()
    fail_sync(run)
    read(run, at, "n3", **fields)
    assert decided(run.judge()) == expected


@pytest.mark.parametrize(
    ("part", "fields"),
    [
        ("target", {"consistency": "linearizable"}),
        ("spec", {"nodes": "db1:1,db2:1,db3:1"}),
        ("spec", {"fault_commands": {"mine": "begin=a;heal=b;probe=c"}}),
        ("asked", {"facts": {"mine": FaultFacts()}}),
        (None, {"found": None}),
        (None, {"deployment": DeploymentComparison(before=None, after=None, changes=[])}),
    ],
)
def test_the_excuse_stays_unless_the_victim_is_known_to_be_passive(part, fields):
    run = lossy_run(guarantees={"mine": NOTHING})
    change(run, "asked", harms={"mine": []}, facts={"mine": FaultFacts(tags=("lasting",))})
    run.fault("mine", 1000, 1500, node="n3")
    assert decided(run.judge()) == LOST
    change(run, part, **fields)
    assert decided(run.judge()) == EXCUSED


@pytest.mark.parametrize(("protocol", "write_concern"), [("", "none"), ("redis", "wait=1")])
def test_a_replica_that_may_vote_or_confirm_writes_is_involved(protocol, write_concern):
    run = replicated_run(guarantees=NO_GUARANTEE, write_concern=write_concern)
    fail_sync(run)
    compare_replicas(run, differing="n2")
    change(run, "asked", protocol=protocol)
    assert decided(run.judge()) == EXCUSED


@pytest.mark.parametrize(("differing", "expected"), [("n3", EXCUSED), ("n2", (INVALID, "copies"))])
def test_only_the_victims_data_may_diverge(differing, expected):
    run = replicated_run(guarantees=NO_GUARANTEE)
    fail_sync(run)
    compare_replicas(run, differing)
    assert decided(run.judge()) == expected


def test_the_victims_of_all_faults_count():
    run = replicated_run(guarantees=NO_GUARANTEE)
    fail_sync(run)
    fail_sync(run, "n2", 3000, 3500)
    compare_replicas(run, differing="n2")
    assert decided(run.judge()) == EXCUSED


@pytest.mark.parametrize(("began", "expected"), [(10_500, EXCUSED), (11_002, LOST)])
def test_a_later_fault_on_the_primary_excuses_only_later_violations(began, expected):
    run = lossy_run()
    fail_sync(run)
    fail_sync(run, "n2", began, 12_000)
    assert decided(run.judge()) == expected


def test_a_reply_of_an_unknown_node_may_be_the_victims():
    run = lossy_run(read_at=None)
    fail_sync(run)
    assert decided(run.judge()) == EXCUSED


def test_a_violation_that_no_data_shows_may_depend_on_any_node():
    run = replicated_run(guarantees=NO_GUARANTEE)
    fail_sync(run)
    run.event(2000, InvariantBroken(process="n1", what="a gap"))
    assert decided(run.judge()) == EXCUSED


class FailsAfterFault:
    """A user's check that fails on the complete history, and shows its first `count` operations."""

    def __init__(self, count, valid_before_the_end):
        self._count, self._valid_before_the_end = count, valid_before_the_end

    def check(self, recorded):
        if not recorded.faults:
            return Verdict(valid=True, why="")
        valid = False if recorded.final_index else self._valid_before_the_end
        shown = [{"index": p.invoke.index, "did": "added"} for p in recorded.pairs[: self._count]]
        return Verdict(valid=valid, why="", evidence={"witnesses": [{"operations": shown}]})


@pytest.mark.parametrize(
    ("count", "valid_before_the_end", "expected"),
    [(1, False, (INVALID, "mine")), (0, False, EXCUSED), (1, "unknown", EXCUSED)],
)
def test_a_counterexample_needs_operations_and_a_failed_check(
    count, valid_before_the_end, expected
):
    run = replicated_run(primaries=[(0, "n1"), (30_000, "n3")], guarantees=NO_GUARANTEE)
    fail_sync(run)
    checker = FailsAfterFault(count, valid_before_the_end)
    assert decided(judge_with(run, {"mine": checker})) == expected
