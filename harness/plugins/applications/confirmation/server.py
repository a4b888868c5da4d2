"""Sends recorded operations to a fault-free server, without side effects outside that server.

Only commands that the model knows and that name keys are sent, which excludes administrative
commands. MIGRATE is excluded by name, and an ACL denies it and administrative commands to scripts.
MOVE and COPY with DB are not sent, because the replay has one database.
Every command is sent inside MULTI, where blocking commands return immediately.
"""

import socket
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import IO, Any, Final

from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.history.application import TrafficSeen
from harness.plugins.applications.history.script_events import (
    call_number,
    decoded_call,
    strip_call_numbers,
)
from harness.plugins.applications.recording.command_classes import DATABASE_WIDE_COMMANDS, KEYLESS
from harness.plugins.applications.recording.server import Server
from harness.redis.command_table import SCRIPTS
from harness.redis.history.recorded_commands import commands_in
from harness.redis.resp import Command, decode, pack, read_reply

REPLY_TIMEOUT_S: Final = 5.0
_NEVER_SENT: Final = KEYLESS | DATABASE_WIDE_COMMANDS | {b"MIGRATE", b"MOVE", b"RESTORE-ASKING"}
# Denies the administrative commands and MIGRATE, so that a replayed script cannot call them.
_RESTRICT_ACL_COMMAND: Final = (b"ACL", b"SETUSER", b"default", b"-@admin", b"-migrate")
# A script whose source or arguments contain one of these strings may behave differently in a
# replay.
_NONDETERMINISTIC_SUBSTRINGS: Final = (
    "time",
    "ttl",
    "rand",
    "spop",
    "scan",
    "xadd",
    "xclaim",
    "xautoclaim",
)


def _arg_bytes(word: Any) -> bytes:
    return word.encode() if type(word) is str else str(word[0]).encode("latin-1")


def _is_script_call(args: Sequence[Any]) -> bool:
    return str(args[0]).upper() in SCRIPTS


class _Connection:
    """A blocking RESP2 connection that sends commands as a pipeline and decodes the replies."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(REPLY_TIMEOUT_S)
        with connection:  # the socket stays open until the stream is closed
            self._stream: IO[bytes] = connection.makefile("rwb")  # type: ignore[assignment]

    def send(self, *commands: Command) -> list[Any]:
        self._stream.write(b"".join(map(pack, commands)))
        self._stream.flush()
        return [decode(read_reply(self._stream)) for _ in commands]

    def close(self) -> None:
        self._stream.close()


class FreshServer:
    """A client of the fault-free server that was started for a confirmation replay.

    Its methods raise OSError if the connection fails.

    Attributes:
        sent: The number of operations that were sent.
    """

    def __init__(
        self,
        connect: Callable[[], socket.socket],
        model: Server,
        traffic: TrafficSeen,
        deadline: float,
    ) -> None:
        """Connect to the server.

        Args:
            connect: Opens a new connection to the server.
            model: The model of the server.
            traffic: The summary of the recording, which has the source of the scripts.
            deadline: The `time.monotonic()` value after which `send` raises TimeoutError.
        """
        self.sent = 0
        self._connect, self._model, self._traffic = connect, model, traffic
        self._deadline = deadline
        self._connections = ExitStack()
        self._main = self._open_connection()
        # The connection that holds each transaction's WATCHes, keyed by the history index of its
        # EXEC.
        self._watchers: dict[int, _Connection] = {}
        self._exec_of: dict[str, int] = {}  # maps a WATCH's number to the history index of its EXEC
        self._scripts_allowed = False
        self._loaded_library: str | None = None

    def close(self) -> None:
        self._connections.close()

    def begin(self, operations: Sequence[AppOperation]) -> None:
        """Restrict and empty the server, and prepare to send `operations`."""
        restricted, migrate, _ = self._main.send(
            _RESTRICT_ACL_COMMAND, (b"COMMAND", b"INFO", b"MIGRATE"), (b"FLUSHALL",)
        )
        # Scripts may run only if the ACL is in place or the server has no MIGRATE. The restriction
        # also denies the ACL command, so it succeeds only the first time.
        self._scripts_allowed = self._scripts_allowed or restricted == b"OK" or migrate == [None]
        self._exec_of = {
            number: op.call
            for op in operations
            if op.f == "exec" and op.value.reply is not None
            for number in op.value.watches
        }

    def can_send(self, op: AppOperation) -> bool:
        """Return whether an operation can be replayed safely; if so, load the library that it
        calls."""
        args = op.value.args
        if op.f == "other":
            return False
        if op.whole or args[0] == "WATCH":
            return True
        commands = commands_in(args)
        functions = [each for each in commands if str(each[0]).startswith("FCALL")]
        if not all(map(self._is_safe, commands)) or len({*map(self._script_source, functions)}) > 1:
            return False
        return all(map(self._load_library, functions))

    def is_deterministic(self, op: AppOperation) -> bool:
        """Return False if an operation has a script whose effects may differ in a replay."""
        calls = [each for each in op.value.commands if _is_script_call(each)]
        texts = [" ".join([self._script_source(each) or "", *map(str, each[2:])]) for each in calls]
        return not any(
            word in text.lower() for text in texts for word in _NONDETERMINISTIC_SUBSTRINGS
        )

    def send(self, op: AppOperation) -> Any:
        """Execute an operation that `can_send` allows; return the reply in the history's form."""
        if time.monotonic() > self._deadline:
            raise TimeoutError("the time budget for replaying the commands was used up")
        self.sent += 1
        args, recorded = op.value.args, op.value.reply
        if op.whole:
            self._main.send((b"FLUSHDB",))
            return recorded
        if args[0] == "WATCH":
            self._watch(args)
            return recorded
        results = op.value.results or [(command, None) for command in op.value.commands]
        requests = [self._replay_command(*each) for each in results]
        watcher = self._watchers.pop(op.call, None)
        _, *queued, reply = (watcher or self._main).send((b"MULTI",), *requests, (b"EXEC",))
        if watcher is not None:
            watcher.close()
        if op.f != "exec":
            reply = reply[0] if type(reply) is list else queued[0]
        elif type(reply) is dict:
            # EXECABORT: the server rejected a queued command, which counts as an aborted
            # transaction.
            reply = None
        return self._model.reply_to(op.f, args, reply)

    def _open_connection(self) -> _Connection:
        connection = _Connection(self._connect())
        self._connections.callback(connection.close)
        return connection

    def _watch(self, args: Sequence[Any]) -> None:
        """Send a WATCH on the connection that will send its transaction.

        The WATCH is skipped unless the transaction succeeded in the recording.
        """
        index = self._exec_of.get(args[1])
        if index is not None:
            if index not in self._watchers:
                self._watchers[index] = self._open_connection()
            self._watchers[index].send((b"WATCH", *map(_arg_bytes, args[2:])))

    def _is_safe(self, args: Sequence[Any]) -> bool:
        """Return whether a command affects only keys in the replay's own database."""
        command = tuple(map(_arg_bytes, args))
        if _is_script_call(args):
            return self._scripts_allowed and self._script_source(args) is not None
        access = None if command[0].upper() in _NEVER_SENT else self._model.key_access_of(command)
        leaves_database = command[0].upper() == b"COPY" and b"DB" in map(bytes.upper, command[3:])
        return access is not None and bool(access[1]) and not leaves_database

    def _script_source(self, args: Sequence[Any]) -> str | None:
        """Return the text of a call's script, or of its function's library, if it was recorded."""
        scripts = self._traffic.scripts
        if len(args) > 1 and args[0].startswith("EVALSHA"):
            return scripts.get(strip_call_numbers(args)[1])
        return scripts.get(decoded_call(scripts.get(f"#{call_number(args)}", "")).library or "")

    def _load_library(self, args: Sequence[Any]) -> bool:
        """Load the library of a function call unless it is already loaded; return whether it is
        loaded."""
        source = self._script_source(args)
        if source != self._loaded_library:
            commands = (b"FUNCTION", b"FLUSH"), (b"FUNCTION", b"LOAD", _arg_bytes(source))
            self._loaded_library = source if type(self._main.send(*commands)[1]) is bytes else None
        return self._loaded_library is not None

    def _replay_command(self, args: Sequence[Any], recorded: Any) -> Command:
        """Return the command to send in place of a recorded command.

        EVALSHA becomes EVAL, because the fresh server has not loaded the script.
        """
        command = [_arg_bytes(word) for word in strip_call_numbers(args)]
        if command[0].startswith(b"EVALSHA"):
            command[:2] = command[0].replace(b"SHA", b""), _arg_bytes(self._script_source(args))
        elif command[0].upper() == b"XADD" and type(recorded) is str and b"*" in command[2:]:
            # Reuse the recorded entry id, because a generated id depends on the clock.
            command[command.index(b"*", 2)] = recorded.encode()
        return tuple(command)
