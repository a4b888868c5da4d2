"""A fake server that records both its traffic and its MONITOR output."""

import io
import json
import random

from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.monitor import Monitor
from harness.redis.resp import Error, encode
from targets.engine.commands import COMMANDS
from targets.engine.execution import Call
from targets.engine.lua import functions
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.table import merged
from tests.plugins.applications.recording.recording_builder import MS
from tests.support.application.probed_tape import ProbedTape
from tests.support.application.recordings import check_recording


class TracingCall(Call):
    """Executes a command and appends the commands that its script calls to `trace`."""

    def run(self, command):
        if command[0] in self.denied:
            return Error("ERR ACL failure in script")
        if self.in_script:
            self.trace.append(command)
        return super().run(command)


class Server:
    """A correct server that records its commands in a traffic file and as MONITOR output.

    Attributes:
        observed: Whether the MONITOR output is available to the checker.
        denied: The names of the commands that fail with an ACL error.
        node: The primary.
        connection: The connection on which a call of the server sends its command.
    """

    def __init__(self, folder, *, observed=True, measured=False):
        self.tape = ProbedTape(folder / "traffic.bin", measured=measured)
        self.state, self.observed = State(), observed
        self._lines, self.denied = {}, ()
        self._connect(1, "n1")
        self("SET", "plain", "1")
        self("GET", "plain")

    def _connect(self, connection, node):
        self.connection, self.node, self._lines[node] = connection, node, []
        self.tape.open(connection, node)
        self.tape.add(frames.PORT, connection, b"7")

    def fail_over(self, fork, node="n2", connection=3):
        """Continue on a node with the history up to the offset `fork`. `state` is unchanged."""
        self._add_monitor_line("127.0.0.1:9", [b"PING"], MS)
        self.tape.promote(node, fork)
        self.tape.close(self.connection, frames.BY_SERVER)
        self._connect(connection, node)

    def execute_unrecorded(self, *arguments):
        """Execute a command without recording it, and return its reply and trace."""
        context = Context(self.tape.time // MS, random.Random(self.tape.time))
        call = TracingCall(self.state, merged([COMMANDS, functions.COMMANDS]), context)
        call.trace, call.denied = [], self.denied
        reply = call.run(_encode_arguments(arguments))
        if call.writes:
            self.tape.advance(self.node)
        return reply, call.trace

    def __call__(self, *arguments):
        self.tape.request(list(_encode_arguments(arguments)), self.connection)
        reply, trace = self.execute_unrecorded(*arguments)
        self._add_monitor_line("127.0.0.1:7", _encode_arguments(arguments))
        for command in trace:
            self._add_monitor_line("lua", command)
        self.tape.reply(encode(reply, 2), self.connection)
        return reply

    def execute_without_reply(self, *commands, durable):
        """Execute commands on a second connection, which closes before any reply.

        Args:
            durable: Whether the server keeps the effects of the commands.
        """
        self.tape.open(2, self.node)
        self.tape.add(frames.PORT, 2, b"8")
        for arguments in commands:
            self.tape.request(list(_encode_arguments(arguments)), 2)
        state, self.state = self.state, self.state if durable else State()
        for arguments in commands:
            self._add_monitor_line("127.0.0.1:8", _encode_arguments(arguments))
            for command in self.execute_unrecorded(*arguments)[1] if len(arguments) > 1 else ():
                self._add_monitor_line("lua", command)
        self.state = state
        self.tape.add(frames.CLOSED, 2, frames.BY_SERVER)

    def _add_monitor_line(self, origin, command, later_ns=MS // 2):
        quoted = " ".join(json.dumps(argument.decode()) for argument in command)
        time = (self.tape.time + later_ns) / 1e9
        self._lines[self.node].append(f"+{time:.6f} [0 {origin}] {quoted}\r\n".encode())

    def read_all(self, keys):
        for key in keys:
            kind = self("TYPE", key)
            self(
                *{b"set": ("SMEMBERS", key), b"list": ("LRANGE", key, 0, -1)}.get(
                    kind, ("GET", key)
                )
            )

    def monitor(self):
        self._add_monitor_line("127.0.0.1:9", [b"PING"], MS)
        output = {node: io.BytesIO(b"".join(lines)) for node, lines in self._lines.items()}
        return Monitor(output, 0) if self.observed else None

    def verdicts(self):
        found = check_recording(self.tape, monitor=self.monitor)
        return {found[name].valid for name in ("kept-writes", "linearizable", "judged-keys")}


def _encode_arguments(arguments):
    return tuple(
        argument if isinstance(argument, bytes) else str(argument).encode()
        for argument in arguments
    )
