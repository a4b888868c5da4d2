"""A keyspace that also executes recorded scripts, functions and changes of function libraries.

A script is interpreted for as long as the model determines the results that it reads (see
`script_interpretation`). This detects a stale read or a lost write: the script then issues a
command that differs from its trace (the commands that MONITOR showed), or returns a different
reply. The rest of the script is taken from its trace. Without a trace, every key that the rest can
write becomes unknown.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from harness.plugins.applications.history.script_events import (
    AMBIGUOUS_ERROR,
    LIBRARIES_KEY,
    ScriptCall,
    call_number,
    decoded_call,
    may_raise,
)
from harness.plugins.applications.models.keyspace import Keyspace, ScriptRun, Times, to_history_args
from harness.plugins.applications.models.script_interpretation import (
    Program,
    ScriptInterpretation,
    Table,
    Trace,
    command_keys_or_none,
    writable_keys,
)
from harness.plugins.applications.models.static_analysis import analyse_script
from harness.redis.command_table import FLUSHES, SCRIPTS
from harness.redis.history.recorded_commands import RecordedCommand
from harness.redis.resp import Command
from targets.engine.history_encoding import argument_bytes, command_bytes
from targets.engine.models.replies import is_error, renormalize_reply, uppercase_args
from targets.engine.table import find
from targets.engine.values import Hash

FUNCTION: Final = "FUNCTION"
# Errors with which a server refuses a script, so that no part of it was executed.
_REFUSED: Final = frozenset(
    {
        "ASK",
        "BUSY",
        "CLUSTERDOWN",
        "CROSSSLOT",
        "LOADING",
        "MASTERDOWN",
        "MISCONF",
        "MOVED",
        "NOAUTH",
        "NOPERM",
        "NOREPLICAS",
        "NOSCRIPT",
        "OOM",
        "READONLY",
        "TRYAGAIN",
    }
)
_DELETED: Final = b"deleted"  # Stored in place of the SHA-1 of a library that was deleted.
_OTHERS: Final = b"*"  # stands for the names of all libraries that are not listed


class RecordedScripts:
    """The scripts and libraries of a recording, by SHA-1, and the details of their calls."""

    def __init__(self, table: Table, scripts: Mapping[str, Any]) -> None:
        """Index a recording's scripts.

        Args:
            scripts: The source of each script by SHA-1, and the details of each call under the key
                `#<call number>`, as in `TrafficSeen.scripts`.
        """
        self.table = table
        self._scripts = scripts
        self._texts = {sha: argument_bytes(text) for sha, text in scripts.items() if sha[:1] != "#"}
        self._calls: dict[int, ScriptCall] = {}
        self._traces: dict[int, Trace] = {}
        # Traces repeat most of their commands and arguments, so equal objects are stored once.
        self._shared: dict[Any, Any] = {}

    def _intern(self, command: Iterable[Any]) -> tuple[Any, ...]:
        hashable = (tuple(arg) if type(arg) is list else arg for arg in command)
        args = tuple(self._shared.setdefault(arg, arg) for arg in hashable)
        interned: tuple[Any, ...] = self._shared.setdefault(args, args)
        return interned

    def call(self, words: Sequence[Any]) -> ScriptCall | None:
        """Return the recorded details of a script call, such as the commands that it ran.

        The history marks a call with `#<call number>` to link it to its details. Returns None for a
        command without that mark.
        """
        number = call_number(words)
        if number is not None and number not in self._calls:
            call = self._calls[number] = decoded_call(self._scripts.get(f"#{number}", ""))
            if call.trace is not None:
                call.trace = [self._intern(command) for command in call.trace]
        return None if number is None else self._calls[number]

    def program(self, words: Sequence[Any]) -> Program | None:
        """Return the script or function that a command calls; None if its text was not recorded."""
        name, which = words[0].upper(), argument_bytes(words[1])
        if name in ("EVAL", "EVAL_RO"):
            return Program(which)
        which = which.partition(b"#")[0].lower()
        if name.startswith("EVALSHA"):
            text = self._texts.get(which.decode("latin-1"))
            return None if text is None else Program(text)
        call = self.call(words)
        text = None if call is None else self._texts.get(call.library or "")
        return None if text is None else Program(text, which)

    def trace(self, words: Sequence[Any]) -> Trace | None:
        """Return the commands that a script call executed; None if they were not recorded."""
        call = self.call(words)
        if call is None or call.trace is None:
            return None
        if id(call) not in self._traces:
            commands = [self._intern(command_bytes(command)) for command in call.trace]
            keys = (k for c in commands for k in command_keys_or_none(find(self.table, c), c) or ())
            self._traces[id(call)] = Trace(commands, tuple(dict.fromkeys(keys)), call.shortened)
        return self._traces[id(call)]

    def is_bounded(self, words: Sequence[Any]) -> bool:
        """Return whether the keys that a command may write are known without interpreting it."""
        name = str(words[0]).upper()
        if name not in SCRIPTS or name.endswith("_RO") or len(words) < 3 or self.trace(words):
            return True
        program = self.program(words)
        return bool(
            program and writable_keys(analyse_script(program.text), 0, self.table, ()) is not None
        )


class ScriptedKeyspace(Keyspace):
    """A keyspace in which scripts and functions run.

    Attributes:
        programs: The recorded scripts. Set by the model that creates the keyspace.
        unbounded: A script may have written any key, including keys that this keyspace lacks.
        trusts_traces: A script with a trace is not interpreted, so its reply is not checked.
    """

    programs: RecordedScripts
    unbounded = False
    trusts_traces = False
    # The keys that the running script's recorded commands name, or else the keys that it declares.
    _operation_keys: Sequence[bytes] = ()

    def run(self, words: Any, seen: Any, known: bool, times: Times) -> bool:
        name = words[0].upper() if type(words[0]) is str else ""
        if name == FUNCTION:
            return self._run_function_command(words, seen)
        if name == "MOVE" and len(words) == 3:
            return self._run_move(argument_bytes(words[1]), seen, known, times)
        if name == "COPY" and "DB" in uppercase_args(words[3:]):
            # The recorder adds an operation that makes the destination unknown. That is too late
            # for the rest of this transaction or script if DB names the current database.
            if words[1] != words[2] and (seen == 1 or not known):
                self.forget([argument_bytes(words[2])], "COPY")
            return True
        if name not in SCRIPTS:
            return super().run(words, seen, known, times)
        command = command_bytes(words)
        declared = command_keys_or_none(find(self.programs.table, command), command)
        if declared is None:
            return True
        trace, program = self.programs.trace(words), self.programs.program(words)
        if self._was_refused(command, seen, trace, program):
            return True
        self._operation_keys = declared if trace is None else trace.keys
        return self._run_script(RecordedCommand(words, seen, *times), known, program, trace)

    def _run_move(self, key: bytes, seen: Any, known: bool, times: Times) -> bool:
        """Execute MOVE in its source database. Only the reply shows whether the key has left."""
        if not known:
            self.forget([key], "MOVE")
        return seen != 1 or self.run(to_history_args((b"DEL", key)), 1, True, times)

    def _run_script(
        self, value: RecordedCommand, known: bool, program: Program | None, trace: Trace | None
    ) -> bool:
        """Execute a script that the server has started; return whether the data explains it."""
        words, seen, times = value.args, value.reply, value.times
        command = command_bytes(words)
        interpretation = None
        if program is not None and not (trace and (trace.shortened or self.trusts_traces)):
            interpretation = ScriptInterpretation(
                self, program, trace and trace.commands, times, self.snapshot_unnamed_keys
            )
            interpretation.interpret(command, failed=is_error(seen))
            if _may_be_aborted(seen):
                interpretation.allow_abort()
        is_partial = (
            interpretation is None or interpretation.stopped is not None or interpretation.diverged
        )
        executed = trace.commands if trace else interpretation.executed if interpretation else ()
        self.script_runs[words, times] = ScriptRun(executed, is_partial)
        if interpretation and self._contradicts_recording(
            interpretation, words, seen, known, traced=trace is not None
        ):
            return False
        if trace is not None:
            self._apply_trace(trace, len(interpretation.executed) if interpretation else 0, times)
        elif command[0].upper().endswith(b"_RO"):
            pass
        elif interpretation is None:
            self._forget_writable_keys(None, "a script whose text was not recorded")
        elif interpretation.stopped is not None:
            if known and not is_error(seen):
                interpretation.finish_unconditional(self._operation_keys)
            self._forget_writable_keys(
                interpretation.remaining_writable_keys(self._operation_keys), interpretation.stopped
            )
        return True

    def _was_refused(
        self, command: Command, seen: Any, trace: Trace | None, program: Program | None
    ) -> bool:
        """Return whether a script's error reply is a refusal by the server, so that it is not run.

        A script can also return such an error itself, after writing. If that is possible and
        MONITOR did not record the script's commands, the keys that it may write become unknown.
        """
        if not is_error(seen) or seen[0][1] not in _REFUSED:
            return False
        if trace is not None:
            entries = (find(self.programs.table, each) for each in trace.commands)
            return not any(entry is not None and entry.write for entry in entries)
        if program is None or not may_raise(seen[0][1].encode(), [program.text], command[3:]):
            return True
        declared = command_keys_or_none(find(self.programs.table, command), command) or ()
        if not command[0].upper().endswith(b"_RO"):
            self._operation_keys = declared
            keys = writable_keys(analyse_script(program.text), 0, self.programs.table, declared)
            self._forget_writable_keys(keys, AMBIGUOUS_ERROR)
        return True

    def _contradicts_recording(
        self,
        interpretation: ScriptInterpretation,
        words: Any,
        seen: Any,
        known: bool,
        *,
        traced: bool,
    ) -> bool:
        """Return whether the model's data cannot explain a script's commands or reply."""
        # The script read no data, so any difference from the recording comes from the model's Lua
        # interpreter differing from the server's.
        if traced and not interpretation.informed:
            return False
        if interpretation.diverged or interpretation.stopped is not None or not known:
            return interpretation.diverged
        self.expected = words, (expected := self.to_history_reply(words, interpretation.reply))
        if interpretation.unordered is not None:
            expected, seen = (
                renormalize_reply(to_history_args(interpretation.unordered), r)
                for r in (expected, seen)
            )
        # Versions differ in the code that they give to a script's own error.
        return expected != seen and not (is_error(expected) and is_error(seen))

    def _apply_trace(self, trace: Trace, first: int, times: Times) -> None:
        for position, command in enumerate(trace.commands[first:], first):
            entry = find(self.commands, command)
            if entry is None or position not in trace.shortened:
                if entry is not None and entry.name in FLUSHES:
                    self.snapshot_unnamed_keys(self.keys)
                self.apply(command, times)
            elif entry.write:
                self.forget(command_keys_or_none(entry, command) or (), "a long value in a script")

    def _forget_writable_keys(self, keys: Iterable[bytes] | None, reason: str) -> None:
        """Forget the keys that the rest of a script may have written; None stands for all keys."""
        if keys is None:
            self.unbounded = self.has_unnamed_keys = True
            keys = [*self._operation_keys, *self.state.values]
        self.snapshot_unnamed_keys(keys)
        self.forget(keys, reason)

    def snapshot_unnamed_keys(self, keys: Iterable[bytes]) -> None:
        """Keep a copy of keys that the running script is about to use without having named them."""
        for key in keys:
            if key not in self._operation_keys and key not in self.used:
                self.used[key] = self.copy(key)

    # --- libraries

    def _run_function_command(self, words: Any, seen: Any) -> bool:
        """Execute a FUNCTION command.

        The pseudo key LIBRARIES_KEY maps each library name that the application has used to the
        SHA-1 of its code. Other libraries may exist until a FUNCTION FLUSH. Each shard of a cluster
        has its own libraries, so libraries are not checked in a cluster.
        """
        stored = self.state.values.get(LIBRARIES_KEY)
        libraries = Hash(stored if isinstance(stored, Hash) else {})
        action, *arguments = command_bytes(words[1:])
        if action == b"LIST":
            return _library_list_matches(libraries, command_bytes(seen))
        if self.clustered:
            self.forget([LIBRARIES_KEY], "FUNCTION in a cluster")
            return True
        if action == b"FLUSH":
            libraries = Hash({_OTHERS: _DELETED})
        else:
            libraries[arguments[0]] = arguments[1] if action == b"LOAD" else _DELETED
        self.unknown.discard(LIBRARIES_KEY)
        self.state.put(LIBRARIES_KEY, libraries)
        self.record_writes([LIBRARIES_KEY], 0)
        return True


def _may_be_aborted(seen: Any) -> bool:
    """Return whether a reply is an error with which a server may end a script between commands."""
    return is_error(seen) and (seen[0][1] == "ERR" or seen[0][1] in _REFUSED)


def _library_list_matches(libraries: Mapping[bytes, bytes], reply: Sequence[bytes]) -> bool:
    """Return whether a list of names and SHA-1s agrees with what is known of the libraries."""
    listed = dict(zip(reply[::2], reply[1::2], strict=True))
    names = {*libraries, *listed} if _OTHERS in libraries else libraries.keys()
    return all(listed.get(name, _DELETED) == libraries.get(name, _DELETED) for name in names)
