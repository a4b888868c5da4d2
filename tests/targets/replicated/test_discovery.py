"""Tests server discovery through Cluster and Sentinel, for Redis and Valkey."""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.cli import run_command
from harness.environments.ports import LOOPBACK, PortReservations
from harness.errors import Unreachable, UsageError
from harness.host import Address
from harness.inputs.credentials import Credentials
from harness.redis.cluster_nodes import parse_cluster_nodes
from targets.replicated import discovery
from targets.replicated.discovery import (
    discover_cluster_nodes,
    discover_sentinel_nodes,
    find_monitored_primary,
)
from tests.conftest import require_server_binary

DOWN_AFTER = {"down-after-milliseconds": "30000"}
NODES = (
    "aa 127.0.0.1:7000@17000,db1.example myself,master - 0 0 1 connected 0-16383\n"
    "bb 127.0.0.1:7001@17001,,shard-id=cc slave aa 0 0 1 connected\n"
    "cc 127.0.0.1:7002@17002 slave aa 0 0 1 connected\n"
)


@pytest.fixture
def seed_replies(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Stub the server that discovery starts from; tests put its replies in the returned dict.

    The dict is keyed by command.
    """
    replies: dict[str, Any] = {"CLUSTER SLOTS": [[0, 16383, ["127.0.0.1", 7000, "aa"]]]}

    def fake_seed(seeds: Any, credentials: Credentials) -> Any:
        return seeds[0], credentials, lambda *command: replies[" ".join(command[:2])]

    monkeypatch.setattr(discovery, "_first_responsive_seed", fake_seed)
    return replies


def test_tls_discovery_addresses_nodes_by_hostname(
    seed_replies: dict[str, Any], at: dict[Address, Any]
) -> None:
    seed_replies |= {"INFO cluster": "cluster_enabled:1", "CLUSTER NODES": NODES}
    found = discover_cluster_nodes([("db1.example", 7000)], Credentials(tls=True))
    assert found == [("127.0.0.1", 7001), ("127.0.0.1", 7002), ("db1.example", 7000)]
    assert [m.address for m in parse_cluster_nodes(NODES)] == [
        ("127.0.0.1", p) for p in (7000, 7001, 7002)
    ]


A, B = ("127.0.0.1", 7000), ("10.0.0.2", 7000)


@pytest.fixture
def at(monkeypatch: pytest.MonkeyPatch) -> dict[Address, Any]:
    """Stub the servers that discovery finds; tests put their replies in the returned dict.

    The dict has one reply per address. An address that is not in the dict is unreachable.
    """
    replies: dict[Address, Any] = {("127.0.0.1", 7001): "bb", ("127.0.0.1", 7002): "cc"}

    def fake_query_function(address: Address, credentials: Credentials) -> Any:
        def ask(*command: str) -> Any:
            if address not in replies:
                raise Unreachable(f"{address[0]} does not answer")
            return replies[address]

        return ask

    monkeypatch.setattr(discovery, "make_query_function", fake_query_function)
    return replies


def test_nodes_of_two_clusters_are_refused_with_both_names(
    seed_replies: dict[str, Any], at: dict[Address, Any]
) -> None:
    seed_replies |= {"INFO cluster": "cluster_enabled:1", "CLUSTER NODES": NODES}
    at[B] = "bb"  # the id of a cluster member, reached through another address
    assert len(discover_cluster_nodes([A, B], Credentials())) == 3
    at[B] = "ff"
    with pytest.raises(UsageError, match=r"10\.0\.0\.2:7000 is not in .* as 127\.0\.0\.1:7000"):
        discover_cluster_nodes([A, B], Credentials())


def test_unreachable_replica_is_left_out_unless_it_is_named(seed_replies, at) -> None:
    seed_replies |= {"INFO cluster": "cluster_enabled:1", "CLUSTER NODES": NODES}
    del at["127.0.0.1", 7002]
    assert discover_cluster_nodes([A], Credentials()) == [A, ("127.0.0.1", 7001)]
    assert len(discover_cluster_nodes([A, ("127.0.0.1", 7002)], Credentials())) == 3


def test_names_in_cluster_slots_are_used_without_tls_or_info(seed_replies, at) -> None:
    seed_replies |= {"INFO cluster": "", "CLUSTER NODES": NODES}
    seed_replies["CLUSTER SLOTS"] = [[0, 16383, ["db1.example", 7000, "aa"]]]
    assert ("db1.example", 7000) in discover_cluster_nodes([A], Credentials())


def test_unreachable_named_node_is_rejected(
    seed_replies: dict[str, Any], at: dict[Address, Any]
) -> None:
    seed_replies |= {"INFO cluster": "cluster_enabled:1", "CLUSTER NODES": NODES}
    assert len(discover_cluster_nodes([A, ("127.0.0.1", 7002)], Credentials())) == 3
    with pytest.raises(
        UsageError, match=r"does not answer, and 127\.0\.0\.1:7000 lists no running"
    ):
        discover_cluster_nodes([A, B], Credentials())


def flat_fields(**fields: str) -> list[str]:
    return [part for name, value in fields.items() for part in (name.replace("_", "-"), value)]


def test_replica_that_sentinel_reports_as_down_is_skipped(
    seed_replies: dict[str, Any], capfd: pytest.CaptureFixture[str]
) -> None:
    seed_replies |= {
        "INFO server": "# Server\r\nserver_mode:sentinel\r\n",
        "SENTINEL MASTERS": [flat_fields(name="shop", **DOWN_AFTER)],
        "SENTINEL GET-MASTER-ADDR-BY-NAME": ["10.0.0.1", "6379"],
        "SENTINEL REPLICAS": [
            flat_fields(ip="10.0.0.3", port="6379", flags="slave"),
            flat_fields(ip="10.0.0.2", port="6379", flags="s_down,slave,disconnected"),
        ],
    }
    found = discover_sentinel_nodes([("10.0.0.9", 26379)], Credentials())
    assert found == [("10.0.0.1", 6379), ("10.0.0.3", 6379)]
    assert "skipping the replica 10.0.0.2:6379" in capfd.readouterr().err


def test_sentinels_of_two_primaries_are_refused(
    seed_replies: dict[str, Any], at: dict[Address, Any]
) -> None:
    seed_replies |= {
        "INFO server": "redis_mode:sentinel",
        "SENTINEL MASTERS": [flat_fields(name="shop", port="1", runid="a", **DOWN_AFTER)],
        "SENTINEL GET-MASTER-ADDR-BY-NAME": ["10.0.0.1", "1"],
        "SENTINEL REPLICAS": [],
    }
    # A second Sentinel that has just started (no run id yet), and one that knows the same run id at
    # another port.
    for port, runid in (("1", ""), ("2", "a")):
        at[B] = [flat_fields(name="other"), flat_fields(name="shop", port=port, runid=runid)]
        assert discover_sentinel_nodes([A, B], Credentials()) == [("10.0.0.1", 1)]
    at[B] = [flat_fields(name="shop", port="2", runid="b")]
    with pytest.raises(UsageError, match="do not monitor the same primary"):
        find_monitored_primary([A, B], Credentials())


@pytest.fixture(params=["redis-7.0", "valkey-9.1"])
def sentinel(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[Address, Address]]:
    """Start a primary and a Sentinel that monitors it; yield (Sentinel address, primary
    address)."""
    binary, reserved = require_server_binary(request.param), PortReservations()
    primary, sentinel_port = reserved.take(), reserved.take()
    config = tmp_path / "sentinel.conf"
    config.write_text(f"port {sentinel_port}\nsentinel monitor shop {LOOPBACK} {primary} 1\n")
    log = (tmp_path / "log").open("wb")
    processes = [
        subprocess.Popen([binary, *map(str, arguments)], cwd=tmp_path, stdout=log)
        for arguments in (["--port", primary, "--save", ""], [config, "--sentinel"])
    ]
    try:
        while True:
            assert all(each.poll() is None for each in processes), (tmp_path / "log").read_text()
            try:
                find_monitored_primary([(LOOPBACK, sentinel_port)], Credentials())
                break
            except Unreachable:
                time.sleep(0.05)
        yield (LOOPBACK, sentinel_port), (LOOPBACK, primary)
    finally:
        for process in processes:
            process.kill()
            process.wait()
        log.close()
        reserved.close()


@pytest.mark.real
def test_redis_and_valkey_sentinels_are_recognized(
    sentinel: tuple[Address, Address], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    sentinel_address, primary = sentinel
    assert discover_sentinel_nodes([sentinel_address], Credentials()) == [primary]
    assert find_monitored_primary([sentinel_address], Credentials()).down_after_ms == 30_000
    code = run_command(
        [
            "run",
            "--nodes",
            f"{sentinel_address[0]}:{sentinel_address[1]}",
            "--results",
            str(tmp_path),
        ]
    )
    assert (code, "use --target sentinel" in capfd.readouterr().err) == (254, True)
