"""Runs one script or function: dispatches its commands, and enforces its flags and limits.

A script fails after MAX_UNITS units of work (about one Lua instruction each) or MAX_SECONDS
seconds, unless its server supports pausing. In that case it pauses at intervals, and the
server decides when to stop it. It also pauses before a call that processes a large value, so that
the server can extend its lease. Random numbers come from the generator in the command's `Context`.
"""

import random
from collections.abc import Collection, Sequence
from typing import Any, Final, NamedTuple

from harness.redis.resp import Command, Error, to_resp2
from targets.engine.execution import Call
from targets.engine.lua.conversion import ReplyConverter, to_lua
from targets.engine.lua.interpreter import Interpreter
from targets.engine.protocol import ScriptAborted, ScriptHost
from targets.engine.table import UNKNOWN_IN_SCRIPT, WRONG_NUMBER_IN_SCRIPT, find
from targets.thresholds import SERVER_DEFAULTS

MAX_UNITS = 10_000_000
MAX_SECONDS = 4.0
FLAGS: Final = (b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")

READ_ONLY = Error("ERR Write commands are not allowed from read-only scripts.")
_NO_TEXT = Error("ERR Lua redis lib command arguments must be strings or integers")
_VALKEY_8_MESSAGES: Final = {
    str(_NO_TEXT): "ERR Command arguments must be strings or integers",
    str(UNKNOWN_IN_SCRIPT): "ERR Unknown command called from script",
    str(WRONG_NUMBER_IN_SCRIPT): "ERR Wrong number of args calling command from script",
}


class Script(NamedTuple):
    """A compiled script or function.

    Attributes:
        body: The Lua function.
        name: The script's SHA-1, or the function's name.
        flags: None for a script without a `#!` line, which is unrestricted.
    """

    body: Any
    name: bytes
    flags: Collection[bytes] | None
    is_function: bool


def may_write(flags: Collection[bytes] | None) -> bool:
    return flags is None or b"no-writes" not in flags


def error_details(interpreter: Interpreter, raised: Any) -> tuple[str, str | None]:
    """Return the message of an error raised in Lua, and its source location if known."""
    if not interpreter.tables.is_table(raised):
        out_of_memory = b"not enough memory" in raised
        return "ERR not enough memory" if out_of_memory else f"ERR {raised!r}", ""
    text, at = interpreter.field(raised, b"err"), interpreter.field(raised, b"at")
    return (
        text.decode("utf-8", "surrogateescape") if isinstance(text, bytes) else "ERR unknown error",
        at.decode("utf-8", "replace") if isinstance(at, bytes) else None,
    )


class Run:
    """One execution of a script, which also limits the script's work as a `Budget`."""

    def __init__(self, call: Call, interpreter: Interpreter, script: Script) -> None:
        self._call, self._interpreter, self._script = call, interpreter, script
        self._caller = caller = call.context.caller
        self.pauses = caller is not None
        self.units = call.state.thresholds.script_pause_units if self.pauses else MAX_UNITS
        self._clock = clock = call.state.clock
        self._since_ns = 0 if clock is None else clock()  # the start, or the last pause
        self._first_effect_index = len(call.effects)
        self._abort_error: Error | None = None
        self._wrote = False  # not counting deletions of expired keys
        self._protocol = 2
        self._rng = call.context.rng

    def reply(self, keys: Sequence[bytes], argv: Sequence[bytes], *, read_only: bool) -> Any:
        """Run the script and return its reply. Raises `Error` if it fails.

        The script's writes are added to the commands to replicate, wrapped in MULTI and EXEC if
        there are several. This also applies after a failure, because Redis does not roll back a
        script's writes.
        """
        call, script, lua = self._call, self._script, self._interpreter.lua
        self._check_flags(read_only=read_only)
        deny, may_block = call.deny, call.context.may_block
        call.in_script, call.context.may_block = True, False
        if read_only or not may_write(script.flags):
            call.deny = deny or READ_ONLY
        try:
            inputs = lua.table(*keys), lua.table(*argv), script.is_function
            done, result = self._interpreter.run(
                script.body, call.version, self, inputs, self._on_command, self._on_request
            )
            if not done or self._abort_error is not None:
                raise self._failure_error(result)
            converter = ReplyConverter(
                self._interpreter,
                self._protocol,
                self.before_long_call,
                call.state.thresholds.script_reply_elements,
            )
            reply = converter.convert(result)
            if self._abort_error is not None:  # killed during the conversion
                raise self._abort_error
            return reply
        finally:
            call.deny, call.in_script, call.context.may_block = deny, False, may_block
            effects = call.effects[self._first_effect_index :]
            if len(effects) > 1:
                call.effects[self._first_effect_index :] = [(b"MULTI",), *effects, (b"EXEC",)]

    def _check_flags(self, *, read_only: bool) -> None:
        flags, call = self._script.flags, self._call
        if flags is None:
            return
        if b"no-cluster" in flags and call.state.sharded:
            raise Error("ERR Can not run script on cluster, 'no-cluster' flag is set.")
        if may_write(flags) and read_only:
            raise Error("ERR Can not execute a script with write flag using *_ro command.")
        if may_write(flags) and call.deny is not None:
            raise call.deny

    def _failure_error(self, raised: Any) -> Error:
        script = self._script
        if self._abort_error is not None:
            return self._abort_error
        text, at = error_details(self._interpreter, raised)
        if at is None:  # after a tail call the line is unknown
            at = "user_function:1" if script.is_function else "user_script:1"
        name = script.name.decode("utf-8", "surrogateescape")
        return Error(f"{text} script: {name}, on @{at}." if at else text)

    # --- the budget

    def next_allowance(self) -> int:
        if self._abort_error is not None:
            return 0
        if self._caller is None:
            self._abort_error = Error("ERR script ran for too long")
            return 0
        self._pause(self._caller, before_long_call=False)
        # A low threshold makes short scripts pause. Doubling keeps long scripts cheap.
        self.units = min(2 * self.units, SERVER_DEFAULTS.script_pause_units)
        return self.units

    def before_long_call(self) -> None:
        if self._caller is not None and self._abort_error is None:
            self._pause(self._caller, before_long_call=True)

    def _pause(self, caller: ScriptHost, *, before_long_call: bool) -> None:
        try:
            caller.pause(wrote=self._wrote, before_long_call=before_long_call)
        except ScriptAborted as e:
            self._abort_error = e.error
        self._since_ns = 0 if self._clock is None else self._clock()

    def is_exceeded(self) -> bool:
        # Time counts too, because Redis commands are slow but count as little work.
        limit_ns = self._call.state.thresholds.script_pause_ns if self.pauses else MAX_SECONDS * 1e9
        if self._clock is not None and self._clock() - self._since_ns > limit_ns:
            self.next_allowance()
        return self._abort_error is not None

    # --- callbacks from the script

    def _on_command(self, table: Any) -> Any:
        call, flags, args = self._call, self._script.flags, tuple(table.values())
        try:
            if self._abort_error is not None:
                raise self._abort_error
            self._check_args(args)
            if self._caller is None:
                reply = self._execute(args)
            else:
                one_slot = flags is not None and b"allow-cross-slot-keys" not in flags
                # As in Redis, a script that has already written is not stopped by a lack of memory,
                # since it would be left half done.
                grows = self._wrote or b"allow-oom" in (flags or ())
                reply = self._caller.call(
                    args, self._execute, one_slot=one_slot, may_grow=grows, wrote=self._wrote
                )
        except ScriptAborted as e:
            reply = self._abort_error = e.error
        except Error as e:
            reply = e
        if isinstance(reply, Error) and call.version.since(valkey=(8, 0)):
            reply = Error(_VALKEY_8_MESSAGES.get(str(reply), str(reply)))
        if self._protocol == 2:
            reply = to_resp2(reply, shortest=call.version.since((7, 2), (7, 2)))
        return to_lua(self._interpreter.lua, reply, self._protocol)

    @staticmethod
    def _check_args(args: Sequence[Any]) -> None:
        if not args:
            raise Error("ERR Please specify at least one argument for this redis lib call")
        # environment.lua passes false for an argument that is neither a string nor a number.
        if False in args:
            raise _NO_TEXT

    def _execute(self, command: Command) -> Any:
        call, local = self._call, self._call.context.local
        spec = None if local is None else find(call.table, command)
        if (
            local
            and spec
            and spec.has_valid_arity(command)
            and not all(map(local, spec.keys_of(command)))
        ):
            return Error("ERR Script attempted to access a non local key in a cluster node")
        before = len(call.effects)
        reply = call.run(command)
        if len(call.effects) > before and not self._wrote:
            spec = find(call.table, command)
            self._wrote = spec is not None and "readonly" not in spec.flags
        return reply

    def _on_request(self, table: Any) -> Any:
        what, *args = table.values()
        try:
            return self._handle_request(what, tuple(args))
        except Error as e:
            return to_lua(self._interpreter.lua, e, 2)

    def _handle_request(self, what: bytes, args: Command) -> Any:
        match what:
            case b"random":
                return self._rng.getrandbits(53) / 2**53
            case b"seed":
                self._rng = random.Random(args[0])
            case b"clock":
                return 0.0 if self._clock is None else self._clock() / 1e9
            case b"setresp":
                if args not in ((b"2",), (b"3",)):
                    raise Error("ERR RESP version must be 2 or 3.")
                self._protocol = int(args[0])
            # redis.set_repl is validated but ignored: all effects must be logged, or a failover
            # would lose them.
            case b"set_repl":
                if args not in ((b"0",), (b"1",), (b"2",), (b"3",)):
                    raise Error(
                        "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or "
                        "REPL_NONE."
                    )
            case b"may":
                self._check_args(args)
                return self._caller is None or self._caller.may(args)
        return None
