"""The sockets of a server's clients in the native core (native/resp/front.hpp), as transports.

An event loop calls Python for each read and each write, between system calls that leave the
processor's caches cold. That costs more than a command does. The front reads all sockets that are
ready in one call, answers GETs from the engine's own dict, and gives Python the other commands as
one list. It holds their replies, and sends all that a commit releases in one call.

It does so only for a connection that rests: one with nothing under way in its `Session`. For all
else it is a transport like another, so what a command means is written once.

While nothing comes but writes that wait for a batch anyway, it looks once a millisecond, as a
network card coalesces interrupts: to wake for a few costs more than they do.

Valkey as the engine behind such a front was measured, too (docs/memorydb.md): most of the time is
that of the system and of the log, which it would not save.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import harness.native._core as _core
from harness.redis.resp import Command
from targets.servers.session import Session
from targets.servers.statistics import Statistics

AVAILABLE = hasattr(_core, "Front")  # where there is epoll
DOZE_S = 0.001
REQUEST_BYTES = 16 << 10  # at most, of the commands that the core has parsed


class Replies(Protocol):
    """The core, as far as it holds replies."""

    def hold(self, socket: int, reply: bytes, position: int, /) -> None: ...

    def held(self) -> int: ...


class Shortcut(Protocol):
    """A server, as its front uses it."""

    def may_answer(self) -> bool:
        """Return whether the requests that have arrived may be answered from the data."""
        ...

    def take(self, news: Sequence[tuple[Any, Any]], replies: Replies) -> bool:
        """Handle what the core's `poll` has returned: each session's transport can `hear` it.
        Return whether all of it waits for a batch that waits for more."""
        ...


class Front:
    """`core`: has the sockets, by their numbers."""

    def __init__(
        self,
        values: dict[bytes, Any],
        expiring: dict[bytes, Any],
        dirty: dict[bytes, int],
        server: Shortcut,
        statistics: Statistics,
    ) -> None:
        """`values`, `expiring`, `dirty`: see the core."""
        self.core = core = _core.Front(values, expiring, dirty)
        self._server = server
        self._statistics = statistics
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(core.fileno(), self._wake)

    def accepting(self, factory: Callable[[], Session]) -> Callable[[], asyncio.Protocol]:
        """Return what a server of the event loop needs to hand its connections over."""
        core = self.core

        class Handing(asyncio.Protocol):
            def connection_made(self, transport: Any) -> None:
                try:
                    fd = socket.dup(transport.get_extra_info("socket").fileno())
                    Transport(core, socket.socket(fileno=fd), factory(), transport)
                finally:
                    transport.abort()

        return Handing

    def _wake(self) -> None:
        if self._poll():
            self._loop.remove_reader(self.core.fileno())
            self._loop.call_later(DOZE_S, self._doze)

    def _doze(self) -> None:
        goes_on = False
        try:
            goes_on = self._poll()
        finally:
            if goes_on:
                self._loop.call_later(DOZE_S, self._doze)
            else:
                self._loop.add_reader(self.core.fileno(), self._wake)

    def _poll(self) -> bool:
        """Handle what has come; return whether there is no hurry with what comes next."""
        news = self.core.poll(self._server.may_answer)
        gets, misses, ns, received, sent = self.core.counts()
        counted = self._statistics
        counted.input_bytes += received
        counted.output_bytes += sent
        if gets:
            counted.commands += gets
            counted.hits += gets - misses
            counted.misses += misses
            counted.by_name["GET"].add(gets, ns)
        return bool(news) and self._server.take(news, self.core) and not gets


class Transport(asyncio.Transport):
    """A socket of the front. `rest`: see the core."""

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

    def hear(self, news: bytes | Command | list[Command] | bool) -> None:
        """Pass on what the core has found, see its `poll`. That ends the rest, which the session
        may have begun again since, not knowing of the news."""
        if self._closed:
            return
        try:
            self.rest(0)
            self.recall()
            if isinstance(news, bool):
                (self._sent if news else self.abort)()
            elif not isinstance(news, bytes):
                commands = news if isinstance(news, list) else [news]
                self._session.commands_received(commands, REQUEST_BYTES)
            elif news:
                self._session.data_received(news)
            else:
                self.close()
        except Exception as e:
            self.fail(e)

    def fail(self, error: Exception) -> None:
        """End the connection for an error of its session, as an event loop does."""
        self._loop.call_exception_handler({"message": "a session failed", "exception": error})
        self.abort()

    def _sent(self) -> None:
        left = self._core.unsent(self._fd)
        if self._closing and not left:
            self.abort()
        elif self._paused and left <= self._low:
            self._paused = False
            self._session.resume_writing()

    # --- what only a front does

    def rest(self, protocol: int) -> None:
        if not self._closed:
            self._core.rest(self._fd, protocol)

    def recall(self) -> None:
        """Give the session the reply that the core holds for it."""
        held = None if self._closed else self._core.recall(self._fd)
        if held is not None:
            self._session.send(*held)

    def held_bytes(self) -> int:
        return 0 if self._closed else self._core.held_bytes(self._fd)

    def last_get_ns(self) -> int:
        return 0 if self._closed else self._core.last_get_ns(self._fd)

    # --- a transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        left = 0 if self._closed else self._core.write(self._fd, bytes(data))
        if left > self._high and not self._paused:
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
