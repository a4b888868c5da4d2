"""Tests a run's headline, the sentence that describes its violation.

The headline must name the anomaly, the key, and the fault or promotion behind it.
"""

from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.coverage import Coverage
from harness.checkers.durability.wait_durability import WaitDurability
from harness.checkers.health.availability import Availability
from harness.checkers.linearizability.checker import Linearizable
from harness.checkers.replication.replies import WellFormedReplies
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.events import FaultBegan, FaultEnded, NodeRole, Primaries, RolesSeen
from harness.history.operations import wrong_reply
from harness.history.record import DiscoveredServers
from harness.history.recorded import Recorded
from harness.history.results import FaultCoverage, NodeCoverage, Results, Scope, StrictResult
from harness.judging.headline import MAX_HEADLINE_CHARS, _abbreviate, with_headlines
from harness.judging.impact import summarize_impact
from harness.models.register import CasRegister
from harness.models.transactions import Transactions
from harness.redis.checkers.ttl import ExpiryTimes
from harness.report.explanations import explained
from harness.topology import Shard
from tests.support.headlines import headline_problems
from tests.support.histories.summaries import check_history, primary_history, with_events
from tests.support.history_builders import MS, Row, make_run_record, overlapping, sequential_history

WRITTEN = Row("write", "ok", ["x", 1], ["x", 1], 10, 11, node="n1")
READ = Row("read", "ok", ["x", None], ["x", None], 30, 31, node="n2")
PARTITION_DETAILS = {"grudge": {"n1": ["n2"], "n2": ["n1"]}}


# The invocations name no node, because only operations routed to the primary are checked.
def lost_write_history() -> Recorded:
    recorded = overlapping([WRITTEN, READ])
    for op in recorded.history:
        op.node = op.node if op.type == "ok" else None
    return recorded


def headline_of_valid_run(recorded, claims):
    results = Results(valid=True, why="", expect="valid", claims=claims)
    return with_headlines(results, recorded).headline


def test_a_promotion_is_preferred_to_a_partition_as_the_cause() -> None:
    primaries = Primaries(changes=[(0, "s1", "n1"), (20 * MS, "s1", "n2")])
    partition = FaultBegan(fault="partition", did=PARTITION_DETAILS)
    found = check_history(with_events(lost_write_history(), (15, partition), (40, primaries)))
    expected = (
        "A lost write on key x after n2 was promoted: n1 acknowledged the write of 1, but a later "
        "read at n2 returned "
    )
    assert found.headline == f"{expected}nothing"


@pytest.mark.parametrize("nodes", [["n1"], ["n1", "n2"]])
def test_a_crash_of_both_nodes_is_preferred_to_the_election_after_it(nodes: list[str]) -> None:
    primaries = Primaries(changes=[(0, "s1", "n1"), (20 * MS, "s1", "n2")])
    power = FaultBegan(fault="power-all", did={"nodes": nodes})
    found = check_history(with_events(lost_write_history(), (15, power), (40, primaries)))
    assert ("lost power" if "n2" in nodes else "n2 was promoted") in (found.headline or "")


@pytest.mark.parametrize(("at_ms", "named"), [(5, False), (15, True), (35, False)])
def test_a_fault_is_named_only_if_it_began_between_the_write_and_the_read(
    at_ms: int, named: bool
) -> None:
    killed = FaultBegan(fault="kill", did={"node": "n1", "was_primary": True})
    found = check_history(with_events(lost_write_history(), (at_ms, killed)))
    assert ("after n1, the primary, was killed" in (found.headline or "")) is named


@pytest.mark.parametrize(("promoted_ms", "stale"), [(5, True), (20, False)])
def test_a_write_lost_at_a_replaced_primary_names_it(promoted_ms: int, stale: bool) -> None:
    primaries = Primaries(changes=[(0, "s1", "n1"), (promoted_ms * MS, "s1", "n2")])
    recorded = with_events(lost_write_history(), (40, primaries))
    recorded.final_index = recorded.pairs[-1].invoke.index
    found = check_history(recorded)
    assert ("at the stale primary n1, which n2 had replaced" in found.headline) is stale


def test_a_write_at_a_stale_primary_is_attributed_to_the_fault_that_got_it_replaced() -> None:
    """n3 replaces the partitioned n1. A second partition and failover precede the write."""
    changes = [(0, "s1", "n1"), (3 * MS, "s1", "n3"), (8 * MS, "s1", "n2")]
    recorded = with_events(
        lost_write_history(),
        (1, FaultBegan(fault="partition", number=0, did={"grudge": {"n1": ["n3"], "n3": ["n1"]}})),
        (4, FaultEnded(fault="partition", number=0, effective=True)),
        (6, FaultBegan(fault="partition", number=1, did={"grudge": {"n2": ["n3"], "n3": ["n2"]}})),
        (40, Primaries(changes=changes)),
    )
    recorded.final_index = recorded.pairs[-1].invoke.index
    found = check_history(recorded)
    assert found.headline.startswith(
        "A lost write on key x at the stale primary n1, which n3 had replaced after n1 was "
        "partitioned from n3"
    )
    marks = explained(found, recorded)[0].explained[0].marks
    assert [(mark.time // MS, mark.fault) for mark in marks] == [
        (1, 0),
        (3, None),
        (6, 1),
        (8, None),
    ]


def test_a_promotion_after_the_reply_is_not_named() -> None:
    primaries = Primaries(changes=[(0, "s1", "n1"), (35 * MS, "s1", "n3")])
    assert "promoted" not in (
        check_history(with_events(lost_write_history(), (40, primaries))).headline or "promoted"
    )


def test_headline_names_the_lost_write_that_wait_confirmed() -> None:
    """The headline must not name the older write, whose value the read returned."""
    rows = [("write", "ok", [0, value], [0, value]) for value in (200, 309)]
    recorded = sequential_history(*rows, ("read", "ok", [0, None], [0, 200]))
    recorded.history[3].everywhere = True
    headline = check_history(
        recorded, {"waited": WaitDurability(["kill"]).check(recorded)}
    ).headline
    assert headline is not None
    assert (
        "WAIT confirmed the write of 309 on every replica, but a later read at n1 returned 200"
        in headline
    )


def test_headline_names_no_cause_without_faults() -> None:
    assert " after " not in (check_history(lost_write_history()).headline or " after ")


def test_long_keys_and_values_do_not_exceed_the_headline_limit() -> None:
    long = "x" * 500
    recorded = sequential_history(
        ("write", "ok", [long, long], [long, long]), ("read", "ok", [long, None], [long, long * 2])
    )
    headline = check_history(recorded).headline
    assert headline is not None
    assert len(headline) < MAX_HEADLINE_CHARS


def test_a_violation_without_operations_uses_the_reason_of_its_check() -> None:
    late = Verdict(valid=False, why="not recovered 60 s after healing: n2 is silent")
    custom = Verdict(valid=False, why="3 orders were sold twice")
    found = check_history(sequential_history(), {"recovers": late, "sold-once": custom})
    assert found.headline == f"The check sold-once failed: {custom.why}"
    assert headline_problems(found.claims["recovers"].headline or "") == []


def test_valid_and_unknown_runs_have_a_headline() -> None:
    recorded, holds = sequential_history(), {"register": Verdict(valid=True, why="")}
    assert check_history(recorded, holds).headline == "No violations found"
    two = FaultCoverage(injected=2, effective=2)
    weaker = FaultCoverage(injected=1, effective=1, only_clients=True)
    for faults, ending in (
        ({}, "; no fault was injected"),
        ({"kill": FaultCoverage(injected=2)}, "; no fault had an effect"),
        ({"kill": two}, " under 2 injected faults: kill"),
        ({"partition": two}, " under 2 network partitions; crash recovery was not tested"),
        (
            {"partition": weaker},
            " under 1 network partition between clients and servers only; crash recovery was not "
            "tested",
        ),
        ({"kill": two, "partition-one": two}, " under 4 injected faults: kill and partition-one"),
    ):
        tested = Scope(
            operations={"read": 14_000, "write": 587}, nodes=NodeCoverage(), faults=faults
        )
        results = Results(valid=True, why="", expect="valid", claims=holds, tested=tested)
        headline = with_headlines(results, recorded).headline
        assert headline == f"No violations in 14,587 operations{ending}"
    waited = {
        "acknowledged": Verdict(valid=True, why=""),
        "linearizable": Verdict(valid=False, judged=False, why=""),
    }
    assert "The history is not linearizable" in headline_of_valid_run(recorded, waited)
    assert "not linearizable" not in headline_of_valid_run(recorded, holds)
    few = {"coverage": Verdict(valid=UNKNOWN, why="no kill fault had an effect")}
    assert check_history(recorded, few).headline == "Inconclusive: no kill fault had an effect"


def test_the_size_of_a_loss_is_reported_once() -> None:
    loss = Verdict(valid=False, judged=False, why="2 of 9 acknowledged writes are lost")
    set_verdict = Verdict(valid=False, why="", evidence={"lost": 2, "acknowledged": 9})
    results = Results(
        valid=False, why="", expect="valid", claims={"set": set_verdict, "loss": loss}
    )
    assert summarize_impact(results) == [loss.why]


def test_headline_blames_the_stale_cas_rather_than_the_later_read() -> None:
    """The read of 34 is correct. The violation is the CAS from 25, which missed the write of 26."""
    operations = [
        ("write", 24),
        ("cas", [24, 25]),
        ("write", 26),
        ("cas", [25, 33]),
        ("cas", [33, 34]),
    ]
    rows = [
        Row(f, "ok", [1, value], [1, value], 10 * i, 10 * i + 5)
        for i, (f, value) in enumerate(operations)
    ]
    recorded = overlapping([*rows, Row("read", "ok", [1, None], [1, 34], 43, 47)])
    claims = {"linearizable": Linearizable(CasRegister()).check(recorded)}
    expected = "n1 acknowledged the write of 26, but a later compare-and-set at n1 found 25"
    assert expected in (check_history(recorded, claims).headline or "")


def test_headline_names_the_value_of_the_first_counterexample() -> None:
    """Both appends of a transaction are lost, but the dependency cycle involves only one of
    them."""
    wrote = [["append", 0, 1], ["append", 2, 5]]
    seen = [["r", 0, []], ["r", 2, []]]
    requested = [[what, key, None] for what, key, _ in seen]
    recorded = overlapping(
        [
            Row("txn", "ok", [7, wrote], [7, wrote], 10, 11, node="n1"),
            Row("read", "ok", [7, requested], [7, seen], 30, 31, node="n2"),
        ]
    )
    for op in recorded.history:
        op.node = op.node if op.type == "ok" else None
    verdict = Linearizable(Transactions()).check(recorded)
    found = check_history(recorded, {"linearizable": verdict})
    (edge,) = (edge for edge in verdict.evidence["witnesses"][0]["cycle"] if edge["kind"] == "rw")
    assert f"key {edge['key']} without {edge['later']}" in verdict.why
    assert f"key {edge['key']}: n1 acknowledged the write of {edge['later']}" in found.headline
    first = verdict.evidence["witnesses"][0]["operations"][0]
    assert first["value"] == [["append", "7/0", 1], ["append", "7/2", 5]], "key names must agree"


def test_restarts_of_one_primary_are_not_called_failovers() -> None:
    rows = [WRITTEN, Row("read", "ok", ["x", None], ["x", None], 9000, 9001, node="n1")]
    recorded = overlapping(rows)
    for op in recorded.history:
        op.node = op.node if op.type == "ok" else None
    restarts = [
        (at_ms, FaultBegan(fault="restart", number=at_ms, did={"node": "n1"}))
        for at_ms in (1000, 5000)
    ]
    primaries = Primaries(changes=[(0, "s1", "n1")])
    found = check_history(with_events(recorded, *restarts, (9500, primaries)))
    assert "after 2 restarts of the primary" in (found.headline or "")


@pytest.mark.parametrize(
    ("seen", "expected_text"),
    [(None, "after 2 failovers or restarts of the primary"), (4000, "after n3 was promoted")],
)
def test_the_failover_that_lost_the_value_is_named(seen, expected_text) -> None:
    rows = [WRITTEN, Row("read", "ok", ["x", None], ["x", None], 9000, 9001, node="n3")]
    if seen is not None:
        rows.insert(1, Row("read", "ok", ["x", None], ["x", 1], seen, seen + 1, node="n2"))
    recorded = overlapping(rows)
    for op in recorded.history:
        op.node = op.node if op.type == "ok" else None
    changes = [(0, "s1", "n1"), (2000 * MS, "s1", "n2"), (6000 * MS, "s1", "n3")]
    found = check_history(with_events(recorded, (9500, Primaries(changes=changes))))
    assert expected_text in (found.headline or "")


def test_a_stale_read_after_overlapping_writes_is_named() -> None:
    recorded = overlapping(
        [
            Row("write", "ok", ["x", 1], ["x", 1], 10, 20),
            Row("cas", "ok", ["x", [1, 2]], ["x", [1, 2]], 12, 18),
            Row("read", "ok", ["x", None], ["x", 1], 30, 31),
        ]
    )
    found = check_history(recorded, {"linearizable": Linearizable(CasRegister()).check(recorded)})
    assert (found.headline or "").startswith("A stale read of key x")


@pytest.mark.parametrize("valid", [False, UNKNOWN])
@pytest.mark.parametrize("rest", ["; then", ", and so", " word", " (a; b)"])
def test_a_shortened_headline_keeps_its_reason(valid: Any, rest: str) -> None:
    why = "3 s after healing, n1 failed: no leader was elected" + rest * 60
    found = check_history(sequential_history(), {"recovers": Verdict(valid=valid, why=why)})
    assert "no leader was elected" in (found.headline or "")
    assert len(found.headline or "") < MAX_HEADLINE_CHARS


def test_an_unknown_headline_names_the_interruption_before_its_symptoms() -> None:
    recorded = with_events(lost_write_history())
    verdict = Coverage(minimum={"cas": 5}, faults=["kill"], final=True).check(recorded)
    headline = check_history(recorded, {"coverage": verdict}).headline or ""
    assert "interrupted" in headline.partition(";")[0]


@pytest.mark.parametrize(("healed_ms", "named"), [(18, False), (25, True)])
def test_a_partition_during_the_promotion_is_named(healed_ms: int, named: bool) -> None:
    recorded = with_events(
        lost_write_history(),
        (5, FaultBegan(fault="partition", number=1, did=PARTITION_DETAILS)),
        (healed_ms, FaultEnded(fault="partition", number=1, effective=True)),
        (40, Primaries(changes=[(0, "s1", "n1"), (20 * MS, "s1", "n2")])),
    )
    assert ("while partitioned from n1" in (check_history(recorded).headline or "")) is named


def test_a_late_expiry_is_preferred_to_the_missing_ttl_that_it_causes() -> None:
    recorded = primary_history(
        [
            Row("set", "ok", [1, 50], [1, 50], 10, 11, node="n1"),
            Row("read", "ok", [1, None], [1, 1], 5000, 5001, node="n1"),
            Row("left", "info", [1, None], [1, None], 6000, 6001, node="n1"),
        ]
    )
    recorded.history[-1].error = wrong_reply("PTTL answered -1, expected a remaining TTL")
    checkers = {"replies": WellFormedReplies(), "ttl": ExpiryTimes()}
    found = check_history(recorded, {name: each.check(recorded) for name, each in checkers.items()})
    assert found.headline.startswith("A late expiry of key 1")
    (reply,) = explained(found, recorded)[-1].explained[0].operations
    assert reply.remark == "received an invalid reply about key 1"


def test_a_write_outage_names_its_fault_although_reads_succeeded() -> None:
    rows = [
        Row(f, "fail" if f == "write" and 1000 <= at < 2000 else "ok", [0, 1], [0, 1], at, at + 1)
        for at in range(0, 3000, 50)
        for f in ["read" if at % 100 else "write"]
    ]
    recorded = primary_history(rows, (990, FaultBegan(fault="partition", did=PARTITION_DETAILS)))
    verdict = Availability(0.3, frozenset({"read"})).check(recorded)
    found = check_history(recorded, {"availability": verdict})
    assert "for too long while n1 was partitioned from n2: the longest" in found.headline
    assert summarize_impact(found) == ["The longest outage lasted at least 1.1 s"]


def headline_with_roles(written_at, read_at, routed, roles) -> str:
    """Return the headline of a write at 10 s that is missing at 30 s. Times are in seconds."""
    recorded = primary_history(
        [
            Row("write", "ok", ["x", 1], ["x", 1], 10_000, 10_001, node=written_at),
            Row("read", "ok", ["x", None], ["x", None], 30_000, 30_001, node=read_at),
        ]
    )
    found = DiscoveredServers(shards=[Shard(nodes=["n1", "n2"], primary="n1")])
    recorded.record = replace(make_run_record(), found=found)
    roles = [(0, "n1", "primary", "a"), (0, "n2", "replica", "a"), *roles]
    seen = [NodeRole(since=s * 10**9, node=n, role=role, history=id) for s, n, role, id in roles]
    primaries = Primaries(changes=[(s * 10**9, "s1", node) for s, node in [(0, "n1"), *routed]])
    recorded = with_events(recorded, (40_000, primaries), (40_000, RolesSeen(changes=seen)))
    recorded.final_index = recorded.pairs[-1].invoke.index
    return check_history(recorded).headline or ""


def test_a_node_that_returns_as_a_second_primary_replaces_no_primary() -> None:
    roles = [(2, "n1", None, ""), (4, "n2", "primary", "b"), (8, "n1", "primary", "c")]
    assert "stale primary n1, which n2" in headline_with_roles("n1", "n2", [(4, "n2")], roles)
    reinstated = [(4, "n2"), (9, "n1")]
    assert "stale primary n2, which n1" in headline_with_roles("n2", "n1", reinstated, roles)


def test_a_promotion_that_the_node_reports_late_counts_once() -> None:
    roles = [(12, "n2", None, ""), (20, "n2", "primary", "b")]
    assert "after n2 was promoted" in headline_with_roles("n1", "n2", [(15, "n2")], roles)


@pytest.mark.parametrize("size", range(1, 100, 7))
def test_a_shortened_headline_has_both_sides_of_a_contrast_or_neither(size: int) -> None:
    start = "A mismatch" + " of data" * 13
    whole = f"{start}: n1 had 0, but n2 had {'1' * size} ({'reproduced ' * 8})"
    assert _abbreviate(whole) in (start, whole.rpartition(" (")[0])


def test_a_failed_measurement_has_the_headline_that_it_would_have_if_required() -> None:
    recorded = lost_write_history()
    failed = Linearizable(CasRegister()).check(recorded)
    required = check_history(recorded, {"linearizable": failed})
    passed = Verdict(valid=True, why="")
    measured = check_history(
        recorded, {"ok": passed, "linearizable": replace(failed, judged=False)}
    )
    assert measured.claims["linearizable"].headline == required.headline
    assert measured.violations == []
    assert measured.headline == measured.database_headline == "No violations found"


def test_a_failed_strict_result_has_a_headline_that_a_gate_keeps() -> None:
    check = Verdict(valid=True, why="", strict=StrictResult(valid=False, why="3 is lost"))
    results = check_history(lost_write_history(), {"mine": check})
    assert results.claims["mine"].headline is None
    gated = results.with_gate(["mine"]).gated_claims["mine"]
    assert gated.headline == "The check mine failed: 3 is lost"


def test_a_failed_measurement_does_not_explain_an_unknown_verdict() -> None:
    measured = Verdict(valid=False, why="too slow", judged=False, evidence={"findings": 3})
    claims = {"mine": measured, "other": Verdict(valid=UNKNOWN, why="no reads")}
    results = Results(valid=UNKNOWN, why="", expect="valid", claims=claims)
    results = with_headlines(results, lost_write_history())
    assert results.headline == "Inconclusive: no reads"
    assert results.claims["mine"].headline == "The check mine failed: too slow"
