"""The scope of a run: what it tested, and what the user requested that it did not test."""

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.scope import untested
from harness.checkers.verdict import UNKNOWN
from harness.history.events import (
    Ended,
    EventPayload,
    FaultBegan,
    FaultEnded,
    NodeRole,
    Primaries,
    ReplicasCompared,
    RolesSeen,
)
from harness.history.record import ResolvedSpec
from harness.history.recorded import Recorded
from harness.history.results import FailoverRecord, FaultCoverage, NodeCoverage, Results, Scope
from harness.history.schema.reasons import Reason
from harness.report.scope import lines
from harness.wording.details import label_faults
from tests.support.check_history import judge
from tests.support.histories.scope import (
    SET_HISTORY,
    SingleKeyWorkload,
    compute_scope,
    read,
    with_events,
    write,
)
from tests.support.history_builders import MS, Row, make_run_record, overlapping, sequential_history
from tests.support.stub_workloads import stub_workload


class WorkloadWithEffects(SingleKeyWorkload):
    """A workload that reports how many commands of each kind took effect."""

    def __init__(self, effects: Mapping[str, int]) -> None:
        self._effects = effects

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        return self._effects


def partition_events(
    fault: str, links: Sequence[str], number: int = 0, **did: Any
) -> list[EventPayload]:
    """Return the begin and end events of a fault that blocked 10 bytes on each of the links."""
    effect = {"bytes_held": 10 * len(links), "by_link": dict.fromkeys(links, 10)}
    return [
        FaultBegan(fault=fault, number=number, did=did),
        FaultEnded(fault=fault, number=number, effective=bool(links), effect=effect),
    ]


def writes_at_risk(
    *rows: Row, changes: Sequence[tuple[int, str | None]], workload: Any = None
) -> list[int]:
    """Return, for each failover, how many acknowledged writes it could have lost.

    Args:
        changes: The changes of the primary, each as (time in ms, new primary or None).
    """
    seen = Primaries(changes=[(ms * MS, "s1", node) for ms, node in changes])
    scope = compute_scope(with_events(overlapping(rows), seen), workload)
    return [each.at_risk for each in scope.failovers or []]


def test_node_is_classified_by_the_strongest_test_applied_to_it() -> None:
    roles = RolesSeen(changes=[NodeRole(since=0, node=n, role="replica") for n in ("n2", "n3")])
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert compute_scope(run).nodes == NodeCoverage(answered=["n1"], unseen=["n2", "n3"])
    assert compute_scope(with_events(run, roles)).nodes == NodeCoverage(
        answered=["n1"], asked=["n2", "n3"]
    )
    compared = ReplicasCompared(keys=1, held=1, primary="n1", replicas=["n2"])
    nodes = compute_scope(with_events(run, roles, compared)).nodes
    assert nodes == NodeCoverage(answered=["n1"], compared=["n2"], asked=["n3"])
    for incomplete in (replace(compared, keys=0), replace(compared, error="n2 does not answer")):
        assert "n2" in compute_scope(with_events(run, roles, incomplete)).nodes.asked


def test_queried_nodes_are_described_without_redis_terms() -> None:
    scope = replace(compute_scope(SET_HISTORY), nodes=NodeCoverage(asked=["n1", "n2"]))
    assert lines(scope)[0].endswith("; n1 and n2 were only queried for status")


def test_links_that_blocked_traffic_count_once_by_kind() -> None:
    run = with_events(
        sequential_history(("write", "ok", ["k", 1], ["k", 1])),
        *partition_events("partition", ["n1>n2", "n2>n1", "c1>n1"]),
        *partition_events("partition-bus", ["n1/bus>n2/bus"], 1),
        *partition_events("partition", ["n1>n2"], 2),
    )
    assert compute_scope(run).links == {"bus": 1, "clients": 1, "nodes": 1}
    assert compute_scope(run).faults["partition"] == FaultCoverage(
        injected=2, effective=2, effect={"bytes_held": 40}
    )


def test_figures_that_an_old_history_lacks_are_absent_and_not_zero() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert compute_scope(run).failovers is None
    assert compute_scope(run).effects is None
    assert compute_scope(run).links == {}
    old = FaultEnded(fault="partition", effective=True, effect={"bytes_held": 5})
    assert compute_scope(with_events(run, FaultBegan(fault="partition"), old)).links is None


@pytest.mark.parametrize(
    ("fault", "events", "expected_label"),
    [
        (
            "partition",
            partition_events("partition", ["c1>n1", "n1>c1"]),
            "partition (clients only)",
        ),
        ("partition-client", partition_events("partition-client", ["c1>n1"]), "partition-client"),
        ("partition", partition_events("partition", ["c1>n1", "n1>n2"]), "partition"),
        (
            "partition",
            [
                *partition_events("partition", ["c1>n1"]),
                *partition_events("partition", ["n1>n2"], 1),
            ],
            "partition",
        ),
        (
            "partition",
            [
                *partition_events("partition", ["n1>n2"]),
                *partition_events("partition", ["c1>n1"], 1),
            ],
            "partition",
        ),
        # The fault had no effect at all.
        ("slow", partition_events("slow", [], only="links of clients"), "slow"),
        (
            "slow",
            [
                FaultBegan(fault="slow", did={"only": "links of clients"}),
                FaultEnded(fault="slow", effective=True),
            ],
            "slow (clients only)",
        ),
        ("slow", [FaultBegan(fault="slow"), FaultEnded(fault="slow", effective=True)], "slow"),
    ],
)
def test_a_fault_that_affected_only_clients_is_reported_as_such(
    fault: str, events: list[EventPayload], expected_label: str
) -> None:
    run = with_events(sequential_history(("write", "ok", ["k", 1], ["k", 1])), *events)
    assert label_faults(f"kill,{fault}", compute_scope(run)) == f"kill,{expected_label}"
    assert label_faults(fault, None) == fault


def test_coverage_and_scope_report_that_a_partition_affected_only_clients() -> None:
    run_record = replace(
        make_run_record(nemesis="partition"), faults=["partition"], asked=ResolvedSpec(minimum={})
    )
    results = judge(
        with_events(SET_HISTORY, *partition_events("partition", ["c1>n1"]), Ended()), run_record
    )
    assert "1 of 1 partition (clients only) fault had" in results.claims["coverage"].why
    assert results.tested is not None
    assert "faults blocked traffic on 1 client link" in lines(results.tested)[1]


# --- failovers

FAILOVER_AT_5_S = [(0, "n1"), (5000, "n2")]


def test_a_write_is_at_risk_if_it_was_acknowledged_shortly_before_a_failover_and_read_later() -> (
    None
):
    writes = [write("a", 100, 101), write("b", 4500, 4501), write("c", 4600, 4601)]
    assert writes_at_risk(*writes, read("a", 5100), read("b", 5200), changes=FAILOVER_AT_5_S) == [1]
    assert writes_at_risk(*writes, read("b", 4700), changes=FAILOVER_AT_5_S) == [0]
    assert writes_at_risk(*writes, read("b", 5200), changes=[(0, "n1")]) == []
    assert writes_at_risk(*writes, read("b", 5200), changes=[*FAILOVER_AT_5_S, (5100, "n1")]) == [
        1,
        0,
    ]


def test_writes_just_before_the_outage_that_led_to_a_failover_are_at_risk() -> None:
    writes = [write("a", 1000, 1001), write("b", 1500, 1501)]
    reads = [read("a", 6000), read("b", 6001)]
    assert writes_at_risk(*writes, *reads, changes=FAILOVER_AT_5_S) == [0]  # replicated long ago
    assert writes_at_risk(
        *writes, write("a", 1600, 2600, "info"), *reads, changes=FAILOVER_AT_5_S
    ) == [2]
    assert writes_at_risk(
        *writes, write("a", 5600, 5700, "info"), *reads, changes=FAILOVER_AT_5_S
    ) == [0]


def test_writes_are_at_risk_in_a_workload_that_names_no_keys() -> None:
    workload = stub_workload(reads={"read"}, keys_of=lambda op: ())
    rows = [write("a", 4500, 4501), read("a", 5100)]
    assert writes_at_risk(*rows, changes=FAILOVER_AT_5_S, workload=workload) == [1]
    assert writes_at_risk(rows[0], changes=FAILOVER_AT_5_S, workload=workload) == [0]


def test_the_result_of_a_write_counts_as_a_read_in_a_workload_without_reads() -> None:
    workload = stub_workload(reads=frozenset(), keys_of=lambda op: ["tickets"])

    def at_risk(result: int | None) -> list[int]:
        before = Row("take", "ok", None, result, 4500, 4501)
        after = Row("take", "ok", None, result, 5100, 5101)
        return writes_at_risk(before, after, changes=FAILOVER_AT_5_S, workload=workload)

    assert at_risk(7) == [2]  # n1 acknowledged both
    assert at_risk(None) == [0]  # nothing would show a loss


def test_return_of_the_same_primary_is_not_a_failover() -> None:
    away = [(0, "n1"), (3000, None), (5000, "n1")]
    assert writes_at_risk(write("a", 2900, 2901), read("a", 6000), changes=away) == []


def test_writes_acknowledged_by_a_stale_primary_are_at_risk() -> None:
    late = [write("a", 6000, 6001), read("a", 7000)]
    assert writes_at_risk(*late, changes=FAILOVER_AT_5_S) == [1]
    assert writes_at_risk(*late, changes=[*FAILOVER_AT_5_S, (5500, "n1")]) == [0, 0]


# --- Nodes, commands and limits that the user requested


def test_an_untested_node_that_the_user_listed_makes_the_run_unknown() -> None:
    run = with_events(SET_HISTORY, Ended())
    addresses = {"n1": "10.0.0.1:6379", "n2": "10.0.0.2:6379"}
    run_record = make_run_record(addresses=",".join(addresses.values()))
    run_record = replace(
        run_record,
        nodes=list(addresses),
        asked=ResolvedSpec(minimum={}),
        environment=replace(run_record.environment, addresses=addresses),
    )
    results = judge(run, run_record)
    assert results.valid == UNKNOWN
    assert Reason.INSUFFICIENT_EVIDENCE in results.claims["coverage"].reasons
    assert "n2 (10.0.0.2:6379) is listed in --nodes, but was not tested" in results.why
    queried = RolesSeen(changes=[NodeRole(since=0, node="n2", role="primary")])
    # n2 is queried but serves no operation, like a cluster node that owns none of the keys.
    results = judge(with_events(run, queried), run_record)
    assert results.valid is True
    assert "n2 (10.0.0.2:6379) is listed in --nodes, but was only queried" in results.warnings[0]
    compared = ReplicasCompared(keys=1, held=1, primary="n1", replicas=["n2"])
    assert judge(with_events(run, compared), run_record).valid is True
    named_one = replace(run_record, spec=make_run_record(addresses=addresses["n1"]).spec)
    assert judge(run, named_one).valid is True  # n2 was discovered, not listed


def test_a_workload_without_any_effect_was_not_tested() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert (
        list(
            untested(
                compute_scope(run, WorkloadWithEffects({"GET": 1, "SET": 0})), make_run_record()
            )
        )
        == []
    )
    (why,) = untested(
        compute_scope(run, WorkloadWithEffects({"GET": 0, "SET": 0})), make_run_record()
    )
    assert "had an effect: GET, SET" in why


def test_summary_counts_effects_of_few_commands_but_lists_only_ineffective_ones_of_many() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert (
        "commands that took effect: 3 KEYS, 0 SCAN;"
        in lines(compute_scope(run, WorkloadWithEffects({"KEYS": 3, "SCAN": 0})))[0]
    )
    many = {f"C{i}": i // 7 for i in range(20)}
    assert (
        "13 of 20 kinds of command took effect (not C0, C1, C2, C3, C4 …);"
        in lines(compute_scope(run, WorkloadWithEffects(many)))[0]
    )


def test_max_loss_is_untested_if_no_failover_put_writes_at_risk() -> None:
    run = compute_scope(sequential_history(("write", "ok", ["k", 1], ["k", 1])))
    change = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1.0, at_risk=0)
    bounded = make_run_record(max_loss_s=1.0)
    assert len(list(untested(replace(run, failovers=[change, change]), bounded))) == 1
    assert not list(untested(replace(run, failovers=[change]), bounded, has_loss=True))
    at_risk = replace(change, at_risk=1)
    assert not list(untested(replace(run, failovers=[change, at_risk]), bounded))
    assert not list(untested(replace(run, failovers=[change]), make_run_record()))
    assert (
        "no acknowledged write is known to have been checked around 1 failover"
        in lines(replace(run, failovers=[change]))[-1]
    )


def test_an_invalid_run_is_never_said_to_have_no_writes_at_risk() -> None:
    """A custom checker may find a loss in a way that the count of writes at risk does not know."""
    run = compute_scope(sequential_history(("write", "ok", ["k", 1], ["k", 1])))
    change = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1.0, at_risk=0)
    invalid = Results(valid=False, why="", expect="valid", claims={})
    assert lines(replace(run, failovers=[change]), invalid)[-1] == "1 failover occurred"


@pytest.mark.parametrize(
    ("version", "newer", "modules"),
    [
        ("Redis 7.0.15", False, False),
        ("Redis 8.2.3", False, True),
        ("Redis 8.10.1", True, True),
        ("Valkey 9.1.2", False, False),
        ("Valkey 10.0.0", True, False),
        ("memorydb_py 0.1.0", False, False),
    ],
)
def test_verdict_warns_of_server_features_that_the_model_lacks(
    version: str, newer: bool, modules: bool
) -> None:
    run_record = make_run_record(workload="commands")
    run_record = replace(run_record, target=replace(run_record.target, version=version))
    warnings = " ".join(judge(with_events(overlapping([]), Ended()), run_record).warnings)
    assert (f"{version.rpartition('.')[0]} is newer than the harness's" in warnings) is newer
    assert ("JSON and vector set commands" in warnings) is modules
    other = replace(run_record, spec=make_run_record(workload="set").spec)
    assert judge(with_events(overlapping([]), Ended()), other).warnings == []


def test_a_rate_that_was_never_reached_is_reported() -> None:
    """There is no warning if the clients reached the rate and stalled only later."""
    sent = [write(0, at, at + 1) for at in range(0, 3000, 10)]  # 100 a second
    run = with_events(overlapping(sent), Ended())
    records_by_rate = {
        rate: make_run_record(workload="register", rate=rate) for rate in (90, 5000, 500)
    }
    assert judge(run, records_by_rate[90]).warnings == []
    (why,) = judge(run, records_by_rate[5000]).warnings
    assert "--rate 5000 was not reached: the harness sent at most 100 operations per second" in why
    # 500 is the default rate, so the user did not request it.
    assert judge(run, records_by_rate[500]).warnings == []
    stalled = [write(0, at, at + 1) for at in (*range(0, 1200, 10), *range(2000, 9000, 500))]
    assert judge(with_events(overlapping(stalled), Ended()), records_by_rate[90]).warnings == []


def test_the_operations_are_summarized_in_a_line() -> None:
    some = Scope(operations={"read": 2, "write": 1}, nodes=NodeCoverage(), faults={})
    assert lines(some)[0].startswith("successful operations: 2 read, 1 write")
    assert lines(replace(some, operations={}))[0].startswith("no operation succeeded")
