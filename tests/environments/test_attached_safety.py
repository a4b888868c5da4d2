"""Servers that the harness did not start receive no command that affects other users' data.

The evidence is the servers' own statistics, which also count rejected commands and the commands in
scripts and transactions.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import Spec, pipeline
from harness.campaigns.hunt.generator import SpecGenerator
from harness.errors import UsageError
from harness.registry import names
from harness.results import Run
from harness.running.building.assembly import assemble
from harness.running.execution.survey import find_unsupported
from harness.spec import APPLICATION
from tests.support.exploration import soak
from tests.support.external_servers import Servers, addresses, cluster, send_command

pytestmark = pytest.mark.real

WORKLOADS = [name for name in names("harness.workloads") if name != APPLICATION]
# Redis classifies these as administrative, but they change nothing.
QUERIES = {"role", "config|get", "client|list"}
SENT_BY_REPLICAS = {"replconf", "psync"}
# Commands with an effect beyond the run's keys that Redis does not classify as administrative.
KEYLESS = {
    "flushall",
    "flushdb",
    "swapdb",
    "move",
    "migrate",
    "script|flush",
    "script|kill",
    "script|debug",
    "function|load",
    "function|delete",
    "function|flush",
    "function|restore",
    "function|kill",
    "memory|purge",
}


@pytest.fixture
def ports(tmp_path: Path, redis_server: Path) -> Iterator[list[int]]:
    """Yield the ports of a primary and its replica."""
    servers = Servers(tmp_path, redis_server)
    try:
        primary, replica = servers.ports.take(), servers.ports.take()
        options = "--enable-debug-command", "yes", "--repl-diskless-sync", "no"
        servers.start(primary, *options)
        servers.start(replica, *options, "--replicaof", "127.0.0.1", str(primary))
        servers.wait(lambda port: "connected" in send_command(port, "ROLE"), replica, "no link")
        yield [primary, replica]
    finally:
        servers.close()


def received(ports: list[int]) -> set[str]:
    reports = [send_command(port, "INFO", "commandstats") for port in ports]
    return {name.removeprefix("cmdstat_") for report in reports for name in report}


def forbidden(ports: list[int]) -> set[str]:
    administrative = set(send_command(ports[0], "ACL", "CAT", "admin"))
    return received(ports) & (administrative | KEYLESS) - QUERIES - SENT_BY_REPLICAS


@pytest.mark.parametrize("time_limit_s", [0.3, soak(5.0)])
def test_no_workload_sends_a_forbidden_command(
    ports: list[int], tmp_path: Path, time_limit_s: float
) -> None:
    refused = set()
    for workload in sorted(WORKLOADS, key="keyspace".__ne__):  # `keyspace` needs an empty server
        spec = Spec(
            environment="external",
            addresses=addresses(ports),
            workload=workload,
            time_limit_s=time_limit_s,
            rate=1000,
        )
        try:
            pipeline.execute(spec, Run(tmp_path / workload))
        except UsageError:
            refused.add(workload)
        assert not forbidden(ports), workload
    assert refused <= {"differential", "blocking"}
    assert received(ports) >= {"xadd", "publish", "eval", "exec"}


def test_a_hunt_sends_no_forbidden_command(ports: list[int], tmp_path: Path) -> None:
    fixed = {"environment": "external", "addresses": addresses(ports)}
    find_unsupported(Spec(**fixed), WORKLOADS, names("harness.faults"))
    generator = SpecGenerator("redis", 0, fixed)
    faults = {kind for _ in range(40) for kind in assemble(generator.next(), tmp_path).plan.kinds}
    assert "reset" in faults
    spec = Spec(**fixed, nemesis=",".join(sorted(faults)), time_limit_s=1.5, rate=100, keys=0)
    assert {*assemble(spec, tmp_path).plan.kinds} == faults
    pipeline.execute(spec, Run(tmp_path / "faults"))
    assert not forbidden(ports)

    # The user may name such a fault, which also shows that this test would notice its command.
    spec = Spec(
        **fixed, nemesis="debug-sleep:ms=1", time_limit_s=0.5, overtime_s=60, rate=100, keys=0
    )
    pipeline.execute(spec, Run(tmp_path / "named"))
    assert forbidden(ports) == {"debug"}


def test_a_hunt_of_a_cluster_disturbs_only_its_own_clients(
    tmp_path: Path, redis_server: Path
) -> None:
    with cluster(tmp_path, redis_server) as ports:
        fixed = {"environment": "external", "addresses": addresses(ports)}
        choices = SpecGenerator("cluster", 0, fixed).choices()
    faults = {each.removeprefix("fault=") for each in choices if each.startswith("fault=")}
    assert faults == {"half-open", "partition", "partition-client", "reset", "slow", "throttle"}
