"""Conversations written by hand, as files of frames."""

from __future__ import annotations

from harness.redis.application.recording import frames
from harness.redis.application.recording.frames import Frame
from harness.redis.application.recording.operations import operations
from harness.redis.resp import pack
from targets.engine.models.recorded import RecordedCommands

MS = 1_000_000


class Tape:
    """A file of frames. Each frame is a `step` later than the one before."""

    def __init__(self, path, step=MS):
        self.path = path
        self.step = step
        self.time = 0
        self._replies = {}

    def add(self, kind, connection, data=b""):
        self.time += self.step
        with self.path.open("ab") as file:
            frames.write(file, Frame(kind, connection, self.time, data))

    def open(self, connection=1, node="n1"):
        self.add(frames.OPENED, connection, node.encode())

    def ask(self, line, connection=1):
        """Send a command, of words that blanks separate."""
        words = line if isinstance(line, list) else line.split(" ")
        words = [w if isinstance(w, bytes) else w.encode() for w in words]
        self.add(frames.REQUEST, connection, pack(words))

    def tell(self, reply, connection=1, *, heard=True):
        """Have the server reply."""
        self.add(frames.REPLY, connection, reply)
        self._replies[connection] = self._replies.get(connection, 0) + 1
        if heard:
            with self.path.open("ab") as file:
                frames.write(
                    file, frames.delivery_frame(connection, self.time, self._replies[connection])
                )

    def say(self, line, reply=b"+OK\r\n", connection=1):
        self.ask(line, connection)
        self.tell(reply, connection)

    def close(self, connection=1, by=frames.BY_APPLICATION):
        self.add(frames.CLOSED, connection, by)

    def recording(self, server=None, **given):
        server = server or RecordedCommands()
        return operations(self.path, since=lambda time: time, ahead_ms=0, server=server, **given)

    def pairs(self):
        """Return (type, f, group, words, reply) of each operation, in the order of invocations."""
        from harness.history.operations import History

        ops = list(self.recording().operations)
        assert ops == sorted(ops, key=lambda op: op.time)
        found = []
        for p in History(ops).pairs():
            group, (words, reply, *_) = p.done.value
            found.append((p.type, p.invoke.f, group, words, reply))
        return found


def bulk(text):
    return b"$%d\r\n%s\r\n" % (len(text), text)
