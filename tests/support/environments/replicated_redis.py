"""A Redis primary with replicas that the harness does not manage."""

import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import redis

from harness.environments.ports import LOOPBACK, PortReservations
from tests.conftest import require_server_binary
from tests.support.daemon import redis_process


class Servers:
    """Running Redis servers, with a client for each; `nodes` is the value for --nodes."""

    def __init__(self, ports: list[int]) -> None:
        self.ports = ports
        self.nodes = ",".join(f"{LOOPBACK}:{port}" for port in ports)
        self.clients = [redis.Redis(LOOPBACK, port) for port in ports]

    def roles(self) -> list[str]:
        return [client.role()[0].decode() for client in self.clients]


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    """A primary and two replicas, with the DEBUG command enabled."""
    binary = require_server_binary("redis-7.0", "valkey-9.1")
    reserved = PortReservations()
    ports = [reserved.take() for _ in range(3)]
    with contextlib.ExitStack() as stack:
        stack.callback(reserved.close)
        for i, port in enumerate(ports):
            more = ("--replicaof", LOOPBACK, str(ports[0])) if i else ()
            process = redis_process(
                binary, tmp_path / f"server{i}", port, "--enable-debug-command", "local", *more
            )
            stack.callback(process.stop)
            client = stack.enter_context(redis.Redis(LOOPBACK, port))
            process.until(partial(_replication_is_up, client), "the replica did not connect")
        started = Servers(ports)
        yield started
        for client in started.clients:
            client.close()


def _replication_is_up(client: redis.Redis) -> bool:
    role = client.role()
    return role[0] == b"master" or role[3] == b"connected"
