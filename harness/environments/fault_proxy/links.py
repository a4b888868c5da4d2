"""Opens the fault proxy's connections, then hands them to the C++ forwarding code."""

import asyncio
import contextlib
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from harness.environments.ports import LOOPBACK
from harness.host import Address
from harness.inputs.addresses import is_socket
from harness.native._core import SEGMENT_BYTES, SEND_BUFFER_BYTES, Traffic

BACKLOG: Final = 512
ACCEPT_RETRY_S: Final = 1.0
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
        address: A local address, and the port's number; 0 for any free port.
    """

    def __init__(self, accepted: AcceptHandler, address: Address = (LOOPBACK, 0)) -> None:
        self.host, self.number = address
        self._accepted = accepted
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

    def successor(self) -> Port:
        """Return a closed port with a new number that serves the same purpose."""
        port = Port(self._accepted)
        port._refuse()
        return port

    def _refuse(self) -> None:
        """Bind without listening, so that the kernel refuses connections."""
        self._bound_socket()

    async def _listen(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                sock, _ = await loop.sock_accept(listener)
            except OSError:  # out of file descriptors
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            self._hand_over(sock)

    def _hand_over(self, sock: socket.socket) -> None:
        task = asyncio.ensure_future(self._accepted(sock))
        # the event loop keeps only weak references to tasks
        self._accept_tasks.add(task)
        task.add_done_callback(self._accept_tasks.discard)

    async def close(self) -> None:
        if self._listening is not None:
            self._listening.cancel()
            await asyncio.gather(self._listening, return_exceptions=True)
            self._bound_socket().close()
            self._listening = self._socket = None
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


class Link:
    """The connections that one process opens to another.

    Attributes:
        there: The flow from the connecting process to the destination.
        back: The flow in the opposite direction.
        to: The destination's address.
    """

    def __init__(self, traffic: Traffic, there: Flow, back: Flow, to: Address) -> None:
        self._traffic = traffic
        self.there = there
        self.back = back
        self.to = to
        self._healed = asyncio.Event()

    async def accept(self, sock: socket.socket) -> None:
        """Connect an accepted socket to the destination, once any partition has healed."""
        flows = self.there.number, self.back.number
        connection = self._traffic.accept(sock.detach(), *flows, "")
        await self._forward(connection, self._is_cut, self._connect)

    async def _forward(
        self,
        connection: int,
        is_blocked: Callable[[], bool],
        connect: Callable[[], Awaitable[socket.socket]],
    ) -> None:
        """Join an accepted connection to the result of `connect`, or reset it if that fails."""
        if await self._wait_for_healing(is_blocked) and not self._traffic.waits(connection):
            self._traffic.reset(connection)  # the client has given up
            return
        try:
            upstream = await connect()
        except OSError:
            self._traffic.reset(connection)
        else:
            self._traffic.connect(connection, upstream.detach())

    async def _connect(self) -> socket.socket:
        return await connect_socket(self.to)

    def _is_cut(self) -> bool:
        return self.there.cut or self.back.cut

    async def _wait_for_healing(self, is_blocked: Callable[[], bool]) -> bool:
        """Wait until no partition blocks a connection. Return whether waiting was necessary."""
        waited = False
        while is_blocked():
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
        resolved = await resolve_address(to)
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


async def resolve_address(to: Address) -> Sequence[AddressInfo]:
    """Resolve an address. Numeric addresses need no resolver thread."""
    with contextlib.suppress(OSError):
        return socket.getaddrinfo(
            *to, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        )
    return await asyncio.get_running_loop().getaddrinfo(*to, type=socket.SOCK_STREAM)
