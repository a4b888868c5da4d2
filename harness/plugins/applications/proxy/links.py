"""The fault proxy's ports and links for the connections of applications."""

import asyncio
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Final

from harness.environments.fault_proxy.links import AcceptHandler, Flow, Link, Port
from harness.environments.ports import LOOPBACK
from harness.host import Address
from harness.inputs.addresses import format_server_address, is_socket
from harness.native._core import Traffic
from harness.plugins.applications.proxy.refusals import RefusalRecorder
from harness.plugins.applications.proxy.sides import Sides
from harness.plugins.applications.proxy.tls import TlsTerminator

PROBE_TIMEOUT_S: Final = 0.25
NOT_LISTENING: Final = (ConnectionRefusedError, FileNotFoundError)  # on TCP, on a Unix socket
# From <linux/in.h>, <asm/socket.h> and <linux/sock_diag.h>.
IP_MINTTL, SO_MEMINFO = 21, 55
MEMINFO_DROPS: Final = struct.Struct("=32xI")


class ApplicationPort(Port):
    """A port that applications may use.

    Attributes:
        refusals: Records the connection attempts while the port is closed.
    """

    def __init__(
        self, accepted: AcceptHandler, refusals: RefusalRecorder, address: Address = (LOOPBACK, 0)
    ) -> None:
        super().__init__(accepted, address)
        self.refusals = refusals
        self._dropped: int | None = None  # the listener's count, while it drops attempts
        self._has_dropped = False

    async def open(self) -> None:
        if self._listening is None:
            await super().open()
            self.refusals.stop()

    def drop_attempts(self, drop: bool) -> int:
        """Ignore or answer connection attempts. Return the SYNs dropped since the last call."""
        if self._listening is None:
            return 0
        set_dropping(self._bound_socket(), drop)
        before, total = self._dropped, dropped_packets(self._bound_socket())
        self._dropped = total if drop else None
        self._has_dropped |= drop
        return 0 if before is None else total - before

    def expect_applications(self) -> None:
        """Note that applications know this port, so that they may try it while it is closed."""
        self.refusals.has_applications = True

    def successor(self) -> ApplicationPort:
        port = ApplicationPort(self._accepted, self.refusals.copy())
        port._refuse()
        return port

    def _refuse(self) -> None:
        self._dropped = None
        super()._refuse()
        self.refusals.start(self.number, self.host)

    def _hand_over(self, sock: socket.socket) -> None:
        if self._has_dropped:  # a handshake in flight inherits the listener's setting
            set_dropping(sock, False)
        super()._hand_over(sock)


def has_applications(port: Port) -> bool:
    """Return whether applications know a port, which nodes may use too."""
    return isinstance(port, ApplicationPort) and port.refusals.has_applications


def set_dropping(sock: socket.socket, drop: bool) -> None:
    """Drop incoming packets by requiring a high TTL, which unlike a filter needs no privilege."""
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255 if drop else 0)


def dropped_packets(sock: socket.socket) -> int:
    counters = sock.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, MEMINFO_DROPS.size)
    return int(MEMINFO_DROPS.unpack(counters)[0])


class ApplicationLink(Link):
    """A link that can also record the connections of applications.

    Args:
        on_refused: Receives the destination's name if it refuses an application's connection.
        sides: Identifies the processes of an application, and blocks those that a split separates.
    """

    def __init__(
        self,
        traffic: Traffic,
        there: Flow,
        back: Flow,
        to: Address,
        on_refused: Callable[[str], Awaitable[None]],
        sides: Sides,
    ) -> None:
        super().__init__(traffic, there, back, to)
        self._on_refused, self._sides = on_refused, sides
        self.origins: set[str] = set()  # local addresses of the outgoing connections
        self.recorded_ports: set[int] = set()  # the local ports of those that are recorded

    async def accept_application(
        self, sock: socket.socket, server: str, secured: TlsTerminator | None
    ) -> None:
        """Like `accept`, but record the connection.

        Args:
            server: The destination's process name.
            secured: Terminates TLS, if the client must use it.
        """
        tcp_fd = -1
        owner = self._sides.owner_of(sock)

        def is_blocked() -> bool:
            return self._is_cut() or self._sides.separates(owner, server)

        if secured is not None:
            if is_blocked():  # the recording would lack this attempt
                self._traffic.record_refused(server, 1)
            await self._wait_for_healing(is_blocked)
            try:
                with sock.dup() as tcp_socket:
                    sock = await secured.from_program(sock)
                    tcp_fd = tcp_socket.detach()
            except OSError:  # the client rejected the certificate, or does not use TLS
                return
        flows = self.there.number, self.back.number
        pid, name = (0, "") if owner is None else (owner.pid, owner.name)
        connection = self._traffic.accept(sock.detach(), *flows, server, tcp_fd, pid, name)
        await self._forward(connection, is_blocked, lambda: self._connect_recorded(server, secured))

    async def _connect_recorded(self, server: str, secured: TlsTerminator | None) -> socket.socket:
        try:
            upstream = await self._connect()
            if not is_socket(self.to):
                self.recorded_ports.add(upstream.getsockname()[1])
            return upstream if secured is None else await secured.to_server(upstream, self.to[0])
        except NOT_LISTENING:
            # Close the port first, because the application may reconnect right after the reset.
            await self._on_refused(server)
            raise

    async def _connect(self) -> socket.socket:
        upstream = await super()._connect()
        if not is_socket(self.to):
            self.origins.add(format_server_address(upstream.getsockname()[:2]))
        return upstream

    async def is_refused(self) -> bool:
        """Return whether the destination refuses a connection, regardless of the link's faults."""
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                (await self._connect()).close()
        except OSError as e:
            return isinstance(e, NOT_LISTENING)
        return False
