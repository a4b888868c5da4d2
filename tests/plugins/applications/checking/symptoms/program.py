"""Builds the recording of a program whose connections have state, and break in several ways."""

from harness.plugins.applications.recording import frames
from tests.plugins.applications.checking.symptoms.scenario import (
    JOB,
    OK,
    ONE,
    READONLY,
    Scenario,
    outcome,
)

QUEUED = b"+QUEUED\r\n"
BREAKS = "reset", "timeout", "late reply", "half-open", "error"


class Program(Scenario):
    """A scenario whose actions follow each other."""

    now = 0.0

    def tick(self):
        self.now += 0.01
        return self.now

    def open(self, *commands):
        connection = self.connect(self.tick())
        self.send(connection, *commands)
        return connection

    def send(self, connection, *commands, reply=None):
        for command in commands:
            usual = {"GET": JOB, "INCR": ONE}.get(command.split()[0], OK)
            self.call(self.tick(), connection, command, reply or usual)

    def commit(self, connection, *commands):
        self.send(connection, "MULTI")
        self.send(connection, *commands, reply=QUEUED)
        self.send(connection, "EXEC", reply=b"*%d\r\n" % len(commands) + OK * len(commands))

    def subscribe(self, connection, channels):
        for count, name in enumerate(channels, 1):
            reply = f"*3\r\n$9\r\nsubscribe\r\n$1\r\n{name}\r\n:{count}\r\n"
            self.send(connection, f"SUBSCRIBE {name}", reply=reply.encode())

    def interrupt(self, connection, how="reset"):
        self.fault("pause", self.tick(), self.now + 0.1, drops=[connection] * (how == "reset"))
        if how == "half-open":
            self.frame(self.tick(), frames.HALF_OPEN, connection)
        elif how != "reset":
            self.call(self.tick(), connection, "PING", READONLY if how == "error" else None)
            self.frame(self.tick(), frames.CLOSING, connection, frames.BY_APPLICATION)
            if how == "late reply":
                self.push(self.now + 0.5, connection, b"+PONG\r\n")
            self.close(self.now + 0.6, connection)

    def result(self, check="session-state"):
        return outcome(self.verdicts(self.now + 1)[check])
