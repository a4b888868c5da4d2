"""Starts Redis deployments that the harness does not manage: a Sentinel setup and a cluster."""

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import redis

from harness.environments.ports import LOOPBACK, PortReservations
from tests.conftest import skip_unless_available
from tests.support.daemon import Daemon, redis_process


def certificate(folder: Path) -> tuple[Path, Path]:
    """Create a self-signed certificate for 127.0.0.1, and return the certificate and key paths.

    The file `client.pem` in the same folder contains both the certificate and the key.
    """
    skip_unless_available(shutil.which("openssl"), "no openssl: apt install openssl")
    cert, key = folder / "cert.pem", folder / "key.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "1",
            "-subj",
            "/CN=localhost",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            str(key),
            "-out",
            str(cert),
        ],
        check=True,
        capture_output=True,
    )
    (folder / "client.pem").write_bytes(cert.read_bytes() + key.read_bytes())
    return cert, key


def send_command(port: int, *command: Any) -> Any:
    with redis.Redis(LOOPBACK, port, decode_responses=True, socket_timeout=5) as client:
        return client.execute_command(*command)


def addresses(ports: Sequence[int]) -> str:
    """Return the loopback addresses of these ports in the format of --nodes."""
    return ",".join(f"{LOOPBACK}:{port}" for port in ports)


class Servers:
    """A group of server processes, each with its own folder. `close` kills them all.

    Args:
        tls: Give each server a second port with TLS, which clients and the other servers use.
            `public` returns that port.
    """

    def __init__(self, folder: Path, binary: Path, *, tls: bool = False) -> None:
        self._tls: list[str] = []
        if tls:
            cert, key = certificate(folder)
            self._tls = [
                "--tls-cert-file",
                str(cert),
                "--tls-key-file",
                str(key),
                "--tls-ca-cert-file",
                str(cert),
                "--tls-replication",
                "yes",
                "--tls-cluster",
                "yes",
                "--tls-auth-clients",
                "yes",
            ]
        self._public: dict[int, int] = {}
        self._folder = folder
        self._binary = binary
        self.ports = PortReservations()
        self._processes: dict[int, Daemon] = {}

    def public(self, port: int) -> int:
        """Return the port that clients use for a server: its TLS port if TLS is enabled."""
        if self._tls and port not in self._public:
            self._public[port] = self.ports.take()
        return self._public.get(port, port)

    def _tls_arguments(self, port: int) -> list[str]:
        return [*self._tls, "--tls-port", str(self.public(port))] if self._tls else []

    def start(self, port: int, *options: str) -> None:
        folder = self._folder / str(port)
        options = ("--bind", LOOPBACK, *self._tls_arguments(port), *options)
        self._processes[port] = redis_process(self._binary, folder, port, *options)

    def start_sentinel(self, port: int, file: Path) -> None:
        argv = [
            self._binary,
            file,
            "--sentinel",
            "--port",
            str(port),
            "--bind",
            LOOPBACK,
            *self._tls_arguments(port),
        ]
        self._processes[port] = Daemon(argv, cwd=self._folder)

    def wait(self, condition: Callable[[int], object], port: int, what: str) -> None:
        """Wait until a condition is met for the server at a port."""
        self._processes[port].until(lambda: condition(port), what, 60)

    def stop(self, port: int) -> None:
        """Kill the server at a port."""
        self._processes.pop(port).stop()

    def close(self) -> None:
        for process in self._processes.values():
            process.stop()
        self.ports.close()


@contextlib.contextmanager
def sentinels(folder: Path, binary: Path, *, tls: bool = False) -> Iterator[list[int]]:
    """Run a primary, two replicas and three Sentinels, and yield the Sentinels' ports."""
    servers = Servers(folder, binary, tls=tls)
    try:
        primary, *replicas = nodes = [servers.ports.take() for _ in range(3)]
        for port in nodes:
            follow = ["--replicaof", LOOPBACK, str(servers.public(primary))]
            more = follow if port in replicas else []
            servers.start(port, *more)
        servers.wait(_has_two_replicas, primary, "the replicas are not connected")
        sentinel_ports = [servers.ports.take() for _ in range(3)]
        for port in sentinel_ports:
            file = folder / f"{port}.conf"
            file.write_text(
                f"sentinel monitor own {LOOPBACK} {servers.public(primary)} 2\n"
                "sentinel down-after-milliseconds own 1000\nsentinel failover-timeout own 5000\n"
            )
            servers.start_sentinel(port, file)
        for port in sentinel_ports:
            servers.wait(_sentinel_is_ready, port, "a Sentinel does not know the others")
        yield [servers.public(port) for port in sentinel_ports]
    finally:
        servers.close()


def _has_two_replicas(port: int) -> bool:
    return len(send_command(port, "ROLE")[2]) == 2


def _sentinel_is_ready(port: int) -> bool:
    reply = send_command(port, "SENTINEL", "MASTER", "own")
    return int(reply["num-slaves"]) == 2 and int(reply["num-other-sentinels"]) == 2


def _start_replicating(port: int, primary: str) -> object:
    return send_command(port, "CLUSTER", "REPLICATE", primary)


def _cluster_is_ok(port: int) -> bool:
    return "cluster_state:ok" in str(send_command(port, "CLUSTER", "INFO"))


@contextlib.contextmanager
def cluster(folder: Path, binary: Path, *, tls: bool = False) -> Iterator[list[int]]:
    """Run a cluster of three primaries with one replica each. Yield the ports, primaries first."""
    servers = Servers(folder, binary, tls=tls)
    try:
        nodes = [servers.ports.take() for _ in range(6)]
        for port in nodes:
            servers.start(port, "--cluster-enabled", "yes", "--cluster-node-timeout", "1500")
        for port in nodes:
            servers.wait(lambda port: send_command(port, "PING"), port, "a node does not answer")
        for i, port in enumerate(nodes[:3]):
            first, last = 16384 * i // 3, 16384 * (i + 1) // 3
            send_command(port, "CLUSTER", "SET-CONFIG-EPOCH", i + 1)
            send_command(port, "CLUSTER", "ADDSLOTS", *range(first, last))
        for port in nodes[1:]:
            send_command(nodes[0], "CLUSTER", "MEET", LOOPBACK, servers.public(port))
        for i, port in enumerate(nodes[3:]):
            follow = partial(_start_replicating, primary=send_command(nodes[i], "CLUSTER", "MYID"))
            servers.wait(follow, port, "a replica does not know its primary")
        for port in nodes:
            servers.wait(_cluster_is_ok, port, "the cluster state is not ok")
        yield [servers.public(port) for port in nodes]
    finally:
        servers.close()
