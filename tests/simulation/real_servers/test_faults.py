"""The faults that need more than the links of a Python model have an effect on real servers."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.simulation.real_servers.bench import PORT, Bench
from tests.simulation.real_servers.binaries import REDIS_7, binary_named
from tests.simulation.real_servers.runs import effective_faults, fault, run_on
from tests.support.exploration import soak_except
from tests.support.runs.real import DURABLE

pytestmark = pytest.mark.simulated_servers
DISK_FAULTS = (
    "slow-disk",
    "stalled-disk",
    "failing-sync",
    "full-disk",
    "unreadable-disk",
    "damage",
    "wipe",
    "power",
    "power-all",
)


@pytest.mark.parametrize(
    "name",
    soak_except(DISK_FAULTS, "slow-disk", "failing-sync", "full-disk", "unreadable-disk", "damage"),
)
def test_a_disk_or_file_fault_has_an_effect(name: str, tmp_path: Path) -> None:
    checked = run_on(
        binary_named(REDIS_7), tmp_path, fault(name, 1, 3), time_limit_s=4, options=DURABLE
    )
    print(f"{name}: {checked.results.tested.faults[name]}")
    assert effective_faults(checked) == {name}


def test_partition_bus_stops_gossip_but_not_replication(tmp_path: Path) -> None:
    checked = run_on(
        binary_named(REDIS_7),
        tmp_path,
        fault("partition-bus", 0.5, 6),
        target="cluster",
        time_limit_s=7,
    )
    assert effective_faults(checked) == {"partition-bus"}
    logs = "".join(log.read_text() for log in checked.run.path.glob("logs/*/*.log"))
    assert "as failing" in logs or "Cluster state changed: fail" in logs
    assert "MASTER timeout" not in logs


def test_cut_replication_makes_replicas_reconnect(tmp_path: Path) -> None:
    checked = run_on(
        binary_named(REDIS_7), tmp_path, fault("cut-replication", 0.5, 3), time_limit_s=4, rate=100
    )
    assert effective_faults(checked) == {"cut-replication"}
    assert checked.results.valid is True, checked.results.why
    logs = "".join(log.read_text() for log in checked.run.path.glob("logs/*/*.log"))
    assert "Connection with master lost" in logs


def test_a_connection_is_closed_after_exactly_the_given_bytes(tmp_path: Path) -> None:
    async def scenario(bench: Bench) -> None:
        await bench.start("n1")
        await bench.env.network.close_after([("n1", "c1", 10)])
        reader, writer = await asyncio.open_connection("n1@c1", PORT)
        writer.write(b"PING\r\n" * 3)
        assert await reader.read() == b"+PONG\r\n+PO"
        writer.close()
        assert await bench.env.network.close_after([("n1", "c1", 0)]) == 1
        assert await (await bench.connect("n1")).call("PING") == "PONG"

    Bench(binary_named(REDIS_7), tmp_path).run(scenario)


def test_a_failovers_effect_names_the_replica_that_the_sentinel_chose(tmp_path: Path) -> None:
    asked = fault("server-failover", 0.5, 1, to="n2")  # with this seed, the Sentinel prefers n3
    checked = run_on(binary_named(REDIS_7), tmp_path, asked, target="sentinel")
    events = map(json.loads, (checked.run.path / "history.jsonl").read_text().splitlines())
    (effect,) = (
        event["value"]["effect"]
        for event in events
        if (event["f"], event["type"]) == ("stop-server-failover", "info")
    )
    assert "MASTER MODE enabled" in (checked.run.path / "logs/n3/n3.log").read_text()
    assert effect["new"] == "n3"


def test_a_clock_fault_on_a_sentinel_changes_its_hosts_clock(tmp_path: Path) -> None:
    jump = fault("clock-jump", 0.2, 0.6, victim="sentinel2", ms=500)
    checked = run_on(binary_named(REDIS_7), tmp_path, jump, target="sentinel", time_limit_s=1)
    assert effective_faults(checked) == {"clock-jump"}
