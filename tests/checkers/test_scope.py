"""The scope of a run: what it tested, and what the user requested that it did not test."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from harness.checkers.scope import scope_of, untested
from harness.checkers.verdict import UNKNOWN
from harness.history import History, Op
from harness.history.events import (
    Ended,
    EventPayload,
    FaultBegan,
    FaultEnded,
    NodeRole,
    Primaries,
    ReplicasCompared,
    RolesSeen,
    operations,
)
from harness.history.record import FailoverRecord, FaultCoverage, NodeCoverage, ResolvedSpec, Scope
from harness.history.recorded import Recorded
from harness.history.wording import label_faults
from harness.report.scope import lines
from tests.support.check_history import judge
from tests.support.claims import MS, Row, overlapping, record, sequential_history

NODES = ("n1", "n2", "n3")
OF_A_SET = sequential_history(("add", "ok", [1, 7], [1, [7, True]]), final=[(1, [7])])


class Keyed:
    """A workload whose operations have one key."""

    reads = frozenset({"read"})

    def keys_of(self, op: Op) -> Sequence[str]:
        return [str(op.value[0])]


class Acts(Keyed):
    """A workload that reports how many commands of each kind took effect."""

    def __init__(self, effects: Mapping[str, int]) -> None:
        self._effects = effects

    def had_effect(self, recorded: Recorded) -> Mapping[str, int]:
        return self._effects


def write(key: str, call: int, ret: int, type: str = "ok", node: str = "n1") -> Row:
    return Row("write", type, [key, call], [key, call], call, ret, node=None, role=None)


def read(key: str, call: int) -> Row:
    return Row("read", "ok", [key, None], [key, 1], call, call + 1)


def noted(recorded: Recorded, *events: EventPayload) -> Recorded:
    """Return a history with more events at its end."""
    ops = list(recorded.history)
    for what in events:
        ops += operations(what, None, len(ops), recorded.ended_at)
    return Recorded(History(ops), recorded.record)


def cut(fault: str, links: Sequence[str], number: int = 0, **did: Any) -> list[EventPayload]:
    """Return the begin and end events of a fault that blocked 10 bytes on each of the links."""
    effect = {"bytes_held": 10 * len(links), "by_link": dict.fromkeys(links, 10)}
    return [
        FaultBegan(fault=fault, number=number, did=did),
        FaultEnded(fault=fault, number=number, effective=bool(links), effect=effect),
    ]


def found(recorded: Recorded, workload: Any = None) -> Scope:
    return scope_of(recorded, workload or Keyed(), NODES)


def failovers(*rows: Row, changes: Sequence[tuple[int, str | None]]) -> list[int]:
    """Return the number of writes that were at risk in each failover.

    Args:
        changes: The changes of the primary, each as (time in ms, new primary or None).
    """
    seen = Primaries(changes=[(ms * MS, "s1", node) for ms, node in changes])
    return [each.at_risk for each in found(noted(overlapping(rows), seen)).failovers or []]


def test_a_node_is_classified_by_the_strongest_test_of_it() -> None:
    roles = RolesSeen(changes=[NodeRole(since=0, node=n, role="replica") for n in ("n2", "n3")])
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert found(run).nodes == NodeCoverage(answered=["n1"], unseen=["n2", "n3"])
    assert found(noted(run, roles)).nodes == NodeCoverage(answered=["n1"], asked=["n2", "n3"])
    compared = ReplicasCompared(keys=1, held=1, primary="n1", replicas=["n2"])
    nodes = found(noted(run, roles, compared)).nodes
    assert nodes == NodeCoverage(answered=["n1"], compared=["n2"], asked=["n3"])
    for without in (replace(compared, keys=0), replace(compared, error="n2 does not answer")):
        assert "n2" in found(noted(run, roles, without)).nodes.asked


def test_links_that_blocked_traffic_count_once_by_kind() -> None:
    run = noted(
        sequential_history(("write", "ok", ["k", 1], ["k", 1])),
        *cut("partition", ["n1>n2", "n2>n1", "c1>n1"]),
        *cut("partition-bus", ["n1/bus>n2/bus"], 1),
        *cut("partition", ["n1>n2"], 2),
    )
    assert found(run).links == {"bus": 1, "clients": 1, "nodes": 1}
    assert found(run).faults["partition"] == FaultCoverage(
        injected=2, effective=2, effect={"bytes_held": 40}
    )


def test_figures_that_an_old_history_lacks_are_absent_and_not_zero() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert found(run).failovers is None
    assert found(run).effects is None
    assert found(run).links == {}
    old = FaultEnded(fault="partition", effective=True, effect={"bytes_held": 5})
    assert found(noted(run, FaultBegan(fault="partition"), old)).links is None


@pytest.mark.parametrize(
    ("fault", "events", "told"),
    [
        ("partition", cut("partition", ["c1>n1", "n1>c1"]), "partition (clients only)"),
        ("partition-client", cut("partition-client", ["c1>n1"]), "partition-client"),
        ("partition", cut("partition", ["c1>n1", "n1>n2"]), "partition"),
        ("partition", [*cut("partition", ["c1>n1"]), *cut("partition", ["n1>n2"], 1)], "partition"),
        ("partition", [*cut("partition", ["n1>n2"]), *cut("partition", ["c1>n1"], 1)], "partition"),
        ("slow", cut("slow", [], only="links of clients"), "slow"),  # it had no effect at all
        ("slow", [FaultBegan(fault="slow", did={"only": "links of clients"}),
                  FaultEnded(fault="slow", effective=True)], "slow (clients only)"),
        ("slow", [FaultBegan(fault="slow"), FaultEnded(fault="slow", effective=True)], "slow"),
    ],
)  # fmt: skip
def test_a_fault_that_affected_only_clients_is_reported_as_such(
    fault: str, events: list[EventPayload], told: str
) -> None:
    run = noted(sequential_history(("write", "ok", ["k", 1], ["k", 1])), *events)
    assert label_faults(f"kill,{fault}", found(run)) == f"kill,{told}"
    assert label_faults(fault, None) == fault


def test_the_claim_and_the_verdict_name_a_partition_by_what_it_cut() -> None:
    given = replace(
        record(nemesis="partition"), faults=["partition"], asked=ResolvedSpec(minimum={})
    )
    results = judge(noted(OF_A_SET, *cut("partition", ["c1>n1"]), Ended()), given)
    assert "1 of 1 partition (clients only) fault had" in results.claims["coverage"].why
    assert results.tested is not None
    assert "faults blocked traffic on 1 client link" in lines(results.tested)[1]


# --- failovers

BEFORE = [(0, "n1"), (5000, "n2")]


def test_a_write_is_at_risk_if_it_was_acknowledged_shortly_before_a_failover_and_read_later() -> (
    None
):
    writes = [write("a", 100, 101), write("b", 4500, 4501), write("c", 4600, 4601)]
    assert failovers(*writes, read("a", 5100), read("b", 5200), changes=BEFORE) == [1]
    assert failovers(*writes, read("b", 4700), changes=BEFORE) == [0]
    assert failovers(*writes, read("b", 5200), changes=[(0, "n1")]) == []
    assert failovers(*writes, read("b", 5200), changes=[*BEFORE, (5100, "n1")]) == [1, 0]


def test_where_writes_failed_before_a_failover_those_before_the_first_failure_were_at_risk() -> (
    None
):
    writes = [write("a", 1000, 1001), write("b", 1500, 1501)]
    reads = [read("a", 6000), read("b", 6001)]
    assert failovers(*writes, *reads, changes=BEFORE) == [0]  # replicated long ago
    assert failovers(*writes, write("a", 1600, 2600, "info"), *reads, changes=BEFORE) == [2]
    assert failovers(*writes, write("a", 5600, 5700, "info"), *reads, changes=BEFORE) == [0]


def test_a_primary_that_comes_back_is_no_failover() -> None:
    away = [(0, "n1"), (3000, None), (5000, "n1")]
    assert failovers(write("a", 2900, 2901), read("a", 6000), changes=away) == []


def test_what_a_replaced_primary_still_acknowledges_is_at_risk() -> None:
    late = [write("a", 6000, 6001), read("a", 7000)]
    assert failovers(*late, changes=BEFORE) == [1]
    assert failovers(*late, changes=[*BEFORE, (5500, "n1")]) == [0, 0]


# --- Nodes, commands and limits that the user requested


def test_an_untested_node_that_the_user_listed_makes_the_run_unknown() -> None:
    run = noted(OF_A_SET, Ended())
    at = {"n1": "10.0.0.1:6379", "n2": "10.0.0.2:6379"}
    given = record(addresses=",".join(at.values()))
    given = replace(
        given,
        nodes=list(at),
        asked=ResolvedSpec(minimum={}),
        environment=replace(given.environment, addresses=at),
    )
    results = judge(run, given)
    assert results.valid == UNKNOWN
    assert "n2 (10.0.0.2:6379) is listed in --nodes, but was not tested" in results.why
    asked = RolesSeen(changes=[NodeRole(since=0, node="n2", role="primary")])
    # n2 is queried but serves no operation, like a cluster node that owns none of the keys.
    results = judge(noted(run, asked), given)
    assert results.valid is True
    assert "n2 (10.0.0.2:6379) is listed in --nodes, but was only queried" in results.warnings[0]
    compared = ReplicasCompared(keys=1, held=1, primary="n1", replicas=["n2"])
    assert judge(noted(run, compared), given).valid is True
    named_one = replace(given, spec=record(addresses=at["n1"]).spec)
    assert judge(run, named_one).valid is True  # n2 was discovered, not listed


def test_a_workload_without_any_effect_was_not_tested() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert list(untested(found(run, Acts({"GET": 1, "SET": 0})), record())) == []
    (why,) = untested(found(run, Acts({"GET": 0, "SET": 0})), record())
    assert "had an effect: GET, SET" in why


def test_a_line_has_the_effects_of_few_commands_and_names_those_of_many_without_one() -> None:
    run = sequential_history(("write", "ok", ["k", 1], ["k", 1]))
    assert (
        "commands that took effect: 3 KEYS, 0 SCAN;"
        in lines(found(run, Acts({"KEYS": 3, "SCAN": 0})))[0]
    )
    many = {f"C{i}": i // 7 for i in range(20)}
    assert "13 of 20 kinds of command took effect (not C0, C1, C2, C3, C4 …);" in lines(
        found(run, Acts(many))
    )[0]  # fmt: skip


def test_a_bound_of_loss_is_not_tested_by_failovers_without_writes_at_risk() -> None:
    run = found(sequential_history(("write", "ok", ["k", 1], ["k", 1])))
    change = FailoverRecord(shard="s1", old="n1", new="n2", at_s=1.0, at_risk=0)
    bounded = record(max_loss_s=1.0)
    assert len(list(untested(replace(run, failovers=[change, change]), bounded))) == 1
    at_risk = replace(change, at_risk=1)
    assert not list(untested(replace(run, failovers=[change, at_risk]), bounded))
    assert not list(untested(replace(run, failovers=[change]), record()))
    assert "1 failover put no known acknowledged write at risk" in lines(
        replace(run, failovers=[change])
    )[-1]  # fmt: skip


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
def test_what_the_model_does_not_know_of_a_server_is_in_the_verdict(
    version: str, newer: bool, modules: bool
) -> None:
    given = record(workload="commands")
    given = replace(given, target=replace(given.target, version=version))
    told = " ".join(judge(noted(overlapping([]), Ended()), given).warnings)
    assert (f"{version.rpartition('.')[0]} is newer than the harness's" in told) is newer
    assert ("JSON and vector set commands" in told) is modules
    other = replace(given, spec=record(workload="set").spec)
    assert judge(noted(overlapping([]), Ended()), other).warnings == []


def test_a_rate_that_was_never_reached_is_reported() -> None:
    """There is no warning if the clients reached the rate and stalled only later."""
    sent = [write("a", at, at + 1) for at in range(0, 3000, 10)]  # 100 a second
    run = noted(overlapping(sent), Ended())
    given = {rate: record(workload="register", rate=rate) for rate in (90, 5000, 500)}
    assert judge(run, given[90]).warnings == []
    (why,) = judge(run, given[5000]).warnings
    assert "--rate 5000 was not reached: the harness sent at most 100 operations per second" in why
    # 500 is the default rate, so the user did not request it.
    assert judge(run, given[500]).warnings == []
    held_up = [write("a", at, at + 1) for at in (*range(0, 1200, 10), *range(2000, 9000, 500))]
    assert judge(noted(overlapping(held_up), Ended()), given[90]).warnings == []


def test_the_operations_are_summarized_in_a_line() -> None:
    some = Scope(operations={"read": 2, "write": 1}, nodes=NodeCoverage(), faults={})
    assert lines(some)[0].startswith("successful operations: 2 read, 1 write")
    assert lines(replace(some, operations={}))[0].startswith("no operation succeeded")
