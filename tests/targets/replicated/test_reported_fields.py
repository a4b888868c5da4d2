"""Tests servers without ROLE or fields of INFO, and the advice for Amazon MemoryDB."""

import asyncio
import shlex
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from harness.errors import NotExecuted, UsageError
from harness.inputs.credentials import Credentials
from harness.redis.client.connection import with_roles
from harness.running.building.assembly import assemble
from harness.spec import Spec
from targets.control import ControlPath
from targets.replicated.replication_state import query_replication_info
from targets.replicated.reported_fields import query_reported_fields


class Server(ControlPath):
    """Returns a fixed reply to each command, as a control path and as a client's connection."""

    def __init__(self, replies: dict[str, Any]) -> None:
        super().__init__(SimpleNamespace(simulated=False), Credentials())
        self._replies = {"INFO": "# Server\r\n", "GET": "1"} | replies

    async def calls(self, *commands: Any) -> list[Any]:
        if any(name not in self._replies for name, *_ in commands):
            raise NotExecuted("unknown command")
        return [self._replies[name] for name, *_ in commands]

    async def ask_all(self, node: str, *commands: Any, timeout_s: float = 0) -> list[Any]:
        return await self.calls(*commands)


@pytest.mark.parametrize(
    "replies",
    [
        {"INFO": "# Replication\r\nrole:slave\r\n"},
        {"ROLE": ["slave", "db", 6379, "connected", 1]},
        {"HELLO": ["server", "redis", "role", "replica", "modules", []]},
    ],
)
def test_any_command_may_report_the_role(replies: dict[str, Any]) -> None:
    server = Server(replies)
    server.role_query = asyncio.run(query_reported_fields(server, "n1")).role_query
    assert asyncio.run(query_replication_info(server, "n1")) == {"role": "slave"}
    assert asyncio.run(with_roles(server, ("GET", "k"))) == (["1"], "replica")


def test_missing_fields_are_named() -> None:
    info = "run_id:a\r\nconnected_slaves:0\r\nmaster_replid:b\r\n"
    reported = asyncio.run(query_reported_fields(Server({"INFO": info}), "n1"))
    assert reported.lacks_role
    assert reported.warnings() == [
        "the server's INFO lacks role, master_repl_offset. Not observed as a result: "
        "replication lag"
    ]


def test_memorydb_with_addresses_prints_the_command_for_the_service(tmp_path: Path) -> None:
    given = {"addresses": "db.invalid:6379", "username": "app", "tls": True, "seed": 1}
    with pytest.raises(UsageError) as refusal:
        assemble(Spec(target="memorydb", **given), tmp_path, password="secret")
    assert "secret" not in str(refusal.value)
    right = Spec(target="cluster", consistency="linearizable", **given).command()
    assert shlex.split(str(refusal.value).partition("Run: ")[2]) == shlex.split(right)
