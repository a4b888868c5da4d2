"""Variants of the reference MemoryDB with a correct log and a faulty command engine."""

from collections.abc import Sequence

from harness.host import Host
from harness.redis.resp import Command
from targets.engine.protocol import Context, Engine, Outcome
from targets.engine.python import PythonEngine
from targets.memorydb_py.processes import Parts
from targets.memorydb_py.target import MemoryDB

CORRECT_COMMANDS = 200  # executed before the engine starts to misbehave


class FaultyEngine(PythonEngine):
    """The base class of the faulty engines, which counts the executed commands."""

    executed = 0

    def execute(self, command: Command, context: Context) -> Outcome:
        self.executed += 1
        return super().execute(command, context)


class DropsWrites(FaultyEngine):
    """After every tenth command, deletes the written keys from memory without logging the
    deletion."""

    def execute(self, command: Command, context: Context) -> Outcome:
        outcome = super().execute(command, context)
        if self.executed > CORRECT_COMMANDS and self.executed % 10 == 0:
            for key in outcome.writes:
                self._values.pop(key, None)
                self._expires.pop(key, None)
        return outcome


class ForgetsTimesToLive(FaultyEngine):
    """Removes the TTL of every key that is written."""

    def execute(self, command: Command, context: Context) -> Outcome:
        outcome = super().execute(command, context)
        for key in outcome.writes:
            self._expires.pop(key, None)
        return outcome


class Miscounts(FaultyEngine):
    """Adds one to every tenth positive integer reply."""

    def execute(self, command: Command, context: Context) -> Outcome:
        outcome = super().execute(command, context)
        is_faulty = self.executed > CORRECT_COMMANDS and self.executed % 10 == 0
        if is_faulty and type(outcome.reply) is int and outcome.reply > 0:
            outcome.reply += 1
        return outcome


class Intersects(FaultyEngine):
    """Leaves one element out of each intersection of sets that it returns."""

    def execute(self, command: Command, context: Context) -> Outcome:
        outcome = super().execute(command, context)
        if command[0].upper() == b"SINTER" and isinstance(outcome.reply, list):
            outcome.reply = outcome.reply[1:]
        return outcome


class Diverges(FaultyEngine):
    """Makes replicas diverge, by appending a digit to each written string that contains a letter.

    Numbers are left alone: a changed number could overflow, and a replica that cannot apply an
    increment stops before its data is compared.
    """

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome:
        outcome = super().apply(effects)
        for key in outcome.writes:
            value = self._values.get(key)
            if type(value) is bytes and value[:4] != b"HYLL" and value.lower() != value.upper():
                self._values[key] = value + b"1"
        return outcome


def target(kind: type[FaultyEngine]) -> type[MemoryDB]:
    """Return a MemoryDB target whose nodes use the given engine class."""

    class FaultyParts(Parts):
        def engine(self, host: Host) -> Engine:
            return kind(sharded=True, clock=host.spent_ns)

    return type(
        f"Target{kind.__name__}", (MemoryDB,), {"parts": FaultyParts(), "__doc__": kind.__doc__}
    )


TargetDropsWrites = target(DropsWrites)
TargetForgetsTimesToLive = target(ForgetsTimesToLive)
TargetMiscounts = target(Miscounts)
TargetIntersects = target(Intersects)
TargetDiverges = target(Diverges)
TargetFaultyEngine = target(FaultyEngine)
