"""A client session: requests and replies in order, each reply sent once its data are committed.

RESP replies carry no request ids, so a client matches each reply with its oldest request. A ready
reply therefore queues behind one whose data are not committed, but execution continues: waiting for
each commit before the next command would cost a pipeline a round trip per write.

A client that reads no replies can still send. Some clients read only after they have sent
everything, so refusing their input would deadlock. Their commands are queued instead.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol, cast

from harness.points import sometimes
from harness.redis.resp import Command, Error, RequestParser, encode
from targets.servers.statistics import Statistics
from targets.thresholds import SERVER_DEFAULTS, ServerThresholds

# Sessions share the event loop: in one iteration of the loop they execute commands for at most one
# time slice, `slice-ns`, together. The remaining work continues in the next iteration, first come,
# first served.
#
# Detecting the end of an iteration takes a timer, which costs a large fraction of a request's CPU
# time. So no timer is set while a slice lasts, even if it spans several iterations. Work that
# arrives after the slice has ended waits for the next iteration, in which a new slice begins.


# Executes a session's commands until its CPU time is used up, and returns whether work remains.
SessionWork = Callable[[], bool]


class SessionScheduler:
    """A round-robin scheduler for sessions. `spent_ns` is a real or simulated CPU clock."""

    def __init__(
        self, spent_ns: Callable[[], int], thresholds: ServerThresholds = SERVER_DEFAULTS
    ) -> None:
        self.thresholds = thresholds  # also those of the sessions
        self._spent_ns = spent_ns
        self._slice_end_ns = self._quantum_end_ns = 0
        self._waiting: deque[SessionWork] = deque()
        # set while the next time slice for sessions is scheduled or running
        self._timer: asyncio.TimerHandle | None = None

    def over(self) -> bool:
        """Return whether the running session must yield the CPU.

        It must when the time slice that all sessions share is used up, or when its own time quantum
        is used up and other sessions are waiting.
        """
        now = self._spent_ns()
        return now >= self._slice_end_ns or (now >= self._quantum_end_ns and bool(self._waiting))

    def run_or_enqueue(self, work: SessionWork) -> None:
        """Call `work` now, or queue it for the next iteration of the event loop.

        The work is queued if the sessions' shared time slice is used up, or if other work is
        waiting.
        """
        now = self._spent_ns()
        if self._timer is None and now < self._slice_end_ns:
            self._quantum_end_ns = now + self.thresholds.quantum_ns
            if not work():
                return
        self._waiting.append(work)
        self._schedule_next_slice()

    def _schedule_next_slice(self) -> None:
        if self._timer is None:
            # Not call_soon: in a simulation, virtual time must first advance by the CPU time that
            # was spent.
            self._timer = asyncio.get_running_loop().call_later(0, self._run_next_slice)

    def _run_next_slice(self) -> None:
        """Run the waiting sessions for one time slice; requeue those that have work left."""
        now = self._spent_ns()
        self._slice_end_ns = now + self.thresholds.slice_ns
        try:
            for _ in range(len(self._waiting)):
                self._quantum_end_ns = now + self.thresholds.quantum_ns
                work = self._waiting.popleft()
                if work():
                    self._waiting.append(work)
                now = self._spent_ns()
                if now >= self._slice_end_ns:
                    break
        finally:
            self._timer = None
            if self._waiting:
                self._schedule_next_slice()


REQUEST_BYTES_MAX = 1 << 30  # limit on unexecuted input, like client-query-buffer-limit
LIMIT_EXEMPT_BYTES = 1 << 14  # unsent bytes that are exempt from output limits, as in Redis


class Server[S](Protocol):
    """The part of a server that its sessions use.

    A position is an offset in a log or file. A reply may be sent once everything up to its position
    is committed.

    Attributes:
        committed: The last committed position.
        parked: The number of replies that are waiting for a commit.
        turns: The scheduler that shares CPU time among the sessions.
    """

    committed: int
    parked: int
    statistics: Statistics
    turns: SessionScheduler

    def over_limit(self, session: S, size: int) -> bool:
        """Return whether a client's `size` bytes of unsent replies exceed its limit."""
        ...

    def begin(self, session: S) -> None:
        """Register a session whose connection has just opened."""
        ...

    def end(self, session: S) -> None:
        """Release the state of a session whose connection has closed."""
        ...

    def handle(self, session: S, todo: deque[Command]) -> None:
        """Execute commands from the front of `todo`, and remove them.

        Stops when the session is blocked or has too many unsent replies, its time is used up, or no
        commands are left. Calls the session's `reply` or `block` once for each command.
        """
        ...

    def wait_for(self, position: int, then: Callable[[int], None]) -> None:
        """Call `then` with the committed position once it has reached `position`."""
        ...


class NativeTransport(Protocol):
    """The extra methods of a connection whose socket I/O is done in C++; see `fast_path`."""

    def rest(self, protocol: int) -> None:
        """Mark the connection as idle with RESP version `protocol`, or as busy with 0."""
        ...

    def recall(self) -> None:
        """Move a reply that awaits its commit in the C++ code, if any, to the session's queue."""
        ...

    def held_bytes(self) -> int:
        """Return the size of the reply that awaits its commit in the C++ code, or 0."""
        ...

    def last_get_ns(self) -> int:
        """Return the monotonic time at which the C++ code last served a GET, or 0."""
        ...

    def deliver_event(self, news: Any) -> None:
        """Pass received input, or a change of the socket's state, to the session."""
        ...

    def fail(self, error: Exception) -> None: ...


class Session(asyncio.Protocol):
    """A client connection. Servers subclass it to add state.

    Attributes:
        written: The log position of the client's last write.
        queued: The commands since MULTI, or None outside a transaction.
        aborted: Whether EXEC will fail.
        watched: For each watched key, whether it had already expired at WATCH.
        touched: Whether a watched key has changed.
    """

    # CPython reads attributes from `__slots__` twice as fast as from the `__dict__` of an object
    # with 30 or more attributes.
    __slots__ = (
        "_executing",
        "_input",
        "_parked",
        "_parked_bytes",
        "_pending_commands",
        "_postponed",
        "_reading",
        "_requests",
        "_scheduled",
        "_server",
        "_thresholds",
        "_unparsed_bytes",
        "_writing_paused",
        "aborted",
        "blocked",
        "closing",
        "diverted",
        "diverted_position",
        "front",
        "largest",
        "number",
        "out",
        "out_bytes",
        "protocol",
        "queued",
        "socket",
        "soft_since",
        "touched",
        "transport",
        "watched",
        "written",
    )  # fmt: skip

    def __init__(self, server: Server[Any], number: int, *, trusted: bool = True) -> None:
        """Create a session. `trusted` is true if the client need not authenticate."""
        self.number = number
        self.transport: asyncio.Transport
        self.front: NativeTransport | None = None
        self.socket = -1  # the file descriptor, if the C++ fast path owns the socket
        self.protocol = 2
        self.written = 0
        self.queued: list[Command] | None = None
        self.aborted = False
        self.watched: dict[bytes, bool] = {}
        self.touched = False
        self.closing = False
        self.blocked = False
        self.largest = 0  # upper bound on the size of any command so far
        self.out: list[bytes] = []  # encoded replies for the next socket write
        # inside EXEC, collects replies instead of sending them
        self.diverted: list[Any] | None = None
        # the log position that must be committed before the replies collected inside EXEC are sent
        self.diverted_position = 0
        self._input: deque[bytes] = deque()  # unparsed input
        self._unparsed_bytes = 0  # total size of `_input`
        self._postponed = False  # whether the session is blocked by a command that will be retried
        self._reading = True
        self._scheduled = False  # whether execution is scheduled or running
        # Whether the transport has more than `unsent-bytes` buffered.
        self._writing_paused = False
        self.out_bytes = 0  # total size of `out`
        self._parked_bytes = 0
        self.soft_since: float | None = None  # when the soft output limit was first exceeded
        self._server = server
        self._thresholds = server.turns.thresholds
        self._requests = RequestParser(trusted=trusted)
        self._pending_commands: deque[Command] = deque()
        # (position, encoded reply) pairs that wait for a commit
        self._parked: deque[tuple[int, bytes]] = deque()
        # True while commands execute; replies are then gathered and written together.
        self._executing = False

    # --- the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)  # uvloop's is not a subclass
        limit = self._thresholds.unsent_bytes
        self.transport.set_write_buffer_limits(high=limit, low=limit // 4)
        self._server.begin(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self.closing = True
        self._pending_commands.clear()
        self._input.clear()
        self._server.parked -= len(self._parked)
        self._parked.clear()
        self._parked_bytes = 0
        self._server.end(self)

    def pause_writing(self) -> None:
        self._writing_paused = True
        sometimes("a client did not read its replies")

    def resume_writing(self) -> None:
        self._writing_paused = False
        self.schedule_execution()

    def data_received(self, data: bytes) -> None:
        if self.closing:
            return
        self._server.statistics.input_bytes += len(data)
        self._input.append(data)
        self._unparsed_bytes += len(data)
        if not self._scheduled:
            self._scheduled = True
            self._server.turns.run_or_enqueue(self._execute_pending)
        if self._unparsed_bytes > self._thresholds.unparsed_bytes:
            self._pause_or_resume_reading()

    def commands_received(self, commands: list[Command], most_bytes: int) -> None:
        """Execute commands parsed by the native fast path, each of at most `most_bytes`."""
        if not self.closing:
            self.largest = max(self.largest, most_bytes)
            self._pending_commands += commands
            self.schedule_execution()

    @property
    def can_use_fast_path(self) -> bool:
        """Whether the fast paths may serve this client: it is authenticated and not in MULTI."""
        return self.queued is None and self._requests.trusted

    def update_idle_state(self) -> None:
        """Tell the C++ fast path whether the session is idle, so it may serve the next request."""
        if self.front is not None:
            busy = (
                self._pending_commands
                or self._input
                or self._parked
                or self.blocked
                or self.closing
            )
            self.front.rest(
                0 if busy or self._requests.begun or not self.can_use_fast_path else self.protocol
            )

    def _pause_or_resume_reading(self) -> None:
        """Pause reading while too much input is queued, with two exceptions.

        A client that is not reading its replies may start only after it has sent everything. A
        client in a blocking command may disconnect, which only a read detects.
        """
        if self._unparsed_bytes > REQUEST_BYTES_MAX:
            self.abort()
        reading = self._unparsed_bytes <= self._thresholds.unparsed_bytes or self.is_output_full
        reading = reading or (self.blocked and not self._postponed)
        if reading != self._reading and not self.closing:
            self._reading = reading
            if reading:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    @property
    def unsent_bytes(self) -> int:
        """The bytes of replies that are buffered or waiting for a commit."""
        held = 0 if self.front is None else self.front.held_bytes()
        return self.transport.get_write_buffer_size() + self._parked_bytes + self.out_bytes + held

    @property
    def is_output_full(self) -> bool:
        """Whether so many replies are unsent that further commands must wait."""
        return (
            self._writing_paused
            or self.out_bytes >= self._thresholds.reply_batch_bytes
            or self._parked_bytes > self._thresholds.unsent_bytes
        )

    def schedule_execution(self) -> None:
        """Schedule the execution of pending input."""
        if not self._scheduled and (self._pending_commands or self._input):
            self._scheduled = True
            self._server.turns.run_or_enqueue(self._execute_pending)

    def _execute_pending(self) -> bool:
        """Execute commands until the session must yield; return whether more are ready."""
        server, todo = self._server, self._pending_commands
        more, self._executing = False, True
        try:
            while not (
                self.blocked
                or self.closing
                or self._writing_paused
                or self._parked_bytes > self._thresholds.unsent_bytes
            ):
                if todo or self._parse_next_input():
                    server.handle(self, todo)
                    if self.out:
                        self._flush_output()
                if not (todo or self._input):
                    break
                if server.turns.over():
                    more = True
                    break
        finally:
            self._executing, self._scheduled = False, more
        if not self._reading:
            self._pause_or_resume_reading()
        if self.front is not None:
            self.update_idle_state()
        return more

    def _parse_next_input(self) -> bool:
        """Parse the next piece of input; return whether there are commands."""
        requests, data = self._requests, self._input.popleft()
        size = len(data)
        self._unparsed_bytes -= size
        size += requests.buffered
        if size > self.largest:
            self.largest = size
            if size > REQUEST_BYTES_MAX:
                self.abort()
                return False
        commands = requests.feed(data)
        if requests.error is not None:
            if commands:
                self._input.appendleft(b"")  # report the error after these commands' replies
            else:
                self.reply(Error(f"ERR Protocol error: {requests.error}"))
                self.close()
        self._pending_commands += commands
        return bool(commands)

    def _flush_output(self) -> None:
        """Write the replies gathered in `out` to the transport."""
        if not self.out:
            return
        data = b"".join(self.out)
        self.out.clear()
        self.out_bytes = 0
        self._server.statistics.output_bytes += len(data)
        transport = self.transport
        if not transport.is_closing():
            transport.write(data)
            if transport.get_write_buffer_size() > LIMIT_EXEMPT_BYTES:
                self.enforce_output_limit()

    def enforce_output_limit(self) -> None:
        """Disconnect the client if it exceeds its output buffer limit."""
        if self._server.over_limit(self, self.unsent_bytes):
            self.abort()

    # --- replies

    def reply(self, reply: Any, position: int = 0) -> None:
        """Send a reply after all earlier replies, once the log is committed up to `position`."""
        if isinstance(reply, Error):
            self._server.statistics.error(reply)
        if self.diverted is not None:
            self.diverted.append(reply)
            self.diverted_position = max(self.diverted_position, position)
        else:
            self.send(encode(reply, self.protocol), position)

    def capture_reply(self, run: Callable[..., None], server: object, command: Command) -> Any:
        """Run a command that the server implements itself inside EXEC; return its reply unsent."""
        replies: list[Any] = []
        self.diverted = replies
        try:
            run(server, self, command)
        finally:
            self.diverted = None
        return replies[0] if replies else None

    def send(self, data: bytes, position: int = 0) -> None:
        """Send an encoded reply, in order, once the log is committed up to `position`."""
        parked, server = self._parked, self._server
        if position <= server.committed and not parked:
            self.out.append(data)
            self.out_bytes += len(data)
            if not self._executing:
                self._flush_output()
            return
        if parked:
            # Replies must stay in order, so each waits for at least the log position of its
            # predecessor.
            parked.append((max(position, parked[-1][0]), data))
        else:
            parked.append((position, data))
            server.wait_for(position, self._release_committed_replies)
        server.parked += 1
        self._parked_bytes += len(data)
        if not self._executing:
            self.enforce_output_limit()

    def _release_committed_replies(self, position: int) -> None:
        """Send the replies that were waiting for the log to be committed up to `position`."""
        parked, count, size = self._parked, 0, 0
        while parked and parked[0][0] <= position:
            data = parked.popleft()[1]
            self.out.append(data)
            count += 1
            size += len(data)
        self.out_bytes += size
        self._parked_bytes -= size
        self._server.parked -= count
        if not self._executing:
            self._flush_output()
            self.schedule_execution()
        if parked:
            self._server.wait_for(parked[0][0], self._release_committed_replies)
        elif self.closing:
            self.transport.close()
        elif self.front is not None and not self._executing:
            self.update_idle_state()

    @property
    def parked(self) -> int:
        """The number of replies that wait for a commit, here or in the native fast path."""
        return len(self._parked) + (self.front is not None and self.front.held_bytes() > 0)

    @property
    def postponed(self) -> bool:
        """Whether the session is blocked by a command that will be retried."""
        return self._postponed

    @property
    def unexecuted_bytes(self) -> int:
        """The number of received bytes that have not been parsed into commands yet."""
        return self._unparsed_bytes + self._requests.buffered

    def block(self) -> None:
        """Execute no more commands until `unblock`."""
        self.blocked = True

    def postpone(self, command: Command) -> None:
        """Execute a command later, when the session is unblocked."""
        self._pending_commands.appendleft(command)
        self._postponed = True
        self.block()

    def unblock(self) -> None:
        """Resume executing the commands that arrived while the session was blocked.

        They run from the event loop, not within the caller, because sessions may unblock each other
        in long chains.
        """
        self.blocked = self._postponed = False
        asyncio.get_running_loop().call_soon(self.schedule_execution)

    def close(self) -> None:
        """Execute no more commands, and close the connection after the pending replies."""
        self.closing = True
        self._pending_commands.clear()
        if not self._parked:
            self._executing = False
            self._flush_output()
            self.transport.close()

    def abort(self) -> None:
        """Close the connection at once: the outcome of unanswered commands is unknown."""
        self.closing = True
        self._pending_commands.clear()
        self._input.clear()
        self.out.clear()
        self.transport.abort()
