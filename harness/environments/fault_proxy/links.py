"""Opens the fault proxy's connections, then hands them to the C++ forwarding code."""

import asyncio
import contextlib
import socket
import struct
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from harness.environments.ports import LOOPBACK
from harness.host import Address
from harness.inputs.addresses import format_server_address, is_socket
from harness.native._core import SEGMENT_BYTES, SEND_BUFFER_BYTES, Traffic
from harness.plugins.applications.proxy.refusals import RefusalRecorder
from harness.plugins.applications.proxy.sides import AppProcess, Sides
from harness.plugins.applications.proxy.tls import TlsTerminator

BACKLOG: Final = 512
ACCEPT_RETRY_S: Final = 1.0
PROBE_TIMEOUT_S: Final = 0.25
NOT_LISTENING: Final = (ConnectionRefusedError, FileNotFoundError)  # on TCP, on a Unix socket
# From <linux/in.h>, <asm/socket.h> and <linux/sock_diag.h>.
IP_MINTTL, SO_MEMINFO = 21, 55
MEMINFO_DROPS: Final = struct.Struct("=32xI")
AddressInfo = tuple[int, int, int, str, Any]  # a result of `socket.getaddrinfo`
Pair = tuple[str, str]  # the names of the source and the destination process
AcceptHandler = Callable[[socket.socket], Awaitable[None]]


@dataclass
class Flow:
    """One direction of the traffic between two processes.

    Attributes:
        number: The flow's id in the C++ forwarding code.
        cut: Whether a partition blocks the flow.
    """

    number: int
    cut: bool = False


class Port:
    """A local port that accepts or refuses connections, and passes each one to `accepted`.

    A closed port stays bound. Otherwise another run could take it and receive this run's clients.

    Args:
        refusals: Records the connection attempts while the port is closed.
        address: A local address, and the port's number; 0 for any free port.
    """

    def __init__(
        self,
        accepted: AcceptHandler,
        refusals: RefusalRecorder | None = None,
        address: Address = (LOOPBACK, 0),
    ) -> None:
        self.host, self.number = address
        self._dropped: int | None = None  # the listener's count, while it drops attempts
        self._has_dropped = False
        self._accepted = accepted
        self._refusals = refusals
        self._listening: asyncio.Task[None] | None = None
        self._socket: socket.socket | None = None
        self._accept_tasks: set[asyncio.Future[None]] = set()

    def _bound_socket(self) -> socket.socket:
        if self._socket is None:
            sock = socket.socket()
            try:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                _limit_buffers(sock, self.host)
                sock.bind((self.host, self.number))
            except OSError:
                sock.close()
                raise
            self._socket, self.number = sock, sock.getsockname()[1]
        return self._socket

    async def open(self) -> None:
        if self._listening is None:
            listener = self._bound_socket()
            listener.listen(BACKLOG)
            listener.setblocking(False)
            self._listening = asyncio.create_task(self._listen(listener))
            if self._refusals is not None:
                self._refusals.stop()

    @property
    def is_for_applications(self) -> bool:
        """Whether the port leads to a node and is reserved for applications."""
        return self._refusals is not None and not self._refusals.shared

    @property
    def has_applications(self) -> bool:
        """Whether applications know the port, which nodes may use too."""
        return self._refusals is not None and self._refusals.has_applications

    @property
    def has_remote_clients(self) -> bool:
        return self._refusals is not None and self._refusals.remote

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
        if self._refusals is not None:
            self._refusals.has_applications = True

    def successor(self) -> Port:
        """Return a closed port with a new number that serves the same purpose."""
        port = Port(self._accepted, self._refusals and self._refusals.copy())
        port._refuse()
        return port

    def _refuse(self) -> None:
        """Bind without listening, so that the kernel refuses connections."""
        self._bound_socket()
        if self._refusals is not None:
            self._refusals.start(self.number, self.host)

    async def _listen(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                sock, _ = await loop.sock_accept(listener)
            except OSError:  # out of file descriptors
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            if self._has_dropped:  # a handshake in flight inherits the listener's setting
                set_dropping(sock, False)
            task = asyncio.ensure_future(self._accepted(sock))
            # the event loop keeps only weak references to tasks
            self._accept_tasks.add(task)
            task.add_done_callback(self._accept_tasks.discard)

    async def close(self) -> None:
        if self._listening is not None:
            self._listening.cancel()
            await asyncio.gather(self._listening, return_exceptions=True)
            self._bound_socket().close()
            self._listening = self._socket = self._dropped = None
            self._refuse()


def _limit_buffers(sock: socket.socket, host: str) -> None:
    """Limit the buffers of a loopback connection to about those of an Ethernet connection.

    They would otherwise accept many megabytes during a partition, or for a paused peer. Linux
    derives the peer's send buffer from the segment size and the receive window. Connections to
    other hosts keep their buffers, because their round trips need them.
    """
    if sys.platform == "linux" and host == LOOPBACK:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
            sock.setsockopt(socket.SOL_SOCKET, option, SEND_BUFFER_BYTES)


def set_dropping(sock: socket.socket, drop: bool) -> None:
    """Drop incoming packets by requiring a high TTL, which unlike a filter needs no privilege."""
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255 if drop else 0)


def dropped_packets(sock: socket.socket) -> int:
    counters = sock.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, MEMINFO_DROPS.size)
    return int(MEMINFO_DROPS.unpack(counters)[0])


class Link:
    """The connections that one process opens to another.

    Attributes:
        there: The flow from the connecting process to the destination.
        back: The flow in the opposite direction.
        to: The destination's address.
        on_refused: Receives the destination's name if it refuses an application's connection.
        sides: Identifies the processes of an application, and blocks those that a split separates.
    """

    def __init__(self, traffic: Traffic, there: Flow, back: Flow, to: Address) -> None:
        self._traffic = traffic
        self.there = there
        self.back = back
        self.to = to
        self.on_refused: Callable[[str], Awaitable[None]] | None = None
        self.sides: Sides | None = None
        self.origins: set[str] = set()  # local addresses of the outgoing connections
        self.recorded_ports: set[int] = set()  # the local ports of those that are recorded
        self._healed = asyncio.Event()

    async def accept(
        self, sock: socket.socket, recorded_as: str = "", secured: TlsTerminator | None = None
    ) -> None:
        """Connect an accepted socket to the destination, waiting for any partition to heal first.

        Args:
            recorded_as: The destination's process name, if the connection is to be recorded.
            secured: Terminates TLS, if the client must use it.
        """
        tcp_fd = -1
        owner = self.sides.owner_of(sock) if self.sides is not None and recorded_as else None
        if secured is not None:
            if self._is_blocked(owner, recorded_as):  # the recording would lack this attempt
                self._traffic.record_refused(recorded_as, 1)
            await self._wait_for_healing(owner, recorded_as)
            try:
                with sock.dup() as tcp_socket:
                    sock = await secured.from_program(sock)
                    tcp_fd = tcp_socket.detach()
            except OSError:  # the client rejected the certificate, or does not use TLS
                return
        flows = self.there.number, self.back.number
        pid, name = (0, "") if owner is None else (owner.pid, owner.name)
        connection = self._traffic.accept(sock.detach(), *flows, recorded_as, tcp_fd, pid, name)
        if await self._wait_for_healing(owner, recorded_as) and not self._traffic.waits(connection):
            self._traffic.reset(connection)  # the client has given up
            return
        try:
            upstream = await self._connect()
            if recorded_as and not is_socket(self.to):
                self.recorded_ports.add(upstream.getsockname()[1])
            if secured is not None:
                upstream = await secured.to_server(upstream, self.to[0])
        except OSError as e:
            # Close the port first, because the application may reconnect right after the reset.
            if recorded_as and self.on_refused is not None and isinstance(e, NOT_LISTENING):
                await self.on_refused(recorded_as)
            self._traffic.reset(connection)
        else:
            self._traffic.connect(connection, upstream.detach())

    async def _connect(self) -> socket.socket:
        upstream = await connect_socket(self.to)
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

    def _is_blocked(self, owner: AppProcess | None, server: str) -> bool:
        is_separated = self.sides is not None and self.sides.separates(owner, server)
        return self.there.cut or self.back.cut or is_separated

    async def _wait_for_healing(self, owner: AppProcess | None, server: str) -> bool:
        """Wait until no partition blocks either direction. Return whether waiting was necessary."""
        waited = False
        while self._is_blocked(owner, server):
            waited = True
            self._healed.clear()
            await self._healed.wait()
        return waited

    def notify_healed(self) -> None:
        """Wake the connections that are waiting for a partition to heal."""
        self._healed.set()


async def connect_socket(to: Address) -> socket.socket:
    """Return a socket that is connected to an address; raises `OSError`."""
    loop = asyncio.get_running_loop()
    if is_socket(to):
        resolved: Sequence[AddressInfo] = [(socket.AF_UNIX, socket.SOCK_STREAM, 0, "", to[0])]
    else:
        resolved = await _resolve_address(to)
    error = OSError(f"the host name {to[0]} does not resolve to an address")
    for family, kind, protocol, _, address in resolved:
        sock = socket.socket(family, kind, protocol)
        sock.setblocking(False)
        try:
            _limit_buffers(sock, address[0])
            await loop.sock_connect(sock, address)
        except OSError as e:
            error = e
            sock.close()
        except asyncio.CancelledError:
            sock.close()
            raise
        else:
            return sock
    raise error


async def resolve_host(host: str) -> list[str]:
    """Return the IP addresses of a host; none if its name does not resolve."""
    try:
        resolved = await _resolve_address((host, 0))
    except OSError:
        return []
    return [address[0] for *_, address in resolved]


async def _resolve_address(to: Address) -> Sequence[AddressInfo]:
    """Resolve an address. Numeric addresses need no resolver thread."""
    with contextlib.suppress(OSError):
        return socket.getaddrinfo(
            *to, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        )
    return await asyncio.get_running_loop().getaddrinfo(*to, type=socket.SOCK_STREAM)
