"""Connections with TLS, as plain ones that the fault proxy can copy and record.

Each gets a pair of sockets: TLS ends at one of them, and the other one has the plain bytes.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, cast

Begin = Callable[["_Half"], Awaitable[Any]]


class Secured:
    """TLS for other programs, and for the servers if they have it. `folder`: for what programs need
    to trust us. `servers`: how to speak to these; None: without TLS."""

    def __init__(self, folder: Path, servers: ssl.SSLContext | None = None) -> None:
        from harness.environments.fault_proxy.certificates import (
            certified,  # slow, and needed only for TLS
        )

        self._own = certified(folder)
        self._servers = servers

    async def from_program(self, accepted: socket.socket) -> socket.socket:
        """Return what has the plain bytes of a program's connection. Raises OSError."""
        loop = asyncio.get_running_loop()
        return await _plain(
            lambda half: loop.connect_accepted_socket(lambda: half, accepted, ssl=self._own)
        )

    async def to_server(self, dialled: socket.socket, host: str) -> socket.socket:
        """Return what has the plain bytes of a connection to a server. Raises OSError."""
        if self._servers is None:
            return dialled
        loop, context = asyncio.get_running_loop(), self._servers
        return await _plain(
            lambda half: loop.create_connection(
                lambda: half, sock=dialled, ssl=context, server_hostname=host
            )
        )


class _Half(asyncio.Protocol):
    """One of two connections; what comes from it goes to the other one."""

    other: _Half
    transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # those of uvloop are none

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


async def _plain(begin: Begin) -> socket.socket:
    """Return a socket with the plain bytes of a connection. `begin`: shakes hands on that."""
    loop = asyncio.get_running_loop()
    inner, outer = socket.socketpair()
    for end in (inner, outer):
        end.setblocking(False)
    plain, secured = _Half(), _Half()
    plain.other, secured.other = secured, plain
    await loop.connect_accepted_socket(lambda: plain, outer)
    try:
        await begin(secured)
    except BaseException:
        inner.close()
        raise
    return inner
