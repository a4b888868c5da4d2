"""The native fast path for client sockets (native/resp/fast_path.hpp), as asyncio transports.

An event loop calls Python for every read and write, between system calls that leave the CPU caches
cold, which costs more than the command itself. The fast path reads all ready sockets in one call,
serves GETs from the engine's own dict, and passes the other commands to Python as one list. It
holds their replies, and sends all the replies that a commit releases in one call.

It does so only for idle connections, whose `Session` has nothing in progress. For other connections
it is an ordinary transport, so command semantics are implemented only once.

While only writes arrive that must wait for the next append to the log anyway, it polls once per
millisecond, like interrupt coalescing in a network card: waking up for a few writes costs more than
executing them. Writes that arrive in bursts are read at once, because the delay would add to the
time of every commit.
"""

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import harness.native._core as _core
from harness.redis.resp import Command
from targets.servers.session import Session
from targets.servers.statistics import Statistics

AVAILABLE = hasattr(_core, "Front")  # the native fast path requires epoll
COALESCING_DELAY_S = 0.001
MAX_COALESCED_EVENTS = 12  # polls are delayed only while they find fewer events, on average
MAX_NATIVE_REQUEST_BYTES = 16 << 10  # maximum size of a command that the C++ code parses


class HeldReplies(Protocol):
    """The C++ socket code's interface for holding replies until their writes commit."""

    def hold(self, socket: int, reply: bytes, position: int, /) -> None: ...

    def held(self) -> int: ...


class FastPathHandler(Protocol):
    """The part of a server that the fast path uses."""

    def may_answer(self) -> bool:
        """Return whether the fast path may currently serve reads from the local data."""
        ...

    def handle_events(self, news: Sequence[tuple[Any, Any]], replies: HeldReplies) -> bool:
        """Handle the (session, event) pairs from one poll of the C++ socket code.

        Events that the server does not handle itself go to the transport's `deliver_event`. Returns
        whether all events were writes whose log append is still waiting for more writes.
        """
        ...


class NativeFastPath:
    """Polls the C++ code that owns the client sockets (`core`) from the event loop."""

    def __init__(
        self,
        values: dict[bytes, Any],
        expiring: dict[bytes, Any],
        dirty: dict[bytes, int],
        server: FastPathHandler,
        statistics: Statistics,
    ) -> None:
        """Create the C++ socket handler, and register it with the event loop.

        Args:
            values: The engine's data by key, with strings as bytes.
            expiring: The keys that have a TTL.
            dirty: The keys with uncommitted changes.
        """
        self.core = core = _core.Front(values, expiring, dirty)
        self._server = server
        self._events_per_poll = 0.0  # a moving average
        self._statistics = statistics
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(core.fileno(), self._on_readable)

    def protocol_factory(self, factory: Callable[[], Session]) -> Callable[[], asyncio.Protocol]:
        """Return a protocol factory that transfers accepted sockets to the C++ code."""
        core = self.core

        class SocketHandoff(asyncio.Protocol):
            def connection_made(self, transport: Any) -> None:
                try:
                    # Duplicate the descriptor, so that the connection outlives asyncio's transport.
                    fd = socket.dup(transport.get_extra_info("socket").fileno())
                    FastPathTransport(core, socket.socket(fileno=fd), factory(), transport)
                finally:
                    transport.abort()

        return SocketHandoff

    def _on_readable(self) -> None:
        if self._poll():
            self._loop.remove_reader(self.core.fileno())
            self._loop.call_later(COALESCING_DELAY_S, self._delayed_poll)

    def _delayed_poll(self) -> None:
        keep_delaying = False
        try:
            keep_delaying = self._poll()
        finally:
            if keep_delaying:
                self._loop.call_later(COALESCING_DELAY_S, self._delayed_poll)
            else:
                self._loop.add_reader(self.core.fileno(), self._on_readable)

    def _poll(self) -> bool:
        """Handle the ready sockets; return whether the next poll may be delayed."""
        events = self.core.poll(self._server.may_answer)
        gets, misses, ns, received, sent = self.core.counts()
        stats = self._statistics
        stats.input_bytes += received
        stats.output_bytes += sent
        if gets:
            stats.commands += gets
            stats.hits += gets - misses
            stats.misses += misses
            stats.by_name["GET"].add(gets, ns)
        if not events:
            return False
        self._events_per_poll += (len(events) - self._events_per_poll) / 16
        is_collecting = self._server.handle_events(events, self.core)
        return is_collecting and not gets and self._events_per_poll < MAX_COALESCED_EVENTS


class FastPathTransport(asyncio.Transport):
    """A socket owned by the C++ fast path, as an asyncio transport."""

    def __init__(
        self, core: _core.Front, own: socket.socket, session: Session, accepted: asyncio.Transport
    ) -> None:
        names = {name: accepted.get_extra_info(name) for name in ("peername", "sockname")}
        super().__init__({"socket": own, **names})
        self._core, self._socket, self._fd = core, own, own.fileno()
        self._session = session
        self._loop = asyncio.get_running_loop()
        self._closing = self._closed = self._paused = False
        self._high = self._low = 0
        own.setblocking(False)
        own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        core.add(self._fd, session)
        session.connection_made(self)
        session.front, session.socket = self, self._fd

    def deliver_event(self, news: bytes | Command | list[Command] | bool) -> None:
        """Deliver an event that the C++ code has polled from the socket to the session.

        This first marks the connection as busy, because the session may have marked it as idle
        again since the poll.

        Args:
            news: One or more parsed commands; raw bytes, which are empty at end of input; True if
                buffered output was sent; or False if the connection is broken.
        """
        if self._closed:
            return
        try:
            self.rest(0)
            self.recall()
            if isinstance(news, bool):
                (self._on_output_sent if news else self.abort)()
            elif not isinstance(news, bytes):
                commands = news if isinstance(news, list) else [news]
                self._session.commands_received(commands, MAX_NATIVE_REQUEST_BYTES)
            elif news:
                self._session.data_received(news)
            else:
                self.close()
        except Exception as e:
            self.fail(e)

    def fail(self, error: Exception) -> None:
        """Report an exception from the session and abort the connection, as asyncio does."""
        self._loop.call_exception_handler({"message": "a session failed", "exception": error})
        self.abort()

    def _on_output_sent(self) -> None:
        unsent = self._core.unsent(self._fd)
        if self._closing and not unsent:
            self.abort()
        elif self._paused and unsent <= self._low:
            self._paused = False
            self._session.resume_writing()

    # --- fast path extensions

    def rest(self, protocol: int) -> None:
        """Mark the connection as idle with RESP version `protocol`, or as busy with 0.

        The C++ code handles commands itself only on idle connections.
        """
        if not self._closed:
            self._core.rest(self._fd, protocol)

    def recall(self) -> None:
        """Move the reply that the C++ code holds, if any, into the session's reply queue."""
        held = None if self._closed else self._core.recall(self._fd)
        if held is not None:
            self._session.send(*held)

    def held_bytes(self) -> int:
        return 0 if self._closed else self._core.held_bytes(self._fd)

    def last_get_ns(self) -> int:
        return 0 if self._closed else self._core.last_get_ns(self._fd)

    # --- the asyncio.Transport interface

    def write(self, data: bytes | bytearray | memoryview) -> None:
        unsent = 0 if self._closed else self._core.write(self._fd, bytes(data))
        if unsent > self._high and not self._paused:
            self._paused = True
            self._session.pause_writing()

    def get_write_buffer_size(self) -> int:
        return 0 if self._closed else self._core.unsent(self._fd)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high, self._low = high or 0, low or 0

    def pause_reading(self) -> None:
        if not self._closing:
            self._core.read(self._fd, False)

    def resume_reading(self) -> None:
        if not self._closing:
            self._core.read(self._fd, True)

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        self.pause_reading()
        self._closing = True
        if not self.get_write_buffer_size():
            self.abort()

    def abort(self) -> None:
        if not self._closed:
            self._closing = self._closed = True
            self._core.remove(self._fd)
            self._socket.close()
            self._loop.call_soon(self._session.connection_lost, None)
