"""The engine in Python, in the process of its server."""

from __future__ import annotations

import random
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from harness.redis.resp import Command, Error
from targets.engine.commands import commands_of
from targets.engine.encodings import Encodings
from targets.engine.estimate import brief, work_of
from targets.engine.events import Notifying
from targets.engine.execution import Call
from targets.engine.lua.eval_commands import flags_of
from targets.engine.lua.functions import library_of
from targets.engine.lua.scripts import may_write
from targets.engine.protocol import NEVER_MS, Context, KeySpace, Outcome
from targets.engine.serialization import digest, rdb, rdb_file
from targets.engine.serialization.aof_rewrite import rewritten
from targets.engine.served import served_by
from targets.engine.state import State
from targets.engine.table import CommandSpec
from targets.engine.version import REFERENCE, Version


class PythonEngine:
    """Executes commands at once, on data of its own. `sharded`: keys that a command does not name
    may be stored elsewhere, so commands must not access them. `version`: of the server whose
    answers it gives. `clock`: by which scripts are ended, in nanoseconds."""

    def __init__(
        self,
        *,
        sharded: bool = False,
        commands: Mapping[bytes, CommandSpec[Any]] | None = None,
        version: Version = REFERENCE,
        clock: Callable[[], int] | None = None,
    ) -> None:
        self._state = State(sharded=sharded, version=version, clock=clock)
        self.keys: KeySpace = self._state
        self._values, self._expires = self._state.values, self._state.expires
        self._always = Context(NEVER_MS, random.Random(0))  # effects have no random choices
        self._use(commands_of(version) if commands is None else commands, Call)
        self._applying = self._call

    def _use(self, commands: Mapping[bytes, CommandSpec[Any]], kind: type[Call]) -> None:
        self.commands = commands
        self.brief = brief(commands)
        self._call = kind(self._state, commands, self._always)

    def answer_as(self, version: Version) -> None:
        """Have the commands and replies of a version, before the first command."""
        if version != self._state.version:
            self._state.version = version
            self._use(served_by(version), Call)

    def adjust(self, encodings: Encodings, *, events: bool) -> None:
        """`events`: whether outcomes have keyspace notifications."""
        self._state.encodings = encodings
        kind, before = Notifying if events else Call, self._applying
        if type(before) is not kind:
            self._use(self.commands, kind)
            self._applying = kind(self._state, before.table, self._always)
            self._applying.version = before.version

    def may_write(self, command: Command) -> bool:
        """Return whether a script or function may write, by its flags."""
        name, text = command[0].upper(), command[1]
        if name.endswith(b"_RO"):
            return False
        if name == b"FCALL":
            library = library_of(self._state.libraries, text)
            return library is None or may_write(library.functions[text.lower()].flags)
        with suppress(Error):
            source = text if name == b"EVAL" else self._state.scripts.get(text.lower(), b"")
            return may_write(flags_of(source)[0])
        return True

    def scripts(self) -> tuple[int, int, int]:
        """Return the numbers of cached scripts, of libraries, and of their functions."""
        libraries = self._state.libraries.values()
        return (
            len(self._state.scripts),
            len(libraries),
            sum(len(its.functions) for its in libraries),
        )

    def execute(self, command: Command, context: Context) -> Outcome:
        """Execute one command. Errors are replies."""
        call = self._call
        call.begin(context)
        call.reply = call.run(command)
        return call

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome:
        """Apply effects; the reply is None, or the `Error` of the first that can't be applied."""
        call = self._applying
        call.begin(self._always)
        call.reply = None
        for effect in effects:
            reply = call.run(tuple(effect))
            if isinstance(reply, Error):
                call.reply = reply
                break
        return call

    def plain(self, key: bytes) -> bytes | None:
        """Return the string at a key, None if the key is absent. Raises KeyError if it is of
        another type or has a TTL."""
        value = self._values.get(key)
        if value is None:
            return None
        if type(value) is not bytes or key in self._expires:
            raise KeyError(key)
        return value

    def strings(self) -> tuple[Mapping[bytes, Any], Container[bytes]]:
        """Return the values by key, of which strings are `bytes`, and the keys with a time to live.
        Both change with the data."""
        return self._values, self._expires

    def work(self, command: Command, spec: CommandSpec[Any]) -> int:
        """Return roughly how many elements a command may look at."""
        return work_of(self._state, command, spec)

    def clear(self) -> None:
        """Delete all keys and functions. Cached scripts stay, as in a resynchronization of
        Redis."""
        self._state.clear()
        self._state.libraries.clear()

    def digest(self) -> bytes:
        """Return 40 hexadecimal digits, equal for equal data."""
        return digest.digest(self._state)

    def rewritten(self) -> list[Command]:
        """Return commands that make an empty engine equal to this one."""
        return rewritten(self._state)

    def rdb(self) -> bytes:
        """Return the data as the body of an RDB file, without auxiliary fields and checksum."""
        return b"".join(rdb_file.body(self._state))

    def recreated(self, key: bytes) -> Command:
        """Return the effect that makes a key what it is now, absent or not, on any engine."""
        value = self._values.get(key)
        if value is None:
            return b"DEL", key
        end = b"%d" % self._expires.get(key, 0)
        return b"RESTORE", key, end, rdb.dump(value), b"REPLACE", b"ABSTTL"

    def staging(self) -> PythonEngine:
        """Return a new, empty engine, for keys that nobody may see yet."""
        call = self._applying
        return PythonEngine(sharded=self._state.sharded, commands=call.table, version=call.version)

    def forget(self, keys: Iterable[bytes]) -> None:
        """Delete keys that have moved elsewhere, where they are stored."""
        for key in keys:
            if key in self._values:
                self._state.drop(key)

    def absorb(self, staged: PythonEngine) -> None:
        """Take over all keys of an engine that `staging` has returned."""
        for key, value in staged._values.items():
            self._state.put(key, value)
        for key, end_ms in staged._expires.items():
            self._state.expire(key, end_ms)

    def load(self, file: bytes, at_once: int) -> Iterator[None]:
        """Load an RDB file into an empty engine; yields after every `at_once` keys, so that other
        work can be done. Raises `Malformed`."""
        return rdb_file.Loader(file).steps(self._state, at_once)
