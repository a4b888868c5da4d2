"""Runs the fault proxy in front of an echo server."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.ports import LOOPBACK

# A grudge that blocks both directions between the client "c" and the server "s".
BOTH_DIRECTIONS = {"s": frozenset({"c"}), "c": frozenset({"s"})}


class EchoServer:
    """A server that echoes what it reads, and keeps a copy."""

    def __init__(self) -> None:
        self.seen = bytearray()
        self.ended = asyncio.Event()
        self.writers: list[asyncio.StreamWriter] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(65536):
                self.seen += data
                writer.write(data)
                await writer.drain()
        self.ended.set()
        writer.close()


ProxyScenario = Callable[[ProxyControl, int, EchoServer], Awaitable[None]]


def with_proxy(tmp_path: Path, test: ProxyScenario, module: str | None = None) -> None:
    """Run `test(proxy, port, echo)`, where `port` leads through the proxy to an echo server.

    `module` replaces the proxy's default `ProxyControl.module`.
    """

    async def main() -> None:
        echo, proxy = EchoServer(), ProxyControl(tmp_path / "proxy.log", 0)
        server = await asyncio.start_server(echo.serve, LOOPBACK, 0)
        proxy.module = module or proxy.module
        await proxy.open()
        try:
            port = await proxy.send_command(
                "link", source="c", sink="s", host=LOOPBACK, port=server.sockets[0].getsockname()[1]
            )
            async with asyncio.timeout(20):
                await test(proxy, port, echo)
        finally:
            await proxy.close()
            server.close()
            for writer in echo.writers:
                writer.close()
        assert (tmp_path / "proxy.log").read_text() == ""

    asyncio.run(main())


async def stays_silent(reader: asyncio.StreamReader, seconds: float = 0.15) -> bool:
    """Return whether nothing arrives, and the connection stays open, for `seconds`."""
    try:
        async with asyncio.timeout(seconds):
            await reader.read(1)
    except TimeoutError:
        return True
    return False


async def round_trip(reader, writer, data: bytes) -> bytes:
    writer.write(data)
    return await reader.readexactly(len(data))
