"""Connects one socket of a real server to a connection of the simulated network."""

import asyncio
import errno
from collections.abc import Callable
from typing import cast

from harness.host import Address
from harness.simulation.lockstep.protocol import SOCKET_BUFFER_BYTES, Kind, encode, pack_address
from harness.simulation.transport import Transport

# The bytes that a socket may have in flight, unless a partition blocks it. Linux grows a busy
# socket's buffer to about this size.
MAX_IN_FLIGHT_BYTES = 4 * SOCKET_BUFFER_BYTES


class Connection(asyncio.Protocol):
    """Translates between the events of a simulated connection and the messages of a socket.

    Args:
        number: The socket's number in the protocol; negative if the server accepts the connection.
        post: Queues a message for the server's next turn.
    """

    def __init__(self, number: int, post: Callable[[bytes], None]) -> None:
        self.number = number
        self.transport: Transport | None = None
        self._post = post
        self._connecting: asyncio.Task[None] | None = None
        self._options: list[tuple[int, int, int]] = []  # those set before the connection exists
        self._free_bytes = SOCKET_BUFFER_BYTES  # in the socket's receive buffer
        self._overflow = b""  # received bytes that do not fit into that buffer yet

    # --- calls of the server

    def connect(self, address: Address) -> None:
        self._connecting = asyncio.create_task(self._connect(address))

    async def _connect(self, address: Address) -> None:
        try:
            await asyncio.get_running_loop().create_connection(lambda: self, *address)
        except OSError as error:
            # An address that no machine has fails like a name lookup, with a negative number.
            number = error.errno if error.errno and error.errno > 0 else errno.EHOSTUNREACH
            self._post(encode(Kind.FAILED, self.number, number))

    def set_option(self, level: int, name: int, value: int) -> None:
        if self.transport is None:
            self._options.append((level, name, value))
        else:
            self.transport.get_extra_info("socket").setsockopt(level, name, value)

    def consume(self, size: int) -> None:
        """Refill the receive buffer, after the server has read `size` bytes from it."""
        self._free_bytes += size
        if self._overflow and self.transport is not None:
            self.data_received(b"")
            if not self._overflow:
                self.transport.resume_reading()

    def note_unread_data(self, *, has_unread_data: bool) -> None:
        """Record the state of the receive buffer, which decides what peers get after a kill."""
        if self.transport is not None:
            self.transport.end.has_buffered_data = has_unread_data

    def close(self, *, has_unread_data: bool) -> None:
        if self.transport is None:
            if self._connecting is not None:
                self._connecting.cancel()
        else:
            self.note_unread_data(has_unread_data=has_unread_data or bool(self._overflow))
            self.transport.close()

    # --- events of the network

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(Transport, transport)
        self.transport.set_write_buffer_limits(MAX_IN_FLIGHT_BYTES)
        self.transport.end.is_raw_socket = True
        for option in self._options:
            self.set_option(*option)
        local = pack_address(transport.get_extra_info("sockname"))
        peer = pack_address(transport.get_extra_info("peername"))
        kind = Kind.ACCEPTED if self.number < 0 else Kind.CONNECTED
        self._post(encode(kind, self.number, local, peer))

    def data_received(self, data: bytes) -> None:
        data = self._overflow + data
        fitting, self._overflow = data[: self._free_bytes], data[self._free_bytes :]
        if fitting:
            self._free_bytes -= len(fitting)
            self._post(encode(Kind.DATA, self.number, len(fitting)) + fitting)
        if self._overflow and self.transport is not None:
            self.transport.pause_reading()

    def eof_received(self) -> bool:
        self._post(encode(Kind.END_OF_STREAM, self.number))
        return True  # the server decides when to close its side

    def connection_lost(self, error: Exception | None) -> None:
        if isinstance(error, OSError):
            self._post(encode(Kind.FAILED, self.number, error.errno or errno.ECONNRESET))

    def pause_writing(self) -> None:
        self._post(encode(Kind.WRITABLE, self.number, False))

    def resume_writing(self) -> None:
        self._post(encode(Kind.WRITABLE, self.number, True))
