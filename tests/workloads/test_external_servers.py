"""Tests workloads on an existing server.

A run must leave no keys behind, and commands that the server's ACL denies must not count as
violations.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import Spec, pipeline
from harness.results import Run
from tests.conftest import require_server_binary
from tests.support.exploration import soak_except
from tests.support.external_servers import Servers, addresses, send_command

pytestmark = pytest.mark.real


@pytest.fixture
def port(tmp_path: Path) -> Iterator[int]:
    servers = Servers(tmp_path, require_server_binary("redis-7.0", "valkey-9.1"))
    try:
        taken = servers.ports.take()
        servers.start(taken)
        servers.wait(lambda port: send_command(port, "PING"), taken, "the server does not answer")
        yield taken
    finally:
        servers.close()


def run_on_server(folder: Path, port: int, workload: str) -> pipeline.Results:
    spec = Spec(
        environment="external",
        addresses=addresses([port]),
        nodes=1,
        workload=workload,
        seed=1,
        rate=200,
        time_limit_s=1,
    )
    return pipeline.run(spec, Run(folder / "run"))


@pytest.mark.parametrize(
    "workload", soak_except(["queue", "stream", "rw-register", "messages", "ttl"], "queue")
)
def test_run_uses_only_prefixed_keys_and_deletes_them(
    tmp_path: Path, port: int, workload: str
) -> None:
    send_command(port, "ACL", "SETUSER", "default", "resetkeys", "~harness:*")
    results = run_on_server(tmp_path, port, workload)
    assert results.valid is not False, results.why
    assert send_command(port, "KEYS", "*") == []
    assert send_command(port, "ACL", "LOG") == []


@pytest.mark.parametrize(
    ("workload", "rule"),
    [("queue", "-@transaction"), ("messages", "-@transaction"), ("rw-register", "-copy")],
)
def test_denied_commands_do_not_make_the_run_invalid(
    tmp_path: Path, port: int, workload: str, rule: str
) -> None:
    send_command(port, "ACL", "SETUSER", "default", rule)
    results = run_on_server(tmp_path, port, workload)
    assert results.valid is not False, results.why
