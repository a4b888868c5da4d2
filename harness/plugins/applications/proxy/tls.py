"""Terminates TLS, so that the fault proxy can forward and record plaintext.

Each TLS connection is relayed to one end of a socket pair. The proxy uses the other end.
"""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, cast

Handshake = Callable[["_RelaySide"], Awaitable[Any]]


class TlsTerminator:
    """Converts the TLS connections of applications and servers to plaintext sockets.

    Args:
        folder: Receives the CA files that applications must trust.
        servers: The context for connecting to the servers; None if they do not use TLS.
    """

    def __init__(self, folder: Path, servers: ssl.SSLContext | None = None) -> None:
        from harness.plugins.applications.proxy.certificates import (
            create_server_context,  # slow, and needed only for TLS
        )

        self._server_context = create_server_context(folder)
        self._servers = servers

    async def from_program(self, accepted: socket.socket) -> socket.socket:
        """Return a plaintext socket for an application's connection. Raises OSError."""
        loop = asyncio.get_running_loop()
        return await _plaintext_socket(
            lambda half: loop.connect_accepted_socket(
                lambda: half, accepted, ssl=self._server_context
            )
        )

    async def to_server(self, upstream: socket.socket, host: str) -> socket.socket:
        """Return a plaintext socket for a connection to a server. Raises OSError."""
        if self._servers is None:
            return upstream
        loop, context = asyncio.get_running_loop(), self._servers
        return await _plaintext_socket(
            lambda half: loop.create_connection(
                lambda: half, sock=upstream, ssl=context, server_hostname=host
            )
        )


class _RelaySide(asyncio.Protocol):
    """One side of a relay, which writes the data that it receives to the other side."""

    other: _RelaySide
    transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast is needed, because uvloop's transports do not inherit from asyncio.Transport.
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self.other.transport is not None:
            self.other.transport.write(data)

    def pause_writing(self) -> None:
        if self.other.transport is not None:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other.transport is not None:
            self.other.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        if self.other.transport is not None:
            self.other.transport.close()


async def _plaintext_socket(handshake: Handshake) -> socket.socket:
    """Return a plaintext socket for the TLS connection that `handshake` establishes."""
    loop = asyncio.get_running_loop()
    inner, outer = socket.socketpair()
    for end in (inner, outer):
        end.setblocking(False)
    plain, secured = _RelaySide(), _RelaySide()
    plain.other, secured.other = secured, plain
    await loop.connect_accepted_socket(lambda: plain, outer)
    try:
        await handshake(secured)
    except BaseException:
        inner.close()
        raise
    return inner
