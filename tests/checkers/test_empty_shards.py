"""Faults that hit only shards without data are no evidence."""

import pytest
from msgspec.structs import replace

from harness.checkers.coverage import _failovers_of_idle_shards
from harness.checkers.empty_shards import EmptyShardFaults
from harness.history.events import FaultBegan, FaultEnded
from harness.history.record import DiscoveredServers
from harness.topology import Shard
from tests.support.histories.summaries import primary_history, with_events
from tests.support.history_builders import Row, make_run_record
from tests.support.short_runs import ShortRun, call, fault, primaries

SHARDS = [Shard(name=f"s{i}", nodes=[f"n{i}", f"n{i + 3}"], primary=f"n{i}") for i in (1, 2, 3)]


def isolate(*nodes):
    others = [node for shard in SHARDS for node in shard.nodes if node not in nodes]
    return {"grudge": dict.fromkeys(nodes, others) | {node: list(nodes) for node in others}}


def examine(*faults):
    """s3 has data before the faults, s2 gets data during them, and s1 only after them."""
    steps = [("read", 5, "n1"), ("write", 10, "n3"), ("write", 25, "n2"), ("write", 40, "n1")]
    recorded = primary_history(
        [Row(f, "ok", [node, 1], [node, 1], ms, ms + 1, node=node) for f, ms, node in steps]
    )
    recorded.record = replace(make_run_record(), found=DiscoveredServers(shards=SHARDS))
    events = []
    for number, (kind, did) in enumerate(faults):
        events.append((20, FaultBegan(fault=kind, number=number, did=did)))
        events.append((30, FaultEnded(fault=kind, number=number, effective=True)))
    return EmptyShardFaults(with_events(recorded, *events), {"read"})


@pytest.mark.parametrize(
    ("fault", "did", "is_evidence"),
    [
        ("delete-pod", {"node": "n1"}, False),
        ("delete-pod", {"node": "n2"}, False),
        ("delete-pod", {"node": "n3"}, True),
        ("kill", {"nodes": ["n1", "n6"]}, True),
        ("pause", {"node": "n5"}, True),
        ("failover", {"old": "n1", "new": "n4"}, False),
        ("partition", isolate("n1"), False),
        ("partition", isolate("n3", "n6"), True),
        ("unplug", {}, True),
    ],
)
def test_a_fault_is_evidence_only_if_its_shard_has_data(fault, did, is_evidence):
    assert any(examine((fault, did)).untested()) is not is_evidence


def test_a_kind_that_missed_the_data_is_a_warning_if_another_kind_reached_it():
    found = examine(("kill", {"node": "n1"}), ("pause", {"node": "n1"}), ("pause", {"node": "n3"}))
    assert not any(found.untested())
    assert next(found.warnings()).startswith("kill hit only shards")


def test_a_request_without_a_failover_names_no_idle_shard():
    request = fault("mine", 1000, 2000, requested=True, command="a")
    steps = [call(0, "add", 1), request, primaries((0, "n1"), (0, "n4", "s2"))]
    recorded = ShortRun("set", steps, fault_commands={"mine": "request=a"}).recorded()
    assert [*_failovers_of_idle_shards(recorded)] == []
