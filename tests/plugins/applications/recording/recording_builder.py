"""Builds recording files (`traffic.bin`) from requests and replies that a test specifies."""

from harness.plugins.applications.models.recorded import RecordedCommands
from harness.plugins.applications.recording import frames
from harness.plugins.applications.recording.frames import Frame
from harness.plugins.applications.recording.operations import operations
from harness.redis.command_table import COMMANDS, CommandFacts, CommandTable, KeySpec
from harness.redis.resp import pack

MS = 1_000_000


class Tape:
    """Writes a recording file, as the recorder would for an application and its servers.

    Attributes:
        step: The interval between consecutive frames (records of the file), in ns.
        time: The time of the last frame, in ns. A test may set it to skip ahead.
    """

    def __init__(self, path, step=MS):
        self.path = path
        self.step = step
        self.time = 0
        self._reply_counts = {}

    def add(self, kind, connection, data=b""):
        """Advance the time by `step`, and append one record (frame) to the recording file."""
        self.time += self.step
        with self.path.open("ab") as file:
            frames.write(file, Frame(kind, connection, self.time, data))

    def open(self, connection=1, node="n1"):
        self.add(frames.OPENED, connection, node.encode())

    def request(self, line, connection=1):
        """Record a request, given as a list of arguments or as a space-separated string."""
        arguments = line if isinstance(line, list) else line.split(" ")
        arguments = [each if isinstance(each, bytes) else each.encode() for each in arguments]
        self.add(frames.REQUEST, connection, pack(arguments))

    def reply(self, data, connection=1, *, delivered=True):
        """Record a reply from the server and, if `delivered`, its delivery to the application."""
        self.add(frames.REPLY, connection, data)
        self._reply_counts[connection] = self._reply_counts.get(connection, 0) + 1
        if delivered:
            with self.path.open("ab") as file:
                frames.write(
                    file,
                    frames.delivery_frame(connection, self.time, self._reply_counts[connection]),
                )

    def exchange(self, line, reply=b"+OK\r\n", connection=1):
        """Record a request and then its reply."""
        self.request(line, connection)
        self.reply(reply, connection)

    def close(self, connection=1, by=frames.BY_APPLICATION):
        self.add(frames.CLOSED, connection, by)

    def recording(self, server=None, **options):
        """Convert the frames written so far to a `Recording` with history operations."""
        server = server or model_with_json_module()
        return operations(self.path, since=lambda time: time, ahead_ms=0, server=server, **options)

    def pairs(self):
        """Return (type, f, key group, arguments, reply) per operation, in invocation order.

        A key group identifies the keys that are checked together.
        """
        from harness.history.operations import History

        ops = list(self.recording().operations)
        assert ops == sorted(ops, key=lambda op: op.time)
        found = []
        for p in History(ops).pairs():
            group, (arguments, reply, *_) = p.done.value
            found.append((p.type, p.invoke.f, group, arguments, reply))
        return found


def model_with_json_module():
    """Return the model of a server whose reply to COMMAND lists two JSON commands."""
    model, write = RecordedCommands(), CommandFacts(frozenset({"write"}), (KeySpec(),))
    model.command_table = CommandTable(COMMANDS | {"JSON.SET": write, "JSON.MERGE": write})
    return model


def bulk(text):
    """Encode bytes as a RESP bulk string."""
    return b"$%d\r\n%s\r\n" % (len(text), text)
