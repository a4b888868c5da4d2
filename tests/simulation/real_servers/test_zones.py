"""Real servers in availability zones: their latencies, and the loss of a zone."""

from pathlib import Path
from statistics import median_high
from typing import Any, NamedTuple

import pytest

from harness.campaigns.replay import replay
from harness.judging.checked_run import CheckedRun
from harness.nemesis.partition import Partition
from harness.simulation.disk import FSYNC_NS
from tests.simulation.real_servers.binaries import binary_named
from tests.simulation.real_servers.runs import failed_checks, fault, run_on
from tests.support.exploration import soak
from tests.support.scripted_runs import simulate

pytestmark = pytest.mark.simulated_servers

# Longer than all syncs and delays inside a zone together, so that the trips can be counted.
TRIP_MS = 10
ZONES = {"zones": f"{TRIP_MS}ms"}
LOCAL_MS = 0.2  # a round trip inside a zone, and a command
SYNC_MS = sum(FSYNC_NS) / 2 / 1e6  # on average
ALWAYS = {"appendonly": "yes", "appendfsync": "always"}


class Cost(NamedTuple):
    """The round trips between zones, and the syncs, that an operation waits for in sequence."""

    trips: int
    syncs: int

    @property
    def ms(self) -> object:
        """The latency, with a tolerance that excludes any other number of trips or syncs."""
        total = LOCAL_MS + self.trips * TRIP_MS + self.syncs * SYNC_MS
        return pytest.approx(total, abs=SYNC_MS / 2)


def run(folder: Path, *faults: Any, **fields: Any) -> CheckedRun:
    fields = {"env_options": ZONES, "workload": "set", "rate": 30, "seed": 1, **fields}
    if fields["target"] == "memorydb":
        return simulate(folder, *faults, **fields)
    return run_on(binary_named("redis-7.0"), folder, *faults, **fields)


def by_zone(checked: CheckedRun) -> dict[str, dict[str, float]]:
    return checked.results.claims["performance"].evidence["by_zone"]


@pytest.mark.parametrize(
    ("fields", "near", "far"),
    [
        ({"target": "redis"}, Cost(0, 0), Cost(1, 0)),
        # A remote client sends WAIT after the write's reply. The replica has synced by then.
        ({"target": "redis", "write_concern": "wait=1", "options": ALWAYS}, Cost(1, 2), Cost(3, 1)),
        ({"target": "memorydb"}, Cost(1, 1), Cost(2, 1)),
        soak({"target": "sentinel"}, Cost(0, 0), Cost(1, 0)),
        soak({"target": "cluster"}, Cost(0, 0), Cost(1, 0)),
    ],
)
def test_latencies_are_sums_of_trips_and_syncs(
    tmp_path: Path, fields: dict[str, Any], near: Cost, far: Cost
) -> None:
    found = by_zone(run(tmp_path, time_limit_s=15, rate=15, **fields))
    assert found["write"] == {"primary_zone": near.ms, "other_zones": far.ms}
    assert found["read"] == {"primary_zone": Cost(0, 0).ms, "other_zones": Cost(1, 0).ms}


def test_the_medians_omit_faults_and_follow_the_primary(tmp_path: Path) -> None:
    faults = fault("failover", 0.5, 0.6, to="n2"), fault("slow", 1.5, 4, victim="n2", delay_ms=40)
    checked = run(tmp_path, *faults, target="redis", time_limit_s=4)
    recorded, latencies = checked.recorded, dict[bool, list[int]]()
    for pair in recorded.pairs:
        began, ended = pair.invoke.time, pair.outcome.time
        is_plain = pair.outcome.framing not in ("confirmed", "split")
        is_quiet = not any(each.overlaps(began, ended) for each in recorded.faults)
        if pair.type == "ok" and pair.invoke.f == "add" and is_plain and is_quiet:
            client = pair.invoke.process % recorded.record.spec.concurrency
            is_near = pair.outcome.node == f"n{client % 3 + 1}"
            latencies.setdefault(is_near, []).append(ended - began)
    near, far = (round(median_high(latencies[each]) / 1e6, 3) for each in (True, False))
    assert by_zone(checked)["write"] == {"primary_zone": near, "other_zones": far}
    assert near < 1 < TRIP_MS < far < TRIP_MS + 1


def test_a_run_without_zones_reports_none(tmp_path: Path) -> None:
    checked = run(tmp_path, target="redis", env_options={}, time_limit_s=1)
    assert "by_zone" not in checked.results.claims["performance"].evidence
    assert "zone" not in checked.results.simulation


@pytest.mark.parametrize(
    ("target", "members"),
    [("sentinel", ["n1", "sentinel1", "c1"]), soak("cluster", None)],
)
def test_the_clients_of_an_isolated_zone_lose_their_writes(
    tmp_path: Path, target: str, members: list[str] | None
) -> None:
    faults = {"nemesis": "partition", "fault_parameters": {"partition": {"kind": "zone"}}}
    times = {"rest_s": 0.5, "hold_s": 4.5, "time_limit_s": 5.5, "timeout_s": 0.25}
    checked = run(tmp_path, target=target, **faults, **times)
    (span,) = checked.recorded.faults
    assert members in (None, span.details["members"])
    assert failed_checks(checked) == {"set", "linearizable", "loss"}
    assert checked.results.claims["fails-over"].valid is True
    assert "three availability zones, with 10 ms more" in checked.results.simulation
    rules = Partition.commands_by_hand(span).inject
    assert len(rules) == 2
    assert not any("$c" in each for each in rules)
    assert replay(checked.run).identical


def test_the_power_fails_in_the_zone_of_the_named_shards_primary(tmp_path: Path) -> None:
    planned = fault("power", 0.2, 0.4, victim="zone of s2")
    (span,) = run(
        tmp_path, planned, target="memorydb", nodes=2, options={"shards": "2"}, time_limit_s=1
    ).recorded.faults
    assert span.label == "zone 2 (n2 and az2) lost power"


def test_no_shard_of_a_cluster_has_both_nodes_in_one_zone(tmp_path: Path) -> None:
    record = run(tmp_path, target="cluster", time_limit_s=0.5).recorded.record
    zone_of = record.environment.zones.hosts
    assert [len({zone_of[n] for n in each.nodes}) for each in record.found.shards] == [2, 2, 2]
    assert {zone_of[each.primary] for each in record.found.shards} == {1, 2, 3}
