"""The harness's own redis-py clients use RESP2, so they work with a server that lacks HELLO."""

import asyncio
import json
import sys
from collections.abc import Callable

import pytest

from harness.host import Address
from harness.redis import discovery
from harness.redis.client import Credentials
from harness.redis.faults import restore_config
from tests.support.redis_plugin.fake_server import fake_server


def received_commands(client: Callable[[Address], None]) -> list[list[bytes]]:
    commands = []

    def reply_to(command: list[bytes]) -> bytes:
        commands.append(command)
        # redis-py 8.2 would fall back to RESP2 after Redis's own wording, `unknown command`.
        return b"+OK\r\n" if command[0] == b"CONFIG" else b"-ERR unsupported command\r\n"

    async def main() -> None:
        async with fake_server(reply_to) as address:
            await asyncio.to_thread(client, address)

    asyncio.run(main())
    return commands


def test_a_setting_is_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    def restore(address: Address) -> None:
        request = {"host": address[0], "port": address[1], "setting": "hz", "value": "10"}
        monkeypatch.setattr(sys, "argv", ["", json.dumps(request)])
        restore_config.main()

    assert received_commands(restore)[-1] == [b"CONFIG", b"SET", b"hz", b"10"]


def test_a_member_is_probed() -> None:
    def probe(address: Address) -> None:
        with discovery._create_client(address, Credentials()) as client:
            assert client.config_set("hz", "10")

    assert b"HELLO" not in [name for name, *_ in received_commands(probe)]
