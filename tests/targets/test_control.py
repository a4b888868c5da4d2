"""Tests that errors of the harness's admin connections explain why a node is not ready."""

import asyncio
import time
from typing import Any

import pytest

from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.redis.client import Credentials
from harness.redis.resp import RequestParser, encode
from targets.control import ControlPath


class SingleNodeEnvironment:
    """An environment whose only node is always running."""

    simulated = False

    def __init__(self, address: Address) -> None:
        self._address = address

    def control_address(self, node: str) -> Address:
        return self._address

    def now(self) -> int:
        return time.monotonic_ns()

    async def state(self, node: str) -> str:
        return "running"


async def wait_for_fake_server(replies: dict[bytes, bytes]) -> None:
    """Wait for readiness of a server that sends fixed `replies` and echoes other commands."""

    class Server(asyncio.Protocol):
        def connection_made(self, transport: Any) -> None:
            self.transport, self.parser = transport, RequestParser()

        def data_received(self, data: bytes) -> None:
            for command in self.parser.feed(data):
                self.transport.write(replies.get(command[0]) or encode(command[-1]))

    async with await asyncio.get_running_loop().create_server(Server, "127.0.0.1", 0) as server:
        env: Any = SingleNodeEnvironment(server.sockets[0].getsockname())
        control = ControlPath(env, Credentials())
        await control.wait("n1", control.is_responsive, "is not ready", 0)


@pytest.mark.parametrize(
    ("replies", "reason"),
    [
        ({b"PING": b"+PONG\r\n"}, "PING .*'PONG', expected 'harness "),
        ({b"ROLE": b"-ERR unknown command\r\n"}, "ROLE: unknown command"),
        ({b"ROLE": b":7\r\n"}, "ROLE .*7, expected "),
    ],
)
def test_a_timeout_includes_the_last_error(replies: dict[bytes, bytes], reason: str) -> None:
    with pytest.raises(
        EnvironmentFailed, match=f"n1 is not ready after 0 s; last error: .*{reason}"
    ):
        asyncio.run(wait_for_fake_server(replies))
