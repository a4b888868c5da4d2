"""The outcome of pipelined commands if a server closes the connection after an error."""

import asyncio
from typing import Any

import pytest
import redis.exceptions as rx

from harness.inputs.credentials import Credentials
from harness.redis.client.connection import RedisConnection, transaction, with_role

DOWN = b"-CLUSTERDOWN The cluster is down\r\n"


async def error_after_close(replies: bytes, send_request: Any) -> Exception:
    """Return what `send_request` raises when a server sends `replies` and then disconnects."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        text = (await reader.readuntil(b"\r\n")) and await reader.read(1000)
        writer.write(b"+" + text.split(b"\r\n")[3] + b"\r\n")  # reply to the handshake's PING
        await reader.read(10_000)
        writer.write(replies)
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    connection = RedisConnection(server.sockets[0].getsockname(), Credentials(), 5.0)
    await connection.open()
    try:
        with pytest.raises(rx.RedisError) as raised:
            await send_request(connection)
    finally:
        await connection.close()
        server.close()
    return raised.value


@pytest.mark.parametrize(
    ("replies", "send_request", "definite"),
    [
        (DOWN, lambda c: with_role(c, "SET", "a", 1), True),
        (b"+OK\r\n" + DOWN, lambda c: transaction(c, ("SET", "a", 1), ("SET", "b", 1)), True),
        (b"+OK\r\n" + DOWN, lambda c: transaction(c, ("SET", "a", 1), pause_s=0.05), True),
        (DOWN, lambda c: transaction(c, ("SET", "a", 1)), False),
        (b"+OK\r\n", lambda c: with_role(c, "SET", "a", 1), False),
        (DOWN, lambda c: c.calls(("SET", "a", 1), ("SET", "b", 1)), False),
    ],
    ids=[
        "command",
        "transaction",
        "slow transaction",
        "no transaction",
        "executed",
        "two commands",
    ],
)
def test_the_error_is_definite_only_if_the_other_commands_cannot_have_written(
    replies: bytes, send_request: Any, definite: bool
) -> None:
    error = asyncio.run(error_after_close(replies, send_request))
    assert isinstance(error, rx.ClusterDownError) == definite
    assert isinstance(error, rx.ConnectionError) != definite
