"""The fault proxy terminates the TLS of applications, and forwards plain bytes to servers."""

import asyncio
import os
import ssl
from pathlib import Path

import pytest

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.ports import LOOPBACK
from harness.plugins.applications.proxy import BUNDLE, CA
from harness.plugins.applications.proxy.control import ApplicationControl
from tests.support.application.echo_proxy import with_application_proxy
from tests.support.environments.echo_proxy import (
    BOTH_DIRECTIONS,
    EchoServer,
    round_trip,
)

pytestmark = pytest.mark.real
PAYLOAD_BYTES = 5 << 20  # larger than all buffers on the path


async def open_tls_port(proxy: ProxyControl, folder: Path) -> int:
    """Enable TLS in the proxy, and return the port that leads to the echo server."""
    await ApplicationControl(proxy).require_tls(folder)
    return await ApplicationControl(proxy).open_application_port("c", "s", [LOOPBACK])


def test_the_server_receives_plain_bytes_and_the_client_gets_the_full_echo(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, _: int, echo: EchoServer) -> None:
        port = await open_tls_port(proxy, tmp_path)
        sent = os.urandom(PAYLOAD_BYTES)
        for file in (CA, BUNDLE):
            context = ssl.create_default_context(cafile=str(tmp_path / file))
            reader, writer = await asyncio.open_connection(LOOPBACK, port, ssl=context)
            echo.seen.clear()
            assert await round_trip(reader, writer, sent) == sent
            assert echo.seen == sent
            writer.close()
            await echo.ended.wait()
            echo.ended.clear()

    with_application_proxy(tmp_path, test)


def test_partition_blocks_tls_handshakes(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, _: int, echo: EchoServer) -> None:
        port = await open_tls_port(proxy, tmp_path)
        context = ssl.create_default_context(cafile=str(tmp_path / CA))
        await proxy.apply(BOTH_DIRECTIONS)
        opening = asyncio.create_task(asyncio.open_connection(LOOPBACK, port, ssl=context))
        assert not (await asyncio.wait([opening], timeout=0.3))[0]
        await proxy.heal()
        reader, writer = await opening
        assert await round_trip(reader, writer, b"a") == b"a"
        writer.close()

    with_application_proxy(tmp_path, test)


def test_client_without_tls_or_trusted_ca_reaches_no_server(tmp_path: Path) -> None:
    async def test(proxy: ProxyControl, _: int, echo: EchoServer) -> None:
        port = await open_tls_port(proxy, tmp_path)
        with pytest.raises(ssl.SSLCertVerificationError):
            await asyncio.open_connection(LOOPBACK, port, ssl=ssl.create_default_context())
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(b"PING\r\n")
        assert b"PONG" not in await reader.read()
        writer.close()
        assert echo.writers == []

    with_application_proxy(tmp_path, test)
