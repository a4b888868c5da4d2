"""Tests that replicas the user did not name are either checked or reported as unchecked."""

from concurrent.futures import ThreadPoolExecutor
from itertools import permutations
from pathlib import Path

import pytest

from harness.host import Address
from harness.inputs.credentials import Credentials
from targets.replicated import discovery
from targets.replicated.discovery import find_unchecked_replicas, listed_replica_addresses
from tests.conftest import require_server_binary
from tests.support.external_servers import Servers, addresses, send_command
from tests.support.runs.real import run_and_check

A, B, C, D = (("10.0.0.1", port) for port in (1, 2, 3, 4))


def primary_info(*replicas: Address, replid: str = "x") -> dict[str, str]:
    """Return the INFO fields of a primary with the given replicas."""
    lines = {
        f"slave{i}": f"ip={host},port={port},state=online,offset=1,lag=0"
        for i, (host, port) in enumerate(replicas)
    }
    return {"role": "master", "master_replid": replid, "run_id": "a", **lines}


def replica_info(of: Address, *replicas: Address, run: str, replid: str = "x") -> dict[str, str]:
    upstream_fields = {"master_host": of[0], "master_port": str(of[1]), "master_link_status": "up"}
    return (
        primary_info(*replicas, replid=replid) | {"role": "slave", "run_id": run} | upstream_fields
    )


def test_tools_that_read_the_replication_stream_are_not_replicas() -> None:
    copying = {"slave1": "ip=10.0.0.9,port=0,state=online", "slave2": "ip=b,port=7,state=send_bulk"}
    assert [*listed_replica_addresses(primary_info(B) | copying)] == [B]


def test_chained_replicas_are_found_without_duplicates(monkeypatch: pytest.MonkeyPatch) -> None:
    local = ("localhost", 2)  # the same server as B
    infos = {
        A: primary_info(B, C),
        B: replica_info(A, D, run="b"),
        local: replica_info(A, D, run="b"),
        D: replica_info(B, run="d"),
        C: replica_info(A, run="c", replid="of somebody else"),
    }
    monkeypatch.setattr(
        discovery, "_query_info_fields", lambda address, credentials: infos.get(address, {})
    )
    assert discovery.discover_replicas([A], Credentials()) == [A, B, D]
    assert discovery.discover_replicas([A, local], Credentials()) == [A, local, D]
    assert discovery.discover_replicas([("10.0.0.7", 7)], Credentials()) == [("10.0.0.7", 7)]


def test_only_unchecked_replicas_are_reported() -> None:
    infos = {"n1": primary_info(B, C), "n2": replica_info(A, run="b")}
    assert find_unchecked_replicas(infos, {"n1": A, "n2": B}) == {C: "n1"}
    assert (
        find_unchecked_replicas(
            infos | {"n3": replica_info(A, run="c")}, {"n1": A, "n2": B, "n3": C}
        )
        == {}
    )
    # The harness reaches the nodes at other addresses than they announce, as with published Docker
    # ports.
    mapped = {"n1": ("127.0.0.1", 71), "n2": ("127.0.0.1", 72)}
    assert (
        find_unchecked_replicas({"n1": primary_info(B), "n2": replica_info(A, run="b")}, mapped)
        == {}
    )
    assert len(find_unchecked_replicas(infos, mapped)) == 1
    # n2 replicates from B, which is not a node of the run. B must still be reported as unchecked.
    assert find_unchecked_replicas(
        {"n1": primary_info(B), "n2": replica_info(B, run="c")}, {"n1": A, "n2": C}
    ) == {B: "n1"}


def test_a_chain_of_aliased_nodes_is_recognized_in_any_order() -> None:
    a, b, c, d = ((f"{name}.peers", 6379) for name in "abcd")
    infos = {
        "n1": primary_info(b),
        "n2": replica_info(a, c, run="b"),
        "n3": replica_info(b, d, run="c"),
        "n4": replica_info(c, run="d"),
    }
    known = dict(zip(infos, (A, B, C, D), strict=True))
    for order in permutations(infos):
        assert find_unchecked_replicas({n: infos[n] for n in order}, known) == {}
        assert find_unchecked_replicas({n: infos[n] for n in order if n != "n4"}, known) == {
            d: "n3"
        }


@pytest.mark.real
def test_replicas_are_discovered_when_only_the_primary_is_named(nothing_left: Path) -> None:
    """A replica that is unreachable at its announced address makes only `copies` unknown."""
    servers = Servers(nothing_left, require_server_binary("redis-7.0"))
    try:
        first, *others = (servers.ports.take() for _ in range(3))
        servers.start(first)
        announced = {others[1]: ("--replica-announce-port", "1")}
        for port in others:
            servers.start(port, "--replicaof", "127.0.0.1", str(first), *announced.get(port, ()))
            servers.wait(
                lambda port: send_command(port, "ROLE")[3] == "connected", port, "does not follow"
            )
        results, stored_run = run_and_check(
            nothing_left,
            time_limit_s=1,
            environment="external",
            rate=200,
            addresses=addresses([first]),
        )
    finally:
        servers.close()
    assert stored_run.read_record().nodes == ["n1", "n2"]
    assert results.claims["copies"].valid == "unknown"
    assert results.tested.nodes.compared == ["n2"]
    assert results.valid is True, results.why
    assert "127.0.0.1:1, a replica of n1, was not checked" in "".join(results.warnings)


@pytest.mark.real
def test_user_driven_failover_is_checked_without_the_old_primary(nothing_left: Path) -> None:
    servers = Servers(nothing_left, require_server_binary("redis-7.0"))
    old, new, third = (servers.ports.take() for _ in range(3))

    def has_writes(port: int) -> bool:
        return (
            send_command(port, "INFO", "commandstats").get("cmdstat_sadd", {}).get("calls", 0)
            >= 100
        )

    def fail_over() -> None:
        for port in (new, third):
            servers.wait(has_writes, port, "the clients' writes do not reach a replica")
        servers.stop(old)
        send_command(new, "REPLICAOF", "NO", "ONE")
        send_command(third, "REPLICAOF", "127.0.0.1", new)

    try:
        servers.start(old)
        for port in (new, third):
            servers.start(port, "--replicaof", "127.0.0.1", str(old))
            servers.wait(
                lambda port: send_command(port, "ROLE")[3] == "connected", port, "does not follow"
            )
        with ThreadPoolExecutor() as pool:
            failover = pool.submit(fail_over)
            results, _ = run_and_check(
                nothing_left,
                workload="set",
                time_limit_s=5,
                environment="external",
                addresses=addresses([old, new, third]),
                max_loss_s=2,
            )
            failover.result()
    finally:
        servers.close()
    assert results.valid is True, results.why
    assert results.claims["copies"].evidence["replicas"] == ["n3"]
    assert (
        "the verdict does not cover n1: it was replaced as primary and could not be reached "
        "afterwards" in results.warnings
    )
