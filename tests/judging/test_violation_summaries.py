"""Tests that the headline, timeline and impact summary of each violation match the history."""

from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.accesses import accesses
from harness.checkers.datatypes import counter, lock
from harness.checkers.findings import Findings
from harness.checkers.linearizability.checker import Linearizable
from harness.checkers.replication.divergence import ReplicasMatchPrimary
from harness.checkers.verdict import Verdict
from harness.checkers.witness import witnesses
from harness.history.events import Difference, FaultBegan, FinalBegan, Primaries, ReplicasCompared
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.judging.impact import UNCOUNTED, summarize_impact
from harness.judging.violation_time import loss_window, value_presence, violation_interval
from harness.models.register import CasRegister
from harness.redis.checkers import (
    blocking_order,
    log_audit,
    pending_elements,
    stream_deliveries,
    watch_aborts,
)
from harness.redis.checkers import pubsub as messages
from harness.registry import load
from harness.report.explanations import Explainer, explained
from harness.violations import ViolationType
from tests.support.headlines import headline_problems
from tests.support.histories.summaries import (
    check_history,
    key_0_operation,
    primary_history,
)
from tests.support.history_builders import MS, Row

PROMOTED = 9000, Primaries(changes=[(0, "s1", "n1"), (20 * MS, "s1", "n2")])


def results_with_finding(
    claim: str, type: ViolationType, recorded: Recorded, first=0, wrong=1, **fields
):
    """Return results with one violation whose counterexample consists of all operations.

    Args:
        first: The index of the operation that the incorrect reply contradicts.
        wrong: The index of the operation with the incorrect reply.
    """
    findings, pairs = Findings(recorded), recorded.pairs
    findings.report(
        type,
        [(p, p.invoke.f) for p in pairs],
        key=0,
        first=pairs[first],
        wrong=pairs[wrong],
        **{"value": 1, "consumer": "c", "change": "acknowledged it", **fields},
    )
    return check_history(recorded, {claim: findings.verdict({})})


def processes_marked_wrong(results: Results, recorded: Recorded) -> list[str]:
    """Return the processes whose operations the report's first diagram marks as incorrect."""
    first = explained(results, recorded)[0].explained[0]
    return [each.process for each in first.operations if each.kind == "stuck"]


LISTENS, PUBLISHES = key_0_operation("listen", {}, 1, 12), key_0_operation("publish", 7, 5, 6)
PUSHES = key_0_operation("push", 1, 5, 6), key_0_operation("push", 2, 7, 8)


SUBSCRIBER_FIELDS = {"first": 1, "wrong": 0, "value": 7, "subscriber": "client 0"}
SINGLE_OPERATION_FIELDS = {"wrong": 0, "did": "wrote 1"}


@pytest.mark.parametrize(
    ("type", "rows", "fields", "expected_text"),
    [
        (
            blocking_order.WAITER_OVERTAKEN,
            [key_0_operation("pop", 2, 1, 9), key_0_operation("pop", 1, 2, 7), *PUSHES],
            {"value": 1},
            "A blocked client served out of order on key 0: n1 delivered 1 to one client",
        ),
        (
            blocking_order.WAITER_NOT_WOKEN,
            [key_0_operation("pop", None, 1, 9), PUSHES[0]],
            {"first": 1, "wrong": 0, "value": 1},
            "A missed wakeup on key 0: a blocking pop at n1 timed out, although element 1 arrived",
        ),
        (
            messages.MISSED,
            [LISTENS, PUBLISHES],
            {**SUBSCRIBER_FIELDS, "window": None},
            "did not receive message 7",
        ),
        (
            messages.UNCOMMITTED,
            [LISTENS, PUBLISHES],
            {**SUBSCRIBER_FIELDS, "refused": True},
            "delivered message 7",
        ),
        (
            watch_aborts.NEEDLESS_ABORT,
            [key_0_operation("watched", [["r", 0, None]], 1, 2, type="fail")],
            SINGLE_OPERATION_FIELDS,
            "A spurious abort on key 0: n1 aborted a transaction",
        ),
        (
            log_audit.UNLOGGED,
            [key_0_operation("write", 1, 10, 11)],
            {**SINGLE_OPERATION_FIELDS, "time": 9000 * MS},
            "A lost write on key 0 after n2 was promoted: n1 acknowledged a write",
        ),
        (
            log_audit.UNCOMMITTED,
            [key_0_operation("read", 1, 10, 11)],
            SINGLE_OPERATION_FIELDS,
            "An uncommitted read of key 0: n1 returned a value",
        ),
        (
            log_audit.FAILED_WRITE_LOGGED,
            [key_0_operation("write", 1, 10, 11, type="fail")],
            SINGLE_OPERATION_FIELDS,
            "A failed write that took effect on key 0",
        ),
        (
            lock.TOKEN_GRANTED_TWICE,
            [
                key_0_operation("acquire", [1, 3], 1, 2),
                key_0_operation("acquire", [2, 3], 30, 31, "n2"),
            ],
            {},
            "after n2 was promoted: n1 had granted token 3, and n2 granted it again",
        ),
        (
            pending_elements.HELD_ELEMENT_LOST,
            [key_0_operation("pop", 4, 1, 2), key_0_operation("kept", [], 30, 31, "n2")],
            {"value": 4, "holder": "consumer c"},
            "A lost element of key 0 after n2 was promoted: n1 delivered 4 to a client",
        ),
        (
            stream_deliveries.ENTRY_PENDING_AGAIN,
            [key_0_operation("ack", 1, 1, 2), key_0_operation("look", 1, 30, 31, "n2")],
            {},
            "After n2 was promoted, on key 0, an acknowledged stream entry is pending again",
        ),
    ],
)
def test_each_violation_type_has_a_headline_and_marks_its_incorrect_reply(
    type, rows, fields, expected_text
) -> None:
    recorded = primary_history(rows, PROMOTED)
    results = results_with_finding("claim", type, recorded, **fields)
    assert expected_text in (results.headline or "")
    assert headline_problems(results.headline or "") == []
    assert processes_marked_wrong(results, recorded) == [str(fields.get("wrong", 1))]


def test_the_initial_primary_is_not_described_as_promoted() -> None:
    rows = [key_0_operation("ack", 1, 1, 2, "n3"), key_0_operation("look", 1, 30, 31, "n2")]
    recorded = primary_history(rows, (40, Primaries(changes=[(0, "s1", "n1")])))
    assert "promoted" not in (
        results_with_finding("c", stream_deliveries.ENTRY_PENDING_AGAIN, recorded).headline
        or "promoted"
    )


def test_lost_increments_are_attributed_to_the_promotion_in_between() -> None:
    rows = [Row("add", "ok", [0, 5], [0, 5], 10, 11), key_0_operation("read", 1, 30, 31, "n2")]
    recorded = primary_history(rows, PROMOTED)
    results = check_history(recorded, {"counter": counter.CounterAccounting().check(recorded)})
    assert "Lost increments on key 0 after n2 was promoted" in (results.headline or "")


def test_contradictory_replies_are_not_reported_as_a_missed_value() -> None:
    rows = [
        key_0_operation("write", 1, 1, 2),
        key_0_operation("cas", [1, 2], 10, 50),
        key_0_operation("cas", [1, 3], 30, 31, "n2"),
    ]
    recorded = primary_history(rows, PROMOTED)
    results = check_history(recorded, {"linearizable": Linearizable(CasRegister()).check(recorded)})
    assert "after n2 was promoted" in (results.headline or "")
    assert "that a client compared and set 1 to " in (results.headline or "")
    when = violation_interval(results, recorded)
    assert when is not None
    assert (when.begin, when.end) == (31 * MS, 50 * MS)
    assert not any("another client" in text for _, text in when.annotations)


def test_a_later_removal_that_found_nothing_does_not_hide_a_loss() -> None:
    rows = [
        key_0_operation("add", [7, True], 1, 2),
        key_0_operation("read", [], 30, 31),
        key_0_operation("remove", [7, False], 32, 33),
    ]
    recorded = primary_history(rows, (10, FaultBegan(fault="restart", did={"node": "n1"})))
    verdict = Linearizable(load("harness.models", "set")()).check(recorded)
    results = check_history(recorded, {"linearizable": verdict})
    assert (results.headline or "").startswith("A lost write on key 0 after n1 was")
    (mark,) = explained(results, recorded)[0].explained[0].marks
    assert mark.time == 10 * MS


def test_the_loss_window_of_a_register_ends_at_the_first_empty_read() -> None:
    rows = [
        key_0_operation("write", 1, 1, 2),
        key_0_operation("read", None, 30, 31, "n2"),
        key_0_operation("read", None, 90, 91, "n2"),
    ]
    first, _, last = (recorded := primary_history(rows)).pairs
    assert loss_window(value_presence(1, first), first, last, recorded).until == 31 * MS


def test_a_promotion_is_marked_in_the_diagram_of_overlapping_operations() -> None:
    recorded = primary_history(
        [key_0_operation("ack", 1, 10, 50), key_0_operation("look", 1, 30, 31, "n2")], PROMOTED
    )
    (mark,) = (
        explained(
            results_with_finding("c", stream_deliveries.ENTRY_PENDING_AGAIN, recorded), recorded
        )[0]
        .explained[0]
        .marks
    )
    assert mark.label == "n2 became the primary"


def test_a_state_without_a_description_is_not_shown() -> None:
    recorded = primary_history(
        [key_0_operation("write", 1, 1, 2), key_0_operation("read", None, 30, 31)]
    )
    verdict = Linearizable(CasRegister()).check(recorded)
    (witness,) = witnesses(verdict.evidence)
    order = replace(witness.orders[0], states=[repr(object())])
    first, *_ = Explainer(recorded).witness(replace(witness, orders=[order]), "").steps
    assert (first.what, first.then) == ("write 1", "")


def test_command_times_are_not_treated_as_read_values() -> None:
    assert not [*accesses("read", [["GET", "a"], "1", 1000, 1001])]


def test_divergent_replicas_are_reported_without_their_values() -> None:
    long = f"set {list(range(99))}"
    differs = Difference(key="s0", node="n2", primary="n1", at_node=long, at_primary="nothing")
    recorded = primary_history([], (1, ReplicasCompared(differences=[differs], count=1)))
    headline = check_history(recorded, {"copies": ReplicasMatchPrimary().check(recorded)}).headline
    assert headline is not None
    assert headline.endswith("replica n2 did not match the primary n1")


def test_an_outage_is_reported_with_its_interval_and_its_cause() -> None:
    killed = FaultBegan(fault="kill", did={"node": "n1"})
    recorded = primary_history([key_0_operation("write", 1, 1, 2)], (10, killed), (3000, killed))
    windows = [{"from": 20 * MS, "to": 1020 * MS}, {"from": 3010 * MS, "to": 3600 * MS}]
    why = (
        "the longest write outage lasted 1.000 s, more than the 0.3 s that --max-unavailable allows"
    )
    outage = Verdict(valid=False, why=f"{why}; and so on", evidence={"windows": windows})
    results = check_history(recorded, {"availability": outage})
    assert (
        results.headline == f"The database was unavailable for too long after n1 was killed: {why}"
    )
    when = violation_interval(results, recorded)
    assert when is not None
    assert (when.begin, when.end) == (20 * MS, 1020 * MS)


def impact_summary_for(**claims: dict[str, Any]) -> list[str]:
    verdicts = {
        name: Verdict(valid=False, why="", evidence=evidence) for name, evidence in claims.items()
    }
    return summarize_impact(Results(valid=False, why="", expect="valid", claims=verdicts))


def test_the_impact_summary_begins_with_data_loss() -> None:
    pubsub_evidence = {"violations_by_id": {messages.MISSED.id: 13, messages.REDELIVERED.id: 2}}
    summary = impact_summary_for(
        messages=pubsub_evidence, audit={"violations_by_id": {log_audit.UNLOGGED.id: 1}}
    )
    assert summary[0] == "1 acknowledged write is missing from the transaction log"


def test_the_impact_summary_flags_violations_that_it_cannot_count() -> None:
    outage = {"without_kept_write_s": 0.7}
    assert impact_summary_for(availability=outage) == ["The longest outage lasted 0.7 s"]
    assert impact_summary_for(linearizable={}, availability=outage)[0] == UNCOUNTED
    assert impact_summary_for(routes={"wrong": ["n1 …", "n2 …"]}) == [
        "At least 2 replies were wrong"
    ]


def test_a_promotion_that_only_the_nemesis_recorded_makes_a_missing_write_lost() -> None:
    rows = [key_0_operation("write", 1, 1, 2), key_0_operation("read", None, 30, 31, "n2")]
    recorded = primary_history(rows, (10, FaultBegan(fault="failover", did={"new": "n2"})))
    results = check_history(recorded, {"linearizable": Linearizable(CasRegister()).check(recorded)})
    assert (results.headline or "").startswith("A lost write on key 0 after n2 was promoted")


@pytest.mark.parametrize("outcome", ["ok", "info"])
def test_final_reads_that_disagree_do_not_date_a_loss(outcome: str) -> None:
    rows = [
        key_0_operation("write", 1, 1, 2, type=outcome),
        key_0_operation("read", 1, 90, 91),
        key_0_operation("read", None, 92, 93, "n2"),
    ]
    recorded = primary_history(rows, (80, FinalBegan()))
    results = check_history(recorded, {"linearizable": Linearizable(CasRegister()).check(recorded)})
    when = violation_interval(results, recorded)
    assert when is not None
    assert when.begin <= 2 * MS
