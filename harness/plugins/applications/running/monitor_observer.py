"""Collects the MONITOR output of the nodes while an application runs, see `recording.monitor`.

The observer connects to the nodes' admin addresses, which network faults do not affect. Unlike a
reader of the replication stream, it does not count as a replica for WAIT or min-replicas-to-write.

MONITOR's order only speeds up the search for a valid order, and never proves a violation.
"""

import contextlib
import select
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import IO, Final

from harness.errors import EnvironmentFailed
from harness.plugins.applications.recording.monitor import (
    CLOSED,
    GAP,
    RESOLUTION_NS,
    ClockJump,
    Monitor,
    Restart,
)
from harness.plugins.applications.running.bypass import run_id_of, was_always_primary
from harness.plugins.applications.running.final_read import open_authenticated_socket
from harness.redis.database import RedisDatabase
from harness.redis.info import parse_info_fields
from harness.redis.resp import pack
from harness.running.context import RunContext

# Output accumulates for this long between reads, which reduces the number of system calls.
POLL_S: Final = 0.02
RECONNECT_DELAY_S: Final = 0.05
# The longest wait for a node's observer to attach at the start, and to finish at the end.
ATTACH_TIMEOUT_S: Final = 2.0
MAX_BYTES: Final = 8 << 30  # Monitoring of a node stops once its MONITOR output exceeds this size.
RECEIVE_BYTES: Final = 1 << 20
# A server flushes its output between commands. A flush below this size is assumed to have arrived
# completely.
MAX_COMPLETE_FLUSH_BYTES: Final = 1 << 15
_HANG_UP: Final[int] = getattr(select, "POLLRDHUP", 0)  # only Linux has it
CLOCK_SAMPLES: Final = 5  # a single reading is wrong if the thread is preempted during it


class WallClock:
    """Follows the offset of the wall clock, which jumps when it is set or the machine resumes."""

    def __init__(self) -> None:
        _, self.first_offset_ns = min(self._read() for _ in range(CLOCK_SAMPLES))
        self.jumps: list[ClockJump] = []
        self._lock = threading.Lock()

    @staticmethod
    def _read() -> tuple[int, int]:
        """Return the maximum error of a reading, and the offset."""
        before, wall, after = time.monotonic_ns(), time.time_ns(), time.monotonic_ns()
        return after - before, wall - after

    def poll(self) -> None:
        with self._lock:
            error, offset = min(self._read() for _ in range(CLOCK_SAMPLES))
            known = self.jumps[-1].offset_ns if self.jumps else self.first_offset_ns
            if abs(offset - known) > error + RESOLUTION_NS:
                self.jumps.append(ClockJump(time.monotonic_ns(), offset))


class _NodeObserver(threading.Thread):
    """A thread that copies one node's MONITOR output to a file, and reconnects after a restart.

    Attributes:
        has_gap: Whether a process that was already monitored has run without MONITOR.
    """

    def __init__(
        self,
        node: str,
        connect: Callable[[], socket.socket],
        command: str,
        file: IO[bytes],
        clock: WallClock,
    ) -> None:
        super().__init__(daemon=True)
        self.attached, self.stopping = threading.Event(), threading.Event()
        self._connect, self._command, self._file = connect, command, file
        self.was_accepted = self.has_gap = False
        self._is_suspended = False
        self._server: socket.socket | None = None  # the connection that has sent MONITOR
        self._suspending = threading.Lock()  # guards the two attributes above
        self.restarts: list[Restart] = []
        self._node = node
        self._run_id = ""
        self._no_successor_ns = 0  # a time at which the node's next process was not yet listening
        self._clock = clock
        self._writing = threading.Lock()
        self._detached = False

    def run(self) -> None:
        while not self.stopping.is_set():
            attempt_ns = time.monotonic_ns()
            try:
                # CLIENT KILL closes the connection too, and the server then continues to execute.
                while not (self._is_suspended or self.stopping.is_set()) and self._monitor():
                    pass
            except ConnectionRefusedError:
                self._no_successor_ns = attempt_ns
            except OSError, EnvironmentFailed:
                pass
            # Set even after a failure, so that the start of the run does not wait for this node.
            self.attached.set()
            self.stopping.wait(RECONNECT_DELAY_S)

    def suspend(self) -> None:
        """Make the server close the connection after the output so far, and do not reconnect."""
        with self._suspending, contextlib.suppress(OSError):
            self._is_suspended = self.has_gap = True
            if self._server is not None:
                # A TLS socket's own method would stop decrypting.
                socket.socket.shutdown(self._server, socket.SHUT_WR)

    def resume(self) -> None:
        self._is_suspended = False

    def _monitor(self) -> bool:
        """Monitor the node on one connection, and return whether the node accepted MONITOR."""
        with self._connect() as server:
            with self._suspending:
                if self._is_suspended:
                    return False
                self._server = server
            try:
                return self._copy_monitor_output(server)
            finally:
                with self._suspending:
                    self._server = None

    def _copy_monitor_output(self, server: socket.socket) -> bool:
        """Send MONITOR, and copy its output until the connection ends or the observer is stopped.

        Returns whether the server accepted MONITOR.
        """
        # Commands may have run while no connection was open, so mark that output may be missing
        # here.
        self._write(GAP)
        # In one packet, so that each command is either counted or shown.
        server.sendall(pack([b"INFO", b"all"]) + pack([self._command.encode()]))
        info = _receive_text(server)
        # The server refused MONITOR, for example because of an ACL.
        if (reply := server.recv(5)) != b"+OK\r\n":
            self.has_gap |= bool(reply)
            self.stopping.wait(ATTACH_TIMEOUT_S if reply and self.attached.is_set() else 0)
            return False
        self._note_process(info)
        self.was_accepted = True
        self.attached.set()
        tail = b""  # The most recent output since the last reply to PING.
        server.settimeout(None)  # reconnecting to a paused node would leave a gap
        closing = select.poll()
        closing.register(server, _HANG_UP)
        while True:
            closing.poll(POLL_S * 1000)
            is_stopping = self.stopping.is_set()
            ping_ns = time.monotonic_ns()
            # When this PING appears in the MONITOR output, all earlier output is known to have
            # arrived.
            # Even if the server has closed the connection, its last output can still be read.
            with contextlib.suppress(ConnectionError):
                server.sendall(pack([b"PING"]))
            received = b""
            while b"+PONG\r\n" not in received and b"\n-" not in b"\n" + received:
                more = _receive(server)
                if not more and _ends_between_commands(tail):
                    self._write(CLOSED)
                if not more or not self._write(more):
                    return True
                received = received[-8:] + more
                tail = (tail + more)[-MAX_COMPLETE_FLUSH_BYTES:]
            tail = tail.rpartition(b"+PONG\r\n")[2]
            self._no_successor_ns = ping_ns
            if is_stopping:
                return True

    def _note_process(self, info: str) -> None:
        fields = parse_info_fields(info)
        previous, self._run_id = self._run_id, run_id_of(fields)
        self.has_gap |= self.was_accepted and previous == self._run_id
        if previous not in ("", self._run_id) and was_always_primary(fields):
            self.restarts.append(
                Restart(self._node, self._no_successor_ns, time.monotonic_ns(), info)
            )

    def _write(self, data: bytes) -> bool:
        """Append data to the file; return False and stop if the observer is detached or the file is
        full."""
        self._clock.poll()
        with self._writing:
            if self._detached or self._file.tell() > MAX_BYTES:
                self.has_gap |= not self._detached
                self.stopping.set()
                return False
            self._file.write(data)
            return True

    def detach(self) -> None:
        """Stop writing to the file, even if the thread still waits for a paused node."""
        self.join(ATTACH_TIMEOUT_S)
        with self._writing:
            self._detached = True


def _receive(server: socket.socket) -> bytes:
    try:
        return server.recv(RECEIVE_BYTES)
    except ConnectionError:
        return b""


def _receive_text(server: socket.socket) -> str:
    """Read a bulk string without consuming the output after it; empty for an error reply."""
    with server.makefile("rb", buffering=0) as stream:
        header, text = stream.readline(), b""
    size = int(header[1:]) + 2 if header[:1] == b"$" and header[1:-2].isdigit() else 0
    while len(text) < size and (more := server.recv(size - len(text))):
        text += more
    return text.decode("latin-1")


def _ends_between_commands(tail: bytes) -> bool:
    """Return whether the last output of a closed connection ends between two commands.

    If it does, the output shows all commands of the last script. A -BUSY reply rules that out,
    because the server sends it in the middle of a script.
    """
    return (
        len(tail) < MAX_COMPLETE_FLUSH_BYTES
        and tail[-2:] in (b"", b"\r\n")
        and b"-BUSY " not in tail
    )


class MonitorObserver:
    """Collects the MONITOR output of a run's nodes until `stop` is called."""

    def __init__(self, run: RunContext, files: dict[str, IO[bytes]]) -> None:
        self._files = files
        self._clock = WallClock()
        assert isinstance(run.target, RedisDatabase)
        command = run.target.monitor_command
        self.shows_values = bool(files) and command == "MONITOR"
        credentials = run.target.options.credentials

        def connect(node: str) -> socket.socket:
            return open_authenticated_socket(run.env.control_address(node), credentials)

        self._threads = [
            _NodeObserver(node, partial(connect, node), command, file, self._clock)
            for node, file in files.items()
        ]
        for thread in self._threads:
            thread.start()
        for thread in self._threads:
            thread.attached.wait(ATTACH_TIMEOUT_S)

    @property
    def sees_all_nodes(self) -> bool:
        return bool(self._threads) and all(thread.was_accepted for thread in self._threads)

    @property
    def nodes_with_gaps(self) -> set[str]:
        """The nodes on which MONITOR was interrupted, other than by a restart."""
        threads = zip(self._files, self._threads, strict=True)
        return {node for node, thread in threads if thread.has_gap}

    def suspend(self) -> None:
        for thread in self._threads:
            thread.suspend()

    def resume(self) -> None:
        for thread in self._threads:
            thread.resume()

    def stop(self) -> None:
        for thread in self._threads:
            thread.stopping.set()
        for thread in self._threads:
            thread.detach()

    def monitor(self) -> Monitor:
        """Return the collected output from its beginning. Call `stop` first."""
        restarts = [each for thread in self._threads for each in thread.restarts]
        return Monitor(self._files, self._clock.first_offset_ns, self._clock.jumps, restarts)


@contextlib.contextmanager
def observe_nodes(run: RunContext) -> Iterator[MonitorObserver]:
    """Collect the nodes' MONITOR output during the block, if the nodes are local processes.

    Only local processes see the recorder's source ports and share its clock. Servers that were
    already running are never monitored, because MONITOR would slow down their other users. The
    output goes to unnamed temporary files, so the application's values cannot outlive the harness.
    """
    nodes = run.env.nodes if run.spec.environment == "local" and not run.spec.addresses else ()
    if "MONITOR" in run.spec.without:
        nodes = ()
    with contextlib.ExitStack() as stack:
        files: dict[str, IO[bytes]] = {
            node: stack.enter_context(tempfile.TemporaryFile(dir=run.folder.path)) for node in nodes
        }
        observer = MonitorObserver(run, files)
        stack.callback(observer.stop)
        yield observer
