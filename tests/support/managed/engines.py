"""The servers of an imitated service's one shard, and the provider's operations on them."""

import itertools
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness.environments.ports import LOOPBACK, PortReservations
from harness.redis.client.connection import NO_DRIVER_INFO
from tests.conftest import require_server_binary
from tests.support.conditions import TIMEOUT_S
from tests.support.daemon import Daemon, redis_process

USER = "harness"
PASSWORD = "known-only-to-the-provider"
ACL = f"user default on >{PASSWORD} ~* &* +@all\nuser {USER} on >{PASSWORD} ~harness:* &* +@all\n"


@dataclass(eq=False)
class Node:
    """A position in the shard. A replacement server has the same ports and a new identity.

    Attributes:
        port: The server's own port, which only the provider uses.
        public_port: The node's endpoint.
        unreachable_port: The closed port that INFO and ROLE report.
    """

    port: int
    bus_port: int
    public_port: int
    unreachable_port: int
    process: Daemon | None = None
    cluster_id: str = ""

    def call(self, *command: object) -> Any:
        with redis.Redis(
            LOOPBACK,
            self.port,
            password=PASSWORD,
            protocol=2,
            decode_responses=True,
            encoding="latin-1",
            socket_timeout=TIMEOUT_S,
            driver_info=NO_DRIVER_INFO,
            retry=Retry(NoBackoff(), 0),
        ) as own:
            own.response_callbacks.clear()
            return own.execute_command(*command)

    def replication(self, field: str) -> str:
        return self.call("INFO", "replication").partition(f"\n{field}:")[2].partition("\r")[0]

    def until(self, condition: Callable[[], object], failure: str) -> None:
        self.process.until(condition, failure, TIMEOUT_S)

    def until_primary(self) -> None:
        self.until(lambda: self.replication("role") == "master", "it is not the primary")

    def until_replica(self) -> None:
        self.until(lambda: self.replication("master_link_status") == "up", "it does not replicate")

    def elements(self) -> set[int]:
        """Return the elements of all sets and lists, without the payloads after their numbers."""
        found = set()
        for key in self.call("KEYS", "*"):
            read = {"set": ("SMEMBERS", key), "list": ("LRANGE", key, 0, -1)}
            if command := read.get(self.call("TYPE", key)):
                found.update(int(re.match(r"\d+", each)[0]) for each in self.call(*command))
        return found

    def kill(self) -> None:
        if self.process is not None:
            self.process.stop()
            self.process = None


class Valkey:
    """ElastiCache with cluster mode disabled: a primary and a replica."""

    def __init__(self, folder: Path, ports: PortReservations) -> None:
        self.primary, self.replica = (Node(*(ports.take() for _ in range(4))) for _ in range(2))
        self._folders = (folder / f"server{n}" for n in itertools.count(1))
        self._acl = folder / "users.acl"
        self._acl.write_text(ACL)

    def start(self) -> None:
        self._launch(self.primary)
        self.add_replica()

    def add_replica(self) -> None:
        self._launch(self.replica, "--replicaof", LOOPBACK, str(self.primary.port))
        self.replica.until_replica()

    def stop_replication(self) -> None:
        self.primary.call("ACL", "SETUSER", "default", "-psync", "-sync")
        self.primary.call("CLIENT", "KILL", "TYPE", "replica")

    def drain(self) -> None:
        """Wait until the replica has every write."""
        offset = int(self.primary.replication("master_repl_offset"))
        self.replica.until(
            lambda: int(self.replica.replication("master_repl_offset")) >= offset, "it lags"
        )

    def promote(self) -> None:
        """Promote the replica of a dead primary."""
        self.replica.call("REPLICAOF", "NO", "ONE")

    def switch_roles(self) -> None:
        """Begin a planned failover."""
        self.primary.call("FAILOVER", "TO", LOOPBACK, self.replica.port)

    def close(self) -> None:
        self.primary.kill()
        self.replica.kill()

    def _launch(self, node: Node, *options: str) -> None:
        node.process = redis_process(
            require_server_binary("valkey-9.1", "redis-7.0"),
            next(self._folders),
            node.port,
            "--bind",
            LOOPBACK,
            "--aclfile",
            self._acl,
            "--masterauth",
            PASSWORD,
            *options,
        )


class ValkeyCluster(Valkey):
    """ElastiCache with cluster mode enabled."""

    def start(self) -> None:
        self._launch(self.primary)
        self.primary.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        self.add_replica()

    def add_replica(self) -> None:
        primary, replica = self.primary, self.replica
        if replica.cluster_id:
            primary.call("CLUSTER", "FORGET", replica.cluster_id)
        self._join()
        replica.until_replica()
        primary.until(lambda: "slave" in primary.call("CLUSTER", "NODES"), "it lists no replica")
        for node in (primary, replica):
            node.until(lambda n=node: "state:ok" in n.call("CLUSTER", "INFO"), "it is down")
            node.cluster_id = node.call("CLUSTER", "MYID")

    def promote(self) -> None:
        self.replica.call("CLUSTER", "FAILOVER", "TAKEOVER")

    def switch_roles(self) -> None:
        self.replica.call("CLUSTER", "FAILOVER")

    def _join(self) -> None:
        replica, primary_id = self.replica, self.primary.call("CLUSTER", "MYID")
        self._launch(replica)
        replica.call("CLUSTER", "MEET", LOOPBACK, self.primary.port, self.primary.bus_port)
        replica.until(lambda: replica.call("CLUSTER", "REPLICATE", primary_id), "it has not joined")

    def _launch(self, node: Node, *options: str) -> None:
        super()._launch(
            node,
            "--cluster-enabled",
            "yes",
            "--cluster-port",
            str(node.bus_port),
            "--cluster-announce-ip",
            LOOPBACK,
        )


class Reference(ValkeyCluster):
    """MemoryDB: the reference implementation, with its transaction log."""

    def __init__(self, folder: Path, ports: PortReservations) -> None:
        super().__init__(folder, ports)
        self._azs = {f"az{n}": ports.take() for n in (1, 2, 3)}
        self._log: list[Daemon] = []

    def start(self) -> None:
        for name, port in self._azs.items():
            self._log.append(self._run("az", name, port, next(self._folders), "--create"))
        self._launch(self.primary)
        self.primary.until_primary()
        self.add_replica()

    def stop_replication(self) -> None:
        raise NotImplementedError("the reference loses no writes")

    def drain(self) -> None:
        """The log already has every acknowledged write."""

    def promote(self) -> None:
        """The replica is elected when the lease has expired."""

    def switch_roles(self) -> None:
        Valkey.switch_roles(self)

    def close(self) -> None:
        super().close()
        for process in self._log:
            process.stop()

    def _join(self) -> None:
        self._launch(self.replica)

    def _launch(self, node: Node, *options: str) -> None:
        folder = next(self._folders)
        # With a short lease, a busy machine would cause failovers that nobody requested.
        node.process = self._run(
            "node",
            folder.name,
            node.port,
            folder,
            "--acl-file",
            str(self._acl),
            "--node",
            f"{folder.name}={LOOPBACK}:{node.port}",
            "--option",
            "restricted-commands=1",
            "--option",
            "lease-ms=5000",
            "--option",
            "backoff-ms=7600",
        )

    def _run(self, role: str, name: str, port: int, folder: Path, *options: str) -> Daemon:
        azs = [f"--az={az}={LOOPBACK}:{az_port}" for az, az_port in self._azs.items()]
        return Daemon(
            [
                sys.executable,
                "-m",
                "targets.memorydb_py",
                role,
                "--name",
                name,
                "--listen",
                f"{LOOPBACK}:{port}",
                "--dir",
                folder,
                *azs,
                *options,
            ]
        )
