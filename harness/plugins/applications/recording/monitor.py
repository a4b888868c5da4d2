"""Matches a server's MONITOR output to the recorded commands.

MONITOR reveals two things that replies do not: when each command was executed, and which commands a
script executed (its *trace*). The time is only a hint, which is used if it lies between request and
reply. A trace is evidence, so it is used only if arguments, order and time all match, and if the
output is known to be complete past the script: a killed server may not have sent its last lines.

For example, the following output gives the EVALSHA from port 5000 the trace `INCR n`. The third
line shows that the script has ended.

    +1700000000.000100 [0 127.0.0.1:5000] "EVALSHA" "9a0f..." "1" "n"
    +1700000000.000110 [0 lua] "INCR" "n"
    +1700000000.000300 [0 127.0.0.1:5001] "GET" "n"
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import IO, Final, NamedTuple

from harness.plugins.applications.recording.reply_matching import Exchange, Trace
from harness.redis.resp import Command, unpack

# A marker in the stored output: the MONITOR connection broke here, so lines may be missing.
GAP: Final = b"\r\n+gap\r\n"
# A marker in the stored MONITOR output: the server closed the connection, and its output ended
# between two commands.
CLOSED: Final = b"+closed\r\n"
CHUNK_BYTES: Final = 1 << 15
END_NS: Final = 1 << 62  # a time later than any MONITOR timestamp
# Tolerance for comparing times, because MONITOR truncates its timestamps to microseconds.
RESOLUTION_NS: Final = 2_000
# Matches one line of MONITOR output. The groups are the time, a command that a script executed, the
# client's port, the arguments (only of a script call, PING or INFO), and the marker GAP or CLOSED.
# The literal prefix makes the search for the next line fast.
_MONITOR_LINE: Final = re.compile(
    rb"\n\+(?:(\d++\.\d++) \[\d++ (?:lua\] ([^\r]*)|[^ ]*:(\d++)\] "
    rb'((?i:"(?:eval|fcall|ping"|info")[^\r]*))?|)|(gap|closed))'
)
# Matches a client's command, also in the reference MemoryDB's lines without a time. The groups are
# the client's port or socket file, the command's name, and the start of its first argument.
_CLIENT_COMMAND: Final = re.compile(
    rb"\n\+[^ \r]++ \[\d++ (?:\[[^\]]*+\]|[^ :]++):([^\]]++)\] "
    rb'"(?!INFO"|PING")([^"]*+)"(?: "([^"]{,200}))?'
)
# Matches only the end of such a command's address, which is almost twice as fast.
_ADDRESS_END: Final = re.compile(rb'\] "(?!INFO"|PING")(?<! lua...)(?<=(.....)...)')


class ClockJump(NamedTuple):
    """A step of the wall clock, from which MONITOR takes its timestamps.

    Attributes:
        seen_ns: A time of the recorder's clock shortly after the step.
        offset_ns: How far the wall clock is then ahead of the recorder's clock.
    """

    seen_ns: int
    offset_ns: int


class Restart(NamedTuple):
    """An interval of the recorder's clock in which a new process ran without MONITOR.

    Attributes:
        info: The process's reply to INFO at the end, which counts the commands so far.
    """

    node: str
    since_ns: int
    until_ns: int
    info: str


class _ScriptCall:
    """A script call as MONITOR showed it.

    Attributes:
        arguments: The call, in MONITOR's quoted format.
        commands: The commands that the script executed, in the same format.
        ended: Whether the output shows that the script has ended.
        continued_ns: The time until which the output after the call is known to have no gap.
    """

    def __init__(self, arguments: bytes, time_ns: int, gap_free_until: list[int]) -> None:
        self.arguments = arguments
        self.time_ns = time_ns
        self.commands: list[bytes] = []
        self.ended = False
        self._gap_free_until = gap_free_until

    @property
    def continued_ns(self) -> int:
        """The time until which no MONITOR output after this call is missing."""
        return self._gap_free_until[0]


class _UnmatchedLines(NamedTuple):
    """The MONITOR lines of one connection that are not yet matched with a recorded command."""

    times: deque[int]
    scripts: deque[_ScriptCall]


class _MonitorOutput:
    """The MONITOR output of one node, parsed lazily as the recording is read.

    Attributes:
        clients: The unmatched lines of each connection, by source port.
        has_traces: False if the server's output does not allow commands to be attributed to
            scripts.
        read_ns: The time up to which the output has been parsed.
    """

    def __init__(self, file: IO[bytes], offset_ns: int, jumps: Iterable[ClockJump]) -> None:
        file.seek(0)
        self.clients: dict[bytes, _UnmatchedLines] = {}
        self.followed: set[bytes] = set()  # the ports of open recorded connections
        self.has_traces = True
        self.read_ns = -1
        self._file, self._offset_ns = file, offset_ns
        self._jumps, self._wall_ns = deque(jumps), 0
        self._partial_line = b""
        # The time of the latest line since MONITOR output was last lost. It is in a list so that
        # script calls can share it and see later updates.
        self._gap_free_until = [-1]
        self._script: _ScriptCall | None = None

    def client(self, port: bytes) -> _UnmatchedLines:
        client = self.clients.get(port)
        if client is None:
            client = self.clients[port] = _UnmatchedLines(deque(), deque())
        return client

    def read_past(self, time_ns: int) -> None:
        """Parse the output until it has passed `time_ns`, or to its end."""
        while self.read_ns <= time_ns:
            self._read_chunk(time_ns)

    def read_rest(self, script: _ScriptCall, now_ns: int) -> None:
        """Read the MONITOR output until the script ends or the output breaks off."""
        while script is self._script and self.read_ns < END_NS:
            self._read_chunk(now_ns)

    def _read_chunk(self, now_ns: int) -> None:
        self._drop_unrecorded_clients(now_ns)
        more = self._file.read(max(CHUNK_BYTES, len(self._partial_line)))
        if not more:
            self.read_ns = END_NS
            return
        lines, _, self._partial_line = (self._partial_line + more).rpartition(b"\n")
        self._parse_lines(b"\n" + lines)

    def _drop_unrecorded_clients(self, time_ns: int) -> None:
        """Forget the past lines of replication links and of the harness's own connections."""
        for port in self.clients.keys() - self.followed:
            times = self.clients[port].times
            if not times or times[-1] < time_ns:
                del self.clients[port]

    def _offset_at(self, wall_ns: int) -> int:
        """Return the clock offset for the next line, after any jump that its timestamp shows."""
        went_back, self._wall_ns = wall_ns < self._wall_ns, wall_ns
        while self._jumps and (went_back or wall_ns - self._offset_ns > self._jumps[0].seen_ns):
            self._offset_ns, went_back = self._jumps.popleft().offset_ns, False
        return self._offset_ns

    def _parse_lines(self, lines: bytes) -> None:
        clients, offset_ns, time_ns = self.clients, self._offset_ns, self.read_ns
        for seconds, script_command, port, arguments, marker in _MONITOR_LINE.findall(lines):
            if marker:
                if self._script is not None:
                    self._script.ended = marker == b"closed"
                self._gap_free_until, self._script = [-1], None
                continue
            wall_ns = int(float(seconds) * 1e9)
            if self._jumps:
                offset_ns = self._offset_at(wall_ns)
            timestamp_ns = wall_ns - offset_ns
            # Commands within one microsecond have equal timestamps. Make the times strictly
            # increasing to preserve their order.
            time_ns = timestamp_ns if timestamp_ns > time_ns else time_ns + 1
            self._gap_free_until[0] = time_ns
            if script_command:
                # Some server versions show FCALL after the commands that it executed, so commands
                # cannot be attributed to their scripts.
                if self._script is None:
                    self.has_traces = False
                else:
                    self._script.commands.append(script_command)
                continue
            client = clients.get(port) or self.client(port)
            if arguments[:2] in (b'"I', b'"i'):
                arguments = b""  # usually a position probe, which matches no request
            else:
                client.times.append(time_ns)
            if self._script is None and not arguments:
                continue
            # The server may answer a PING while a script runs, so a PING does not show that the
            # script ended.
            if arguments[:2] in (b'"P', b'"p'):
                continue
            # Scripts are atomic, so any other client command shows that the running script has
            # ended.
            if self._script is not None:
                self._script.ended, self._script = True, None
            if arguments:
                self._script = _ScriptCall(arguments, time_ns, self._gap_free_until)
                client.scripts.append(self._script)
        self.read_ns = time_ns


class MonitoredConnection:
    """Finds in the MONITOR output when a connection's commands ran, and what its scripts ran."""

    def __init__(self, output: _MonitorOutput, port: bytes, opened_ns: int) -> None:
        self._output, self._port = output, port
        output.followed.add(port)
        self._times, self._scripts = output.client(port)
        # An earlier connection may have had the same port.
        while self._scripts and self._scripts[0].time_ns < opened_ns:
            self._scripts.popleft()

    def close(self) -> None:
        self._output.followed.discard(self._port)

    def executed_ns(self, exchange: Exchange) -> int:
        """Return when an answered command was probably executed, between its request and its reply.

        Each call consumes a MONITOR line, so call this once for each command, in the order of the
        connection.
        """
        returned, times = exchange.returned, self._times
        if self._output.read_ns <= returned:
            self._output.read_past(returned)
        called = exchange.called
        while exchange.name != b"INFO" and times and times[0] <= returned:
            time_ns = times.popleft()
            if time_ns >= called:
                return time_ns
        return returned

    def traces(self, exchange: Exchange, calls: Sequence[Command]) -> list[Trace] | None:
        """Return the commands that each script call in a request or transaction executed.

        Returns None if they are uncertain for any call. If the request got a reply, call this after
        `executed_ns`.
        """
        self._output.read_past(exchange.returned)
        traces = [self._take_trace(exchange, call) for call in calls]
        if not self._output.has_traces or None in traces:
            return None
        return [trace for trace in traces if trace is not None]

    def _take_trace(self, exchange: Exchange, call: Command) -> Trace | None:
        """Consume a script call's MONITOR lines; return the commands it ran, or None if unsure."""
        scripts, earliest = self._scripts, exchange.called - RESOLUTION_NS
        while scripts and unpack(scripts[0].arguments) != call:
            if scripts[0].time_ns >= earliest:
                return None
            scripts.popleft()
        if not scripts:
            return None
        # A rejected call may have no MONITOR line. A successful call consumes its line even if the
        # timestamp is out of range; otherwise clock skew could match the line with the next
        # identical call.
        in_time = earliest <= scripts[0].time_ns <= exchange.returned
        if not in_time and (exchange.reply is None or exchange.reply[:1] not in b"*~%:$+_,#=("):
            return None
        script = scripts.popleft()
        if exchange.reply is None:
            self._output.read_rest(script, exchange.returned)
        if not in_time or not (script.ended or script.continued_ns > exchange.returned):
            return None
        return [unpack(command) for command in script.commands]


class Monitor:
    """The MONITOR output of all observed nodes, for one pass over a recording."""

    def __init__(
        self,
        files: Mapping[str, IO[bytes]],
        offset_ns: int,
        jumps: Sequence[ClockJump] = (),
        restarts: Sequence[Restart] = (),
    ) -> None:
        """Prepare to read each node's output from its beginning.

        Args:
            files: The stored MONITOR output of each node.
            offset_ns: How far the wall clock is ahead of the recorder's clock at first.
            jumps: The later changes of that offset.
            restarts: The restarts of primaries, in order for each node.
        """
        self.restarts = restarts
        self._files = files
        self._outputs = {n: _MonitorOutput(file, offset_ns, jumps) for n, file in files.items()}

    def commands_of_other_ports(
        self, node: str, ports: Iterable[int]
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the name and first argument of each command that came from none of `ports`.

        This consumes the node's output, and omits INFO and PING.
        """
        file, known = self._files[node], {b"%d" % port for port in ports}
        while lines := file.read(CHUNK_BYTES) + file.readline():
            if known.issuperset(_ADDRESS_END.findall(lines)):  # ephemeral ports have five digits
                continue
            for port, name, first in _CLIENT_COMMAND.findall(b"\n" + lines):
                if port not in known:
                    yield name, first

    def connection(self, node: str, port: bytes, opened_ns: int) -> MonitoredConnection | None:
        """Start matching a recorded connection with MONITOR lines; None if its node was not
        monitored."""
        output = self._outputs.get(node)
        return None if output is None else MonitoredConnection(output, port, opened_ns)

    def earliest_unanswered_ns(self, now_ns: int) -> int:
        """Return the earliest execution time of the commands whose replies are still to come."""
        earliest = now_ns
        for output in self._outputs.values():
            if output.followed:
                output.read_past(now_ns)
                waiting = (output.clients[port].times for port in output.followed)
                earliest = min(earliest, *(times[0] for times in waiting if times), now_ns)
        return earliest
