"""A TCP server whose replies a test chooses, for tests of the harness's own clients."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

import hiredis

from harness.host import Address
from tests.support.conditions import wait_until_async


@contextlib.asynccontextmanager
async def fake_server(reply_to: Callable[[list[bytes]], bytes]) -> AsyncIterator[Address]:
    """Run a server that echoes PING and ECHO, and replies to other commands with `reply_to`."""
    writers: list[asyncio.StreamWriter] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        commands = hiredis.Reader()
        writers.append(writer)
        with contextlib.closing(writer):
            while data := await reader.read(65536):
                commands.feed(data)
                while command := commands.gets():
                    echoes = command[0] in (b"PING", b"ECHO")
                    writer.write(b"+%s\r\n" % command[-1] if echoes else reply_to(command))

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()
        await wait_until_async(lambda: all(writer.is_closing() for writer in writers))
