"""One end of a simulated TCP connection: an asyncio transport.

Written bytes count as unsent until the peer has read them, as with a real socket whose buffers are
full. Without that backpressure, the simulation could not expose a server that mishandles slow
clients. Closing with unread data resets the connection, as Linux does.

Data is sent, received and acknowledged in C++ (harness/native/simulation/endpoint.hpp).
"""

import asyncio
import errno
import os
import socket
from collections.abc import Callable, Iterable
from contextvars import Context
from typing import Any, Literal, Protocol

from harness.native import _core
from harness.native._core import SEND_BUFFER_BYTES, Callback
from harness.simulation.link import Link
from harness.simulation.loop import SimulatedLoop
from harness.simulation.process import Process

Segment = bytes | Literal["fin", "rst"]
KEEPALIVE_OFF = (0, 0, 0)


class Wire(Protocol):
    """The network interface that a transport uses."""

    loop: SimulatedLoop

    def hold(self, end: Endpoint, segment: Segment) -> None:
        """Hold a segment back until its link heals."""
        ...

    def split_and_queue(self, end: Endpoint, segment: Segment, later: int) -> None:
        """Transmit a segment that is too large for its link, or must wait for a throttled link."""
        ...

    def reset_in_partition(self, end: Endpoint) -> None:
        """Send a reset while a fault blocks one or both directions of the connection."""
        ...

    def receive_at_closed_end(self, end: Endpoint, segment: Segment) -> None: ...

    def report_corrupt_stream(self, end: Endpoint, position: int) -> None:
        """End the run with an error, because `end` was about to read bytes out of sequence."""
        ...

    def keep_alive(self, end: Endpoint) -> None:
        """Start keep-alive probes."""
        ...

    def truncate_held(self, end: Endpoint, limit: int) -> None:
        """Drop the data that a partition holds back at `end`, except for its first bytes."""
        ...

    def forget_held(self, end: Endpoint) -> None:
        """Drop the segments that a partition holds back at `end`."""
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
            self._transport.end.network.keep_alive(self._transport.end)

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


class Endpoint(_core.Endpoint):
    """One end of a simulated TCP connection, as the kernel sees it.

    Attributes:
        process: The process that owns this end; None for the harness's clients.
        transport: The interface that the process uses.
        has_buffered_data: Whether a real server has not yet read all data that its protocol got.
    """

    network: Wire
    process: Process | None
    link: Link
    peer: Endpoint
    held: list[Segment]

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
        super().__init__(network, network.loop.events, number, process, link, context)
        self.failed_probes = 0
        self.has_buffered_data = self.has_received_fin = False
        self.unread: list[Segment] = []
        self.low_water = self.high_water // 4
        self.transport = Transport(self, addresses)

    def close(self) -> None:
        if not self.gone:
            self.send_close()
            self._close_end(None)

    def send_close(self) -> None:
        """Send a FIN, or a reset if any data is unread, as Linux does."""
        if self.has_buffered_data or self.undelivered or any(map(size_of, self.unread)):
            self.send("rst")
        elif not self.eof_sent:
            self.send("fin")

    def abort(self) -> None:
        """Close as asyncio does, which discards its own buffer but not that of the kernel."""
        self.network.truncate_held(self, SEND_BUFFER_BYTES)
        self.close()

    def fail(self, error: OSError) -> None:
        """End the connection with an error, unless it is closed."""
        if not self.gone:
            self._close_end(error)

    def reset_error(self) -> OSError:
        """Return the error that a reset causes. After the peer's FIN, Linux reports EPIPE."""
        number = errno.EPIPE if self.has_received_fin else errno.ECONNRESET
        return OSError(number, os.strerror(number))

    def _close_end(self, error: OSError | None) -> None:
        self.gone = True
        self.unread.clear()
        if error is not None:
            self.network.forget_held(self)
        if self.process is not None:
            self.process.connections.pop(self.number, None)
        if self.protocol is not None:
            self.network.loop.events.deliver(
                self.process,
                Callback(self.protocol.connection_lost, (error,), self.context),
            )
            self.protocol = None  # as in asyncio; frees the protocol without the cycle collector

    # --- called by name from C++, in the context of the owning process

    @staticmethod
    def to_bytes(data: object) -> bytes:
        if not isinstance(data, bytearray | memoryview):
            raise TypeError(f"data must be bytes-like, not {type(data).__name__}")
        return bytes(data)

    def receive_unreadable(self, segment: Segment) -> None:
        """Handle a FIN, a reset, or data that the protocol cannot read now."""
        if self.gone:
            if isinstance(segment, bytes) and not self.peer.gone:
                self.send("rst")
        elif segment == "rst":
            self.fail(self.reset_error())
        elif not self.reading:
            self.unread.append(segment)
        else:
            self.has_received_fin = True
            eof_received = self.protocol.eof_received
            try:
                if not eof_received():
                    self.close()
            except Exception as e:
                self.protocol_raised(eof_received, e)

    def pause_writing(self) -> None:
        self.paused = True
        self.protocol.pause_writing()
        self.wake_when_acknowledged()

    def resume_writing(self) -> None:
        """Resume the protocol's writing if enough bytes were acknowledged."""
        has_room = self.unacknowledged() <= self.low_water and not self.is_buffer_full()
        if has_room and self.paused and not self.gone:
            self.paused = False
            self.protocol.resume_writing()

    def protocol_raised(self, call: Callable[..., Any], error: Exception) -> None:
        """Report an error of the protocol and abort the connection, as asyncio does."""
        self.network.loop.call_exception_handler(
            {
                "message": f"{call.__qualname__} failed",
                "exception": error,
                "transport": self.transport,
                "protocol": self.protocol,
            }
        )
        self.abort()


class Transport(asyncio.Transport):
    """The asyncio interface of an `Endpoint`, which as a native class can have no second base."""

    def __init__(self, end: Endpoint, addresses: tuple[Any, Any]) -> None:
        super().__init__(
            {"sockname": addresses[0], "peername": addresses[1], "socket": FakeSocket(self)}
        )
        self.end = end
        # These run for every message. Binding the C++ methods directly avoids a Python frame.
        self.write = end.write  # type: ignore[method-assign]
        self.is_closing = end.is_closing  # type: ignore[method-assign]

    def set_protocol(self, protocol: Any) -> None:
        self.end.protocol = protocol

    def get_protocol(self) -> Any:
        return self.end.protocol

    def is_reading(self) -> bool:
        return self.end.reading and not self.end.gone

    def pause_reading(self) -> None:
        self.end.reading = False

    def resume_reading(self) -> None:
        end = self.end
        end.reading = True
        unread, end.unread = end.unread, []
        for segment in unread:
            end.receive(segment)

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        end = self.end
        if not end.eof_sent and not end.gone:
            end.eof_sent = True
            end.send("fin")

    def get_write_buffer_size(self) -> int:
        return self.end.unacknowledged()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self.end.low_water, self.end.high_water

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self.end.high_water = high if high is not None else 65536 if low is None else 4 * low
        self.end.low_water = low if low is not None else self.end.high_water // 4

    def close(self) -> None:
        self.end.close()

    def abort(self) -> None:
        self.end.abort()


def size_of(segment: Segment) -> int:
    """Return the number of data bytes in a segment."""
    return len(segment) if isinstance(segment, bytes) else 0


def timed_out() -> OSError:
    return TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT))
