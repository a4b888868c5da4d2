"""Every kind of target attaches through --nodes, Compose and SSH services."""

import contextlib
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from harness.environments.dependencies import server_files
from harness.environments.docker import image
from harness.environments.docker.containers import addresses_of
from tests.conftest import skip_unless_available
from tests.environments.conftest import RunResult, harness
from tests.environments.plans import (
    OVERTIME,
    plan_options,
)
from tests.support.conditions import wait_until
from tests.support.daemon import Daemon
from tests.support.dockerd import Engine
from tests.support.exploration import soak_except
from tests.support.hosts import SshHosts

PORT, SENTINEL_PORT = 7400, 27400
TARGETS = {
    "redis": ["--target", "redis"],
    "sentinel": ["--target", "sentinel"],
    "cluster": ["--target", "cluster"],
    "etcd": [str(Path(__file__).resolve().parents[2] / "examples/etcd.toml")],
}


def commands(kind: str, host: str, hosts: Sequence[str]) -> dict[str, list[str]]:
    """Return the commands of one member by service; they write to the working directory."""
    program = shutil.which("etcd" if kind == "etcd" else "redis-server") or ""
    skip_unless_available(program, f"the server of {kind} is missing")
    options = (
        f"--port {PORT} --protected-mode no --appendonly yes --appendfsync always "
        "--repl-diskless-sync-delay 0"
    )
    if kind == "etcd":
        options = (
            f"--name {host} --initial-cluster {','.join(f'{h}=http://{h}:7401' for h in hosts)} "
            f"--listen-client-urls http://0.0.0.0:{PORT} --listen-peer-urls http://0.0.0.0:7401 "
            f"--advertise-client-urls http://{host}:{PORT} "
            f"--initial-advertise-peer-urls http://{host}:7401"
        )
    elif kind == "cluster":
        options += " --cluster-enabled yes"
    elif host != hosts[0]:
        options += f" --replicaof {hosts[0]} {PORT}"
    monitor = [program, "sentinel.conf", "--sentinel", "--port", str(SENTINEL_PORT)]
    return {"db": [program, *options.split()]} | (
        {"monitor": monitor} if kind == "sentinel" else {}
    )


def join(kind: str, nodes: Sequence[str], monitors: Sequence[str], prefix: Sequence[str]) -> None:
    """Form the deployment from servers that have just been started."""

    def until(expected: str, host: str, port: int, command: str) -> None:
        argv = [*prefix, "redis-cli", "-h", host, "-p", str(port), *command.split()]
        wait_until(lambda: expected in subprocess.getoutput(shlex.join(argv)), 0.2)

    if kind == "etcd":  # its command lines name the peers, and the harness waits until it is ready
        return
    for node in nodes:
        until("PONG", node, PORT, "PING")
    if kind == "cluster":
        addresses = " ".join(f"{node}:{PORT}" for node in nodes)
        until("slots covered", nodes[0], PORT, f"--cluster create {addresses} --cluster-yes")
    else:
        until("connected_slaves:2", nodes[0], PORT, "INFO replication")
    for host in monitors if kind == "sentinel" else ():
        until("OK", host, SENTINEL_PORT, f"SENTINEL MONITOR shop {nodes[0]} {PORT} 2")
        until("slaves=2", host, SENTINEL_PORT, "INFO sentinel")


@contextlib.contextmanager
def runit_services(ssh: SshHosts, kind: str) -> Iterator[None]:
    skip_unless_available(shutil.which("runsv"), "no runsv: apt install runit")
    with contextlib.ExitStack() as stack:
        for namespace, address in zip(ssh.names, ssh.addresses, strict=True):
            for name, argv in commands(kind, address, ssh.addresses).items():
                folder = ssh.folder / namespace / "service" / name
                folder.mkdir(parents=True)
                stack.callback(shutil.rmtree, folder)
                (folder / "sentinel.conf").touch()
                (folder / "run").write_text(f"#!/bin/sh\nexec {shlex.join(argv)}\n")
                (folder / "run").chmod(0o755)
                stack.callback(Daemon(["ip", "netns", "exec", namespace, "runsv", folder]).stop)
                stack.callback(subprocess.run, ["sv", "-w", "1", "force-stop", folder], check=False)
        join(kind, ssh.addresses, ssh.addresses, ())
        yield


def options_with_faults(kind: str, folder: Path) -> list[str]:
    victim = "sentinel2" if kind == "sentinel" else "n2"
    partition = "partition-primaries" if kind == "cluster" else "partition-one"  # no replicas
    plan = [
        {"at_s": 1, "until_s": 2.5, "fault": partition},
        {"at_s": 3, "until_s": 4, "fault": "kill", "arguments": {"victim": victim}},
    ]
    workload = ["--workload", "set", "--concurrency", "3"]
    if kind == "cluster":  # every shard needs data before the faults
        workload = ["--workload", "register", "--concurrency", "3"]
    consent = ["--disposable"] * (kind == "etcd")  # a table [database] cannot count its keys
    return [*TARGETS[kind], *workload, *consent, *plan_options(folder, plan, 5), *OVERTIME]


def assert_valid_under_faults(result: RunResult) -> None:
    assert result.code == 0, result.out + result.err
    assert result.effects("partition-one") + result.effects("partition-primaries") == 1
    assert result.effects("kill") == 1


@pytest.mark.parametrize("kind", soak_except(TARGETS, "sentinel"))
def test_addresses_and_ssh_services(kind: str, ssh: SshHosts, tmp_path: Path) -> None:
    port = SENTINEL_PORT if kind == "sentinel" else PORT
    nodes = ",".join(f"{address}:{port}" for address in ssh.addresses)
    with runit_services(ssh, kind):
        short = ("--workload", "set", "--time-limit", "1", "--rate", "100", "--concurrency", "3")
        result = harness(tmp_path, *TARGETS[kind], "--nodes", nodes, *short, *OVERTIME)
        assert result.code == 0, result.out + result.err
        options = options_with_faults(kind, tmp_path)
        assert_valid_under_faults(harness(tmp_path, *options, *ssh.options, "--service", "db"))


@pytest.mark.soak
@pytest.mark.parametrize("kind", TARGETS)
def test_compose(kind: str, engine: Engine, tmp_path: Path) -> None:
    hosts = ["db1", "db2", "db3"]
    services = {
        f"{name}{i}": argv
        for i, host in enumerate(hosts, 1)
        for name, argv in commands(kind, host, hosts).items()
    }
    (tmp_path / "sentinel.conf").touch()
    files = server_files(Path(services["db1"][0])) | {"/sentinel.conf": tmp_path / "sentinel.conf"}
    client = engine.client()
    names = sorted(engine.compose(image.build_if_missing(client, files), kind, services))
    addresses = [addresses_of(client.containers.get(name))[0] for name in names]
    join(kind, addresses[:3], addresses[3:], engine.prefix)
    options = [*options_with_faults(kind, tmp_path), "--compose-project", kind, "--port", str(PORT)]
    assert_valid_under_faults(harness(tmp_path, *options, prefix=engine.prefix, env=engine.env))
