"""One end of a simulated TCP connection: an asyncio transport.

Written bytes count as unsent until the peer has read them, as with a real socket whose buffers are
full. Without that backpressure, the simulation could not expose a server that mishandles slow
clients. Closing with unread data resets the connection, as Linux does.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections import deque
from collections.abc import Callable, Iterable
from contextvars import Context
from typing import Any, Literal, Protocol

from harness.native._core import Callback
from harness.simulation.link import Link
from harness.simulation.loop import SimulatedLoop
from harness.simulation.process import Process

Kind = Literal["data", "fin", "rst"]
KEEPALIVE_OFF = (0, 0, 0)


class Wire(Protocol):
    """The network interface that a transport uses."""

    loop: SimulatedLoop

    def send(self, end: Transport, kind: Kind, data: bytes) -> None: ...

    def consumed(self, end: Transport, size: int) -> None:
        """Acknowledge `size` bytes that the process at `end` has read."""
        ...

    def when_acknowledged(self, end: Transport) -> None:
        """Wake a writer that flow control has paused, when the last ACK in flight arrives."""
        ...

    def keep_alive(self, end: Transport) -> None:
        """Start keep-alive probes."""
        ...

    def forget_held(self, end: Transport) -> int:
        """Drop the segments that a partition holds back at `end`; return their size in bytes."""
        ...


class FakeSocket:
    """Stands in for a transport's socket. It stores options, of which only keep-alive works."""

    family, type, proto = socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._options: dict[tuple[int, int], Any] = {}

    def setsockopt(self, level: int, option: int, value: Any) -> None:
        self._options[level, option] = value
        if (level, option) == (socket.SOL_SOCKET, socket.SO_KEEPALIVE) and value:
            self._transport.network.keep_alive(self._transport)

    def getsockopt(self, level: int, option: int) -> Any:
        return self._options.get((level, option), 0)

    def keepalive(self) -> tuple[int, int, int]:
        """Return (idle seconds, seconds between probes, number of probes), or zeros if disabled.

        Options that are not set have Linux's defaults.
        """
        if not self._options.get((socket.SOL_SOCKET, socket.SO_KEEPALIVE)):
            return KEEPALIVE_OFF
        names = (("TCP_KEEPIDLE", 7200), ("TCP_KEEPINTVL", 75), ("TCP_KEEPCNT", 9))
        idle, interval, count = (
            int(self._options.get((socket.IPPROTO_TCP, getattr(socket, name, -1)), default))
            for name, default in names
        )
        return idle, interval, count

    def getpeername(self) -> Any:
        return self._transport.get_extra_info("peername")

    def getsockname(self) -> Any:
        return self._transport.get_extra_info("sockname")

    def fileno(self) -> int:
        return -1


class Transport(asyncio.Transport):
    """One end of a simulated TCP connection.

    Attributes:
        process: The process that owns this end; None for the harness's clients.
    """

    def __init__(
        self,
        network: Wire,
        number: int,
        process: Process | None,
        link: Link,
        addresses: tuple[Any, Any],
        context: Context,
    ) -> None:
        """Create an open connection end.

        Args:
            link: The link to the peer.
            addresses: The local address and the peer's address.
        """
        super().__init__()
        self.network = network
        self.number = number
        self.process = process
        self.link = link
        self.context = context
        self.peer: Transport
        self.protocol: Any = None
        self.gone = False  # whether the kernel has closed this end
        self.last_arrival_ns = 0  # arrival time of the last segment sent; keeps segments in order
        self.unsent = 0  # the number of segments that wait until the sender's simulated CPU is free
        self.held: list[tuple[Kind, bytes]] = []  # segments held back by a partition
        self.acks_held = 0  # bytes whose acknowledgement is held back by a partition
        # acknowledgements in flight: (arrival time, bytes)
        self.acks: deque[tuple[int, int]] = deque()
        self.silent_since: int | None = None  # when the retransmission timer started
        self.failed_probes = 0
        self._unread: list[tuple[Kind, bytes]] = []
        self._inflight = 0
        self._high, self._low = 65536, 16384
        self._reading = True
        self._closing = False
        self._eof_sent = False
        self.paused = False  # whether writing is paused until the peer acknowledges more
        self._socket = FakeSocket(self)
        self._info = {"sockname": addresses[0], "peername": addresses[1], "socket": self._socket}

    # --- asyncio.Transport

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._info.get(name, default)

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_protocol(self) -> Any:
        return self.protocol

    def is_closing(self) -> bool:
        return self._closing

    def is_reading(self) -> bool:
        return self._reading and not self._closing

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        unread, self._unread = self._unread, []
        for kind, data in unread:
            self.receive_segment(kind, data)

    def write(self, data: Any) -> None:
        if type(data) is not bytes:
            if not isinstance(data, bytearray | memoryview):
                raise TypeError(f"data must be bytes-like, not {type(data).__name__}")
            data = bytes(data)
        if self._eof_sent:
            raise RuntimeError("Cannot call write() after write_eof()")
        if self._closing or not data:
            return
        self._inflight += len(data)
        self.network.send(self, "data", data)
        if self._inflight > self._high and not self.paused:
            self.settle_acks()
            if self._inflight > self._high:
                self.paused = True
                self.protocol.pause_writing()
                self.network.when_acknowledged(self)

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if not self._eof_sent and not self._closing:
            self._eof_sent = True
            self.network.send(self, "fin", b"")

    def get_write_buffer_size(self) -> int:
        self.settle_acks()
        return self._inflight

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = high if high is not None else 65536 if low is None else 4 * low
        self._low = low if low is not None else self._high // 4

    def close(self) -> None:
        if self._closing:
            return
        if self._unread:  # Linux resets a connection that is closed with unread data
            self.network.send(self, "rst", b"")
        elif not self._eof_sent:
            self.network.send(self, "fin", b"")
        self._close_end(None)

    def abort(self) -> None:
        if not self._closing:
            self.network.send(self, "rst", b"")
            self._close_end(None)

    # --- the kernel

    def receive_segment(self, kind: Kind, data: bytes) -> None:
        """Handle a segment that has arrived. Runs in the context of the owning process."""
        if self._closing:
            if kind == "data" and not self.peer.gone:
                self.network.send(self, "rst", b"")
            return
        if kind == "rst":
            self.fail(ConnectionResetError(errno.ECONNRESET, "Connection reset by peer"))
        elif not self._reading:
            self._unread.append((kind, data))
        elif kind == "fin":
            try:
                if not self.protocol.eof_received():
                    self.close()
            except Exception as e:
                self._raised(self.protocol.eof_received, e)
        else:
            self.network.consumed(self, len(data))
            try:
                self.protocol.data_received(data)
            except Exception as e:
                self._raised(self.protocol.data_received, e)

    def fail(self, error: OSError) -> None:
        """End the connection with an error, unless it is closing."""
        if not self._closing:
            self._close_end(error)

    def settle_acks(self) -> None:
        """Process the acknowledgements that have arrived by now."""
        now = self.network.loop.events.now
        while self.acks and self.acks[0][0] <= now:
            self._inflight -= self.acks.popleft()[1]

    def resume_writing_data(self) -> None:
        """Resume the protocol's writing if enough bytes were acknowledged.

        Runs in the context of the owning process.
        """
        self.settle_acks()
        if self.paused and not self._closing and self._inflight <= self._low:
            self.paused = False
            self.protocol.resume_writing()

    def _raised(self, call: Callable[..., Any], error: Exception) -> None:
        """Report an error of the protocol and abort the connection, as asyncio does."""
        self.network.loop.call_exception_handler(
            {
                "message": f"{call.__qualname__} failed",
                "exception": error,
                "transport": self,
                "protocol": self.protocol,
            }
        )
        self.abort()

    def _close_end(self, error: OSError | None) -> None:
        self._closing = True
        self.gone = True
        self._unread.clear()
        if error is not None:
            self.network.forget_held(self)
        if self.process is not None:
            self.process.connections.pop(self.number, None)
        loop = self.network.loop
        if self.protocol is not None:
            loop.events.deliver(
                self.process,
                Callback(self.protocol.connection_lost, (error,), self.context),
            )

    def mark_dead(self) -> None:
        """Mark this end closed without calling its protocol, because its process is dead."""
        self._closing = True
        self.gone = True


def timed_out() -> OSError:
    return TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT))
