"""The Python implementation of the engine, which runs in its server's process."""

import random
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from harness.redis.resp import Command, Error
from harness.redis.version import Version
from targets.engine.command_table import server_command_table
from targets.engine.commands import commands_of
from targets.engine.cost_estimate import cheap_command_names, estimate_transaction, estimate_work
from targets.engine.encodings import Encodings
from targets.engine.execution import Call
from targets.engine.keyspace_events import NotifyingCall
from targets.engine.lua.eval_commands import parse_script_flags
from targets.engine.lua.functions import find_library_with_function
from targets.engine.lua.scripts import may_write
from targets.engine.protocol import NEVER_MS, Contents, Context, KeySpace, Outcome
from targets.engine.serialization import digest, rdb, rdb_file
from targets.engine.serialization.aof_rewrite import rewrite_commands
from targets.engine.state import State
from targets.engine.table import CommandSpec
from targets.engine.version import REFERENCE
from targets.thresholds import SERVER_DEFAULTS, ServerThresholds


class PythonEngine:
    """A synchronous, in-process engine.

    Args:
        sharded: Whether other keys may be on other nodes, so that commands must access only the
            keys that they name.
        version: The server version to emulate.
        clock: The clock for script timeouts, in nanoseconds.
    """

    def __init__(
        self,
        *,
        sharded: bool = False,
        commands: Mapping[bytes, CommandSpec[Any]] | None = None,
        version: Version = REFERENCE,
        clock: Callable[[], int] | None = None,
        thresholds: ServerThresholds = SERVER_DEFAULTS,
    ) -> None:
        self._state = State(sharded=sharded, version=version, clock=clock, thresholds=thresholds)
        self.keys: KeySpace = self._state
        self._values, self._expires = self._state.values, self._state.expires
        # replicated write commands make no random choices
        self._replay_context = Context(NEVER_MS, random.Random(0))
        self._install_commands(commands_of(version) if commands is None else commands, Call)
        # Replicated write commands keep using this command table when the engine later emulates
        # another version, so that they are applied identically in all versions.
        self._replay_call = self._call

    def _install_commands(
        self, commands: Mapping[bytes, CommandSpec[Any]], call_class: type[Call]
    ) -> None:
        self.commands = commands
        self.brief = cheap_command_names(commands)
        self._call = call_class(self._state, commands, self._replay_context)

    def answer_as(self, version: Version) -> None:
        """Emulate a server version's commands and replies. Call this before the first command."""
        if version != self._state.version:
            self._state.version = version
            self._install_commands(server_command_table(version), Call)

    def adjust(self, encodings: Encodings, *, events: bool) -> None:
        """Set the size limits of compact encodings, and turn keyspace notifications on or off."""
        self._state.encodings = encodings
        call_class, replay_call = NotifyingCall if events else Call, self._replay_call
        if type(replay_call) is not call_class:
            self._install_commands(self.commands, call_class)
            self._replay_call = call_class(self._state, replay_call.table, self._replay_context)
            self._replay_call.version = replay_call.version

    def may_write(self, command: Command) -> bool:
        """Return whether the flags of the script or function that `command` calls allow writes."""
        name, text = command[0].upper(), command[1]
        if name.endswith(b"_RO"):
            return False
        if name == b"FCALL":
            library = find_library_with_function(self._state.libraries, text)
            return library is None or may_write(library.functions[text.lower()].flags)
        with suppress(Error):
            source = text if name == b"EVAL" else self._state.scripts.get(text.lower(), b"")
            return may_write(parse_script_flags(source)[0])
        return True

    def scripts(self) -> tuple[int, int, int]:
        """Return the numbers of cached scripts, of libraries, and of their functions."""
        libraries = self._state.libraries.values()
        return (
            len(self._state.scripts),
            len(libraries),
            sum(len(library.functions) for library in libraries),
        )

    def execute(self, command: Command, context: Context) -> Outcome:
        """Execute one command. Errors are replies."""
        call = self._call
        call.begin(context)
        call.reply = call.run(command)
        return call

    def apply(self, effects: Sequence[Sequence[bytes]]) -> Outcome:
        """Apply replicated write commands in order, stopping at the first that fails.

        The outcome's reply is None, or the `Error` of the failed command.
        """
        call = self._replay_call
        call.begin(self._replay_context)
        call.reply = None
        for effect in effects:
            reply = call.run(tuple(effect))
            if isinstance(reply, Error):
                call.reply = reply
                break
        return call

    def plain(self, key: bytes) -> bytes | None:
        """Return the string at a key, or None if the key is absent.

        Raises KeyError if the key has another type or a TTL.
        """
        value = self._values.get(key)
        if value is None:
            return None
        if type(value) is not bytes or key in self._expires:
            raise KeyError(key)
        return value

    def strings(self) -> tuple[Mapping[bytes, Any], Container[bytes]]:
        """Return live views of the values by key (strings are `bytes`) and the keys with a TTL."""
        return self._values, self._expires

    def work(self, command: Command, spec: CommandSpec[Any]) -> int:
        """Estimate a command's work, in elements of about 4 µs each."""
        return estimate_work(self._state, command, spec, self._call.time_ms)

    def transaction_work(self, commands: Iterable[tuple[Command, CommandSpec[Any]]]) -> int:
        """Return the work of executing the commands in order, in the unit of `work`."""
        return estimate_transaction(self._state, commands, self._call.time_ms)

    def clear(self) -> None:
        """Delete all keys and functions. Cached scripts remain, as in a Redis full resync."""
        self._state.clear()
        self._state.libraries.clear()

    def digest(self) -> bytes:
        """Return 40 hexadecimal digits, equal for equal data."""
        return digest.digest(self._state)

    def contents(self) -> Contents:
        """Return a copy of the data, for comparing engines key by key."""
        return digest.contents(self._state)

    def rewritten(self) -> list[Command]:
        """Return the commands that rebuild this engine's data from an empty one."""
        return rewrite_commands(self._state)

    def rdb(self) -> bytes:
        """Return the data as the body of an RDB file, without auxiliary fields and checksum."""
        return b"".join(rdb_file.body_chunks(self._state))

    def recreated(self, key: bytes) -> Command:
        """Return a command that recreates a key's current state, or absence, on any engine."""
        value = self._values.get(key)
        if value is None:
            return b"DEL", key
        end = b"%d" % self._expires.get(key, 0)
        return b"RESTORE", key, end, rdb.dump(value), b"REPLACE", b"ABSTTL"

    def staging(self) -> PythonEngine:
        """Return a new, empty engine for imported keys that must not be visible yet."""
        call = self._replay_call
        return PythonEngine(sharded=self._state.sharded, commands=call.table, version=call.version)

    def forget(self, keys: Iterable[bytes]) -> None:
        """Delete keys that have been migrated away, if they are present."""
        for key in keys:
            if key in self._values:
                self._state.drop(key)

    def absorb(self, staged: PythonEngine) -> None:
        """Import all keys of an engine that `staging` returned, which makes them visible."""
        for key, value in staged._values.items():
            self._state.put(key, value)
        for key, end_ms in staged._expires.items():
            self._state.set_expiry(key, end_ms)

    def load(self, file: bytes, at_once: int) -> Iterator[None]:
        """Load an RDB file into an empty engine, yielding after every `at_once` keys.

        Raises `Malformed`.
        """
        return rdb_file.Loader(file).steps(self._state, at_once)
