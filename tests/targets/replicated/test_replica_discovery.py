"""Tests that replicas the user did not name are either checked or reported as unchecked."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.host import Address
from harness.inputs.credentials import Credentials
from targets.replicated import discovery
from targets.replicated.discovery import find_unchecked_replicas, replicas_of
from tests.conftest import server
from tests.support.external_servers import Servers, addresses, send_command
from tests.test_runs import run

A, B, C, D = (("10.0.0.1", port) for port in (1, 2, 3, 4))


def primary(*replicas: Address, replid: str = "x") -> dict[str, str]:
    """Return the INFO fields of a primary with the given replicas."""
    lines = {
        f"slave{i}": f"ip={host},port={port},state=online,offset=1,lag=0"
        for i, (host, port) in enumerate(replicas)
    }
    return {"role": "master", "master_replid": replid, "run_id": "a", **lines}


def replica(of: Address, *replicas: Address, run: str, replid: str = "x") -> dict[str, str]:
    its = {"master_host": of[0], "master_port": str(of[1]), "master_link_status": "up"}
    return primary(*replicas, replid=replid) | {"role": "slave", "run_id": run} | its


def test_programs_that_copy_the_stream_are_no_replicas() -> None:
    copying = {"slave1": "ip=10.0.0.9,port=0,state=online", "slave2": "ip=b,port=7,state=send_bulk"}
    assert [*replicas_of(primary(B) | copying)] == [B]


def test_replicas_of_replicas_are_found_and_none_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    local = ("localhost", 2)  # the same server as B
    said = {
        A: primary(B, C), B: replica(A, D, run="b"), local: replica(A, D, run="b"),
        D: replica(B, run="d"), C: replica(A, run="c", replid="of somebody else"),
    }  # fmt: skip
    monkeypatch.setattr(discovery, "_info", lambda address, credentials: said.get(address, {}))
    assert discovery.with_replicas([A], Credentials()) == [A, B, D]
    assert discovery.with_replicas([A, local], Credentials()) == [A, local, D]
    assert discovery.with_replicas([("10.0.0.7", 7)], Credentials()) == [("10.0.0.7", 7)]


def test_only_unchecked_replicas_are_reported() -> None:
    said = {"n1": primary(B, C), "n2": replica(A, run="b")}
    assert find_unchecked_replicas(said, {"n1": A, "n2": B}) == {C: "n1"}
    assert (
        find_unchecked_replicas(said | {"n3": replica(A, run="c")}, {"n1": A, "n2": B, "n3": C})
        == {}
    )
    # The harness reaches the nodes at other addresses than they announce, as with published Docker
    # ports.
    mapped = {"n1": ("127.0.0.1", 71), "n2": ("127.0.0.1", 72)}
    assert find_unchecked_replicas({"n1": primary(B), "n2": replica(A, run="b")}, mapped) == {}
    assert len(find_unchecked_replicas(said, mapped)) == 1
    # n2 replicates from B, which is not a node of the run. B must still be reported as unchecked.
    assert find_unchecked_replicas(
        {"n1": primary(B), "n2": replica(B, run="c")}, {"n1": A, "n2": C}
    ) == {B: "n1"}


@pytest.mark.real
def test_a_replica_is_a_node_although_only_its_primary_was_named(nothing_left: Path) -> None:
    """A replica that is unreachable at its announced address makes the verdict unknown."""
    servers = Servers(nothing_left, server("redis-7.0"))
    try:
        first, *others = (servers.ports.take() for _ in range(3))
        servers.start(first)
        announced = {others[1]: ("--replica-announce-port", "1")}
        for port in others:
            servers.start(port, "--replicaof", "127.0.0.1", str(first), *announced.get(port, ()))
            servers.wait(
                lambda port: send_command(port, "ROLE")[3] == "connected", port, "does not follow"
            )
        results, made = run(nothing_left, time_limit_s=1, environment="external", rate=200,
                            addresses=addresses([first]))  # fmt: skip
    finally:
        servers.close()
    assert made.read_record().nodes == ["n1", "n2"]
    assert results.claims["copies"].valid is True, results.claims["copies"].why
    assert results.valid == "unknown"
    assert "127.0.0.1:1, a replica of n1, was not checked" in results.why


@pytest.mark.real
def test_a_failover_of_the_users_own_is_decided_without_the_old_primary(nothing_left: Path) -> None:
    servers = Servers(nothing_left, server("redis-7.0"))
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
            failed = pool.submit(fail_over)
            results, _ = run(nothing_left, workload="set", time_limit_s=5, environment="external",
                             addresses=addresses([old, new, third]), max_loss_s=2)  # fmt: skip
            failed.result()
    finally:
        servers.close()
    assert results.valid is True, results.why
    assert results.claims["copies"].evidence["replicas"] == ["n3"]
    assert (
        "the verdict does not cover n1: it was replaced as primary and could not be reached "
        "afterwards" in results.warnings
    )
