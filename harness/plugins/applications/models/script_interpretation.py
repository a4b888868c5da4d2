"""Interprets a recorded script for as long as the model determines every result that it reads.

A script's next command depends only on its arguments and on the results that it has read. So the
interpretation is exact until the script reads a result that the model does not determine: the time,
a TTL, the order of a set or a Lua table, a random number, or a key of unknown value. The
interpretation stops there. The determined commands are listed explicitly, so an unfamiliar command
also stops it.

For example, a script runs `GET a` and stores the result with `SET b`. If the model has a = 2 but
the trace from MONITOR shows `SET b 1`, the interpretation has diverged: the server read a stale
value. If the script stores the result of TIME instead, the interpretation stops at TIME and reports
nothing.
"""

import random
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from harness.plugins.applications.models.keyspace import Keyspace, Times
from harness.plugins.applications.models.static_analysis import (
    SITE_MARK,
    AnyDeclaredKey,
    Argument,
    CallSite,
    ScriptAnalysis,
    analyse_script,
)
from harness.plugins.applications.models.watch_rules import keys_ignored_by_watch
from harness.redis.command_table import FLUSHES
from harness.redis.resp import Command, Error
from harness.redis.version import Version
from targets.engine.execution import Call
from targets.engine.lua.eval_commands import parse_script_flags, split_keys_and_argv
from targets.engine.lua.functions import load_function_bodies
from targets.engine.lua.interpreter import Interpreter
from targets.engine.lua.scripts import Run, Script
from targets.engine.models.base import UNUSED_RNG
from targets.engine.models.protocol import NEVER_MS
from targets.engine.protocol import Context
from targets.engine.state import State
from targets.engine.table import CommandSpec, find
from targets.engine.values import Hash, Stream

Table = Mapping[bytes, CommandSpec[Any]]
_ON_ANY_TYPE: Final = frozenset({"DEL", "EXISTS", "TYPE", "UNLINK"})
# Commands that reply in an unspecified order. Such a reply is fully determined only if it has at
# most this many elements.
_UNORDERED: Final = {
    "HGETALL": 2,
    "HKEYS": 1,
    "HVALS": 1,
    "SDIFF": 1,
    "SINTER": 1,
    "SMEMBERS": 1,
    "SUNION": 1,
}
# determined only without options
_EXPIRING: Final = frozenset({"EXPIRE", "EXPIREAT", "PEXPIRE", "PEXPIREAT"})
_DETERMINED_BY_VALUE: Final = """
    APPEND BITCOUNT DECR DECRBY GET GETBIT GETDEL GETRANGE GETSET HDEL HEXISTS HGET HINCRBY
    HINCRBYFLOAT HLEN HMGET HMSET HSET HSETNX HSTRLEN INCR INCRBY INCRBYFLOAT LINDEX LINSERT LLEN
    LMOVE LPOP LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM MGET MSET MSETNX PSETEX RENAME RENAMENX RPOP
    RPOPLPUSH RPUSH RPUSHX SADD SCARD SDIFFSTORE SET SETBIT SETEX SETNX SETRANGE SINTERSTORE
    SISMEMBER SMISMEMBER SMOVE SREM STRLEN SUNIONSTORE ZADD ZCARD ZCOUNT ZINCRBY ZMSCORE ZPOPMAX
    ZPOPMIN ZRANGE ZRANGEBYSCORE ZRANK ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREVRANGE
    ZREVRANGEBYSCORE ZREVRANK ZSCORE
"""
_DETERMINED: Final = _ON_ANY_TYPE | _EXPIRING | {*_UNORDERED, *_DETERMINED_BY_VALUE.split()}
# Matches any `pcall`, except around a function of cjson, cmsgpack or struct, which calls no
# command.
_PCALL_AROUND_COMMANDS: Final = re.compile(rb"pcall(?!\s*\(\s*(?:cjson|cmsgpack|struct)\.)")
_FORMATTED_NUMBER: Final = re.compile(rb"-?(?:0|[1-9]\d*)(?:\.\d*[1-9])?(?:e[+-]?\d{1,3})?")
OFF_TRACE: Final = "a difference from the trace"  # a value of `ScriptInterpretation.stopped`
_STOPPED: Final = Error("ERR the model has stopped interpreting the script")
_UNKNOWN_SITE: Final = CallSite((None,), spreads=True, discarded=False, returned=False)


class Program(NamedTuple):
    """The source of a script, or of a library together with one of its functions.

    Attributes:
        function: The function's name in lower case; None for a script.
    """

    text: bytes
    function: bytes | None = None


class Trace(NamedTuple):
    """The commands that a script call executed on the server, as MONITOR showed them.

    Attributes:
        keys: The keys that the commands name.
        shortened: The positions of the commands whose long arguments were not recorded in full.
    """

    commands: Sequence[Command]
    keys: tuple[bytes, ...]
    shortened: Sequence[int]


class ScriptInterpretation(Call):
    """One interpretation of a script or function, which changes the keyspace.

    Attributes:
        stopped: Why the interpretation ended before the script did; None if it is complete.
        reply: The script's reply, if the interpretation is complete.
        unordered: The command whose reply the script returns, if the server chooses its order.
        informed: The script has read stored data, so a difference from the recording indicates
            different data.
        diverged: The script has issued a different command than MONITOR showed at that position.
        executed: The commands that were executed.
    """

    def __init__(
        self,
        keyspace: Keyspace,
        program: Program,
        trace: Sequence[Command] | None,
        times: Times,
        note_use: Callable[[Iterable[bytes]], None],
    ) -> None:
        """`note_use` is called with the keys of each command before it is executed."""
        super().__init__(keyspace.state, keyspace.commands, Context(times[0], UNUSED_RNG))
        self.stopped: str | None = None
        self.reply: Any = None
        self.unordered: Command | None = None
        self.informed = self.diverged = False
        self.executed: list[Command] = []
        self._keyspace, self._program, self._trace, self._times = keyspace, program, trace, times
        self._analysis = analyse_script(program.text)
        self._note_use = note_use
        self._next_site = 0
        self._failed = self._read_only = False

    def interpret(self, command: Command, *, failed: bool) -> None:
        """Run the program.

        Args:
            command: The EVAL, FCALL or similar command that called the program.
            failed: The recorded reply is an error, so any command may have ended the script.
        """
        self._failed, self._read_only = failed, command[0].upper().endswith(b"_RO")
        interpreter = _shared_interpreter()
        script = _compile_with_site_markers(self._program, self.version)
        interpreter.on_unspecified = self._on_unspecified
        try:
            if script is None:
                self._stop("a script that the model cannot run")
            else:
                run = Run(self, interpreter, script)
                self.reply = run.reply(*split_keys_and_argv(command), read_only=False)
        except Error as error:
            self._on_error(error)
        finally:
            interpreter.on_unspecified = None
        if self.stopped is None and self._trace is not None:
            self.diverged = len(self.executed) < len(self._trace)

    def remaining_writable_keys(self, declared: Sequence[bytes]) -> set[bytes] | None:
        """Return the keys that the rest of the script may write; None if it may write any."""
        first = self._next_site if self._analysis.sequential else 0
        return writable_keys(self._analysis, first, self.table, declared)

    def allow_abort(self) -> None:
        """Account for the possibility that the server ended the script early with an error.

        A server does so when it refuses a command, for example because of an ACL, or on SCRIPT
        KILL.
        """
        if self._trace is not None:
            self.diverged = self.diverged and len(self.executed) < len(self._trace)
        elif self._analysis.sequential and not self.executed:
            return  # the script has neither a command to refuse nor a loop to kill
        elif self.stopped is None and not isinstance(self.reply, Error):
            self._next_site = 0  # none of its writes is certain
            self._stop("an error in a script")

    def finish_unconditional(self, declared: Sequence[bytes]) -> None:
        """Execute the rest of a script that has no branches and is known to have succeeded.

        A command with a computed argument makes its keys unknown.
        """
        source = self._analysis
        if not source.unconditional or self.remaining_writable_keys(declared) is None:
            return
        for site in source.sites[self._next_site :]:
            keys = writable_keys(source._replace(sites=[site]), 0, self.table, declared) or ()
            command = [_resolve_argument(argument, declared) for argument in site.arguments]
            self._note_use(keys)
            if None in command:
                self._keyspace.forget(keys, self.stopped or "")
            else:
                self.executed.append(tuple(each or b"" for each in command))
                self._keyspace.apply(self.executed[-1], self._times)
        self._next_site = len(source.sites)

    def _stop(self, reason: str) -> None:
        self.stopped = self.stopped or reason

    def _on_unspecified(self, what: str) -> None:
        self._stop(what)

    def _on_error(self, error: Error) -> None:
        # The error may occur only in this implementation of Lua, so it is no evidence of a
        # violation.
        self._stop("an error in a script")

    def _on_refusal(self, command: Command, site: CallSite) -> Error | None:
        """Stop at a command that the model lacks, or that the server may refuse.

        The return value is what the script receives as the command's result.
        """
        self._stop(f"{command[0].decode('latin-1').upper()} in a script")
        return _STOPPED

    def run(self, command: Command) -> Any:
        """Execute a command of the script."""
        if self.stopped is not None:
            return _STOPPED
        number, command = _split_site_marker(command)
        site = _UNKNOWN_SITE if number is None else self._analysis.sites[number]
        entry = find(self.table, command)
        keys = command_keys_or_none(entry, command)
        if entry is None or keys is None or entry.noscript or self._is_refused(entry, command):
            return self._on_refusal(command, site)
        if self._trace is not None:
            if not self._is_next_in_trace(command):
                # MONITOR omits some commands without keys. It also omits a command that the server
                # refused, as for an ACL, and after `pcall` the script continues. A server may
                # also format a number in a way that the model does not know.
                is_close = _matches_traced_command(
                    command, self._trace[len(self.executed) :], _equal_as_floats
                )
                self.diverged = bool(keys) and not (is_close or self._may_catch_refusals())
                self._stop(OFF_TRACE)
                return _STOPPED
            command = self._trace[len(self.executed)]
        self.executed.append(command)
        if number is not None:
            self._next_site = number + 1
        return self._execute(entry, command, keys, site)

    def _is_refused(self, entry: CommandSpec[Any], command: Command) -> bool:
        """Return whether the server may have refused a write because the script is read-only.
        MONITOR does not show a refused command."""
        if not entry.write:
            return False
        if self._read_only or self.deny:
            return True
        if self._trace is None:
            return self._failed and b"no-writes" in self._program.text
        return not self._is_next_in_trace(command) and b"no-writes" in self._program.text

    def _may_catch_refusals(self) -> bool:
        return _PCALL_AROUND_COMMANDS.search(self._program.text) is not None

    def _is_next_in_trace(self, command: Command) -> bool:
        """Return whether a command is the next that MONITOR showed for this script call."""
        position = len(self.executed)
        return _matches_traced_command(
            command, (self._trace or ())[position : position + 1], _are_formats_of_same_number
        )

    def _execute(
        self, entry: CommandSpec[Any], command: Command, keys: Sequence[bytes], site: CallSite
    ) -> Any:
        keyspace, name, discarded = self._keyspace, entry.name, site.discarded
        self._note_use(keyspace.keys if name in FLUSHES else keys)
        if not self._is_determined(name, command, keys):
            keyspace.apply(command, self._times)
            if self._failed or not discarded:
                self._stop(f"{name} in a script")
                return _STOPPED
            return None
        watch_exempt_keys = (
            keys_ignored_by_watch(name, keys, self.state) if keyspace.watches else ()
        )
        self.writes = {}
        reply = super().run(command)
        if self.writes:
            called, returned = self._times
            keyspace.record_writes(
                self.writes, NEVER_MS if returned is None else returned - called, watch_exempt_keys
            )
        if isinstance(reply, Error):  # the text of an error differs between versions
            keyspace.apply(command, self._times)  # a server with more options may have written
            self._stop(f"{name} in a script")
            return _STOPPED
        if name in _UNORDERED and not discarded and _flat_length(reply) > _UNORDERED[name]:
            if not site.returned or b"setresp" in self._program.text:
                self._stop(f"{name} in a script")
                return _STOPPED
            self.unordered = command
        self.informed = self.informed or not discarded
        return reply

    def _is_determined(self, name: str, command: Command, keys: Sequence[bytes]) -> bool:
        """Return whether the keyspace determines a command's reply, apart from its order."""
        if name not in _DETERMINED or not self._keyspace.unknown.isdisjoint(keys):
            return False
        if name in _EXPIRING and len(command) > 3:
            return False
        if name == "ZRANGE" and b"BYLEX" in map(bytes.upper, command[4:]):
            return False
        for value in map(self.state.values.get, keys):
            has_field_ttls = isinstance(value, Hash) and (value.ends or value.lapsed)
            if has_field_ttls or (isinstance(value, Stream) and name not in _ON_ANY_TYPE):
                return False
        return True


def command_keys_or_none(
    entry: CommandSpec[Any] | None, command: Command
) -> Sequence[bytes] | None:
    """Return the keys of a command; None if the model lacks the command or rejects its syntax."""
    if entry is not None and entry.has_valid_arity(command):
        with suppress(Error):
            return entry.keys_of(command)
    return None


def writable_keys(
    source: ScriptAnalysis, first_site: int, table: Table, declared: Sequence[bytes]
) -> set[bytes] | None:
    """Return the keys that a script may write from one `redis.call` onwards.

    `first_site` is the number of that call in the source. Returns None if the script may write any
    key.
    """
    found: set[bytes] = set()
    for site in source.sites[first_site:]:
        for argument in _keys_written_at_site(site, table):
            if isinstance(argument, bytes):
                found.add(argument)
            elif isinstance(argument, int):
                found.update(declared[argument - 1 : argument])
            elif argument is AnyDeclaredKey:
                found.update(declared)
            else:
                return None
    return found if source.complete else None


def _resolve_argument(argument: Argument, declared: Sequence[bytes]) -> bytes | None:
    if isinstance(argument, int):
        return declared[argument - 1] if 0 < argument <= len(declared) else None
    return argument if isinstance(argument, bytes) else None


def _keys_written_at_site(site: CallSite, table: Table) -> Iterator[Any]:
    """Yield the keys that one `redis.call` in a script may write; None for unknown keys."""
    name = site.arguments[0]
    entry = table.get(name.upper()) if isinstance(name, bytes) else None
    if entry is not None and not entry.write and not entry.container:
        return
    if entry is None or entry.movable is not None or entry.keys[0] == 0:
        yield None
        return
    first, last, step = entry.keys
    yield from site.arguments[first : last + 1 if last > 0 else None : step]
    if site.spreads and (last < 0 or last >= len(site.arguments) - 1):
        yield site.arguments[-1]


class FirstCommandProbe(Call):
    """Runs a script until its first command, which cannot depend on stored data.

    Attributes:
        is_write: Whether that command may write; None if the script issued no command.
    """

    def __init__(self, state: State, table: Table) -> None:
        super().__init__(state, table, Context(0, random.Random(0)))
        self.is_write: bool | None = None

    def run(self, command: Command) -> Any:
        if not self.in_script:
            return super().run(command)
        if self.is_write is None:
            entry = find(self.table, command)
            self.is_write = entry is not None and entry.write
        return _STOPPED


@cache
def _shared_interpreter() -> Interpreter:
    return Interpreter(reports_unspecified=True)


@lru_cache(1000)
def _compile_with_site_markers(program: Program, version: Version) -> Script | None:
    """Compile a script so that each command carries the number of its `redis.call`.

    Returns None if the script does not compile, or if its commands may depend on more than the
    stored data.
    """
    interpreter, source = _shared_interpreter(), analyse_script(program.text)
    if b"_VERSION" in program.text:  # the model does not know the patch level
        return None
    try:
        if program.function is None:
            code = parse_script_flags(source.marked)[1]
            return Script(interpreter.compiled(code, b"user_script"), b"", None, is_function=False)
        bodies = load_function_bodies(interpreter, source.marked, version)
    except Error:
        return None
    body = bodies.get(program.function)
    if body is None or not source.complete or _keeps_state(interpreter, body, source):
        return None
    return Script(body, program.function, None, is_function=True)


def _keeps_state(interpreter: Interpreter, body: Any, source: ScriptAnalysis) -> bool:
    """Return whether a function can keep a value from one call to the next.

    It can if it captures a variable that is reassigned or that holds a table.
    """
    return any(
        name in source.reassigned or is_table for name, is_table in interpreter.upvalues(body)
    )


def _split_site_marker(command: Command) -> tuple[int | None, Command]:
    """Return the number of the `redis.call` that issued a command, and the plain command."""
    parts = command[0].split(SITE_MARK, 2)
    if len(parts) < 3 or parts[0] or not parts[1].isdigit():
        return None, command
    return int(parts[1]), (parts[2], *command[1:])


def _flat_length(reply: Iterable[Any]) -> int:
    return sum(len(each) if isinstance(each, tuple | list) else 1 for each in reply)


def _matches_traced_command(
    command: Command, traced: Sequence[Command], is_equal: Callable[[bytes, bytes], bool]
) -> bool:
    """Return whether a command equals the first command of `traced`.

    `is_equal` compares the arguments that are not identical.
    """
    if not traced or len(command) != len(traced[0]) or command[0].upper() != traced[0][0].upper():
        return False
    pairs = zip(command[1:], traced[0][1:], strict=True)
    return all(arg == traced_arg or is_equal(arg, traced_arg) for arg, traced_arg in pairs)


def _equal_as_floats(first: bytes, second: bytes) -> bool:
    try:
        return float(first) == float(second)
    except ValueError:
        return False


def _are_formats_of_same_number(first: bytes, second: bytes) -> bool:
    """Return whether two arguments are ways in which servers format the same Lua number.

    Equality as floats is not enough, because different stored data can round to the same double:
    two 64-bit ids, or `1.1` and `1.10`.
    """
    if not (
        _equal_as_floats(first, second) and all(map(_FORMATTED_NUMBER.fullmatch, (first, second)))
    ):
        return False
    number = float(first)
    notations = {Decimal(number), *map(Decimal, (repr(number), f"{number:.16g}", f"{number:.17g}"))}
    return {Decimal(first.decode()), Decimal(second.decode())} <= notations
