"""EVAL, EVALSHA, their read-only variants, and SCRIPT."""

import hashlib
from collections.abc import Collection, Sequence
from typing import Any

from harness.redis.resp import OK, Command, Error, split_line
from targets.engine.execution import Call, Commands, add_container
from targets.engine.lua.interpreter import MAX_SOURCE_BYTES, Interpreter, borrow_interpreter
from targets.engine.lua.scripts import FLAGS, Run, Script
from targets.engine.parsing import NOT_AN_INTEGER, integer, quote_for_error
from targets.engine.table import numkeys_finder

COMMANDS: Commands = Commands()

NO_SCRIPT = "NOSCRIPT No matching script. Please use EVAL."
NOT_BUSY = "NOTBUSY No scripts in execution right now."
# the COMMAND INFO flags of every command that runs a script
RUN_FLAGS = "noscript stale skip_monitor no_mandatory_keys"


def script_sha(text: bytes) -> bytes:
    """Return the SHA-1 of a script in hexadecimal, as EVALSHA takes it."""
    return hashlib.sha1(text).hexdigest().encode()


def split_keys_and_argv(cmd: Command, error: str = NOT_AN_INTEGER) -> tuple[Command, Command]:
    """Return the keys that are passed to a script or function, and its other arguments."""
    count = integer(cmd[2], error)
    if count > len(cmd) - 3:
        raise Error("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise Error("ERR Number of keys can't be negative")
    return cmd[3 : 3 + count], cmd[3 + count :]


def split_shebang(text: bytes, error: str) -> tuple[Sequence[bytes], bytes]:
    """Split off the `#!` line; return its arguments and the rest, with line numbers preserved."""
    line, found, rest = text.partition(b"\n")
    try:
        if found:
            return split_line(line), found + rest
    except ValueError:
        pass
    raise Error(error)


def parse_script_flags(text: bytes) -> tuple[Collection[bytes] | None, bytes]:
    """Return a script's flags (None without a `#!` line) and its code. Raises `Error`."""
    if not text.startswith(b"#!"):
        return None, text
    (engine, *options), code = split_shebang(text, "ERR Invalid script shebang")
    if engine != b"#!lua":
        raise Error(f"ERR Unexpected engine in script shebang: {quote_for_error(engine)}")
    flags: list[bytes] = []
    for option in options:
        if not option.startswith(b"flags="):
            raise Error(f"ERR Unknown lua shebang option: {quote_for_error(option)}")
        flags += option[6:].split(b",") if option[6:] else ()
    for flag in flags:
        if flag not in FLAGS:
            raise Error(f"ERR Unexpected flag in script shebang: {quote_for_error(flag)}")
    return flags, code


def _load_script(call: Call, interpreter: Interpreter, text: bytes) -> Script:
    """Compile a script, and cache it for EVALSHA."""
    if len(text) > MAX_SOURCE_BYTES:
        raise Error(f"ERR a script has at most {MAX_SOURCE_BYTES} bytes")
    flags, code = parse_script_flags(text) if call.version.since((7, 0), (0, 0)) else (None, text)
    try:
        body = interpreter.compiled(code, b"user_script")
    except Error as e:
        raise Error(f"ERR Error compiling script (new function): {e}") from None
    sha = script_sha(text)
    call.state.scripts[sha] = text
    return Script(body, sha, flags, is_function=False)


def _run_script(call: Call, text: bytes, cmd: Command, *, read_only: bool = False) -> Any:
    keys, argv = split_keys_and_argv(cmd)
    with borrow_interpreter() as interpreter:
        script = _load_script(call, interpreter, text)
        return Run(call, interpreter, script).reply(keys, argv, read_only=read_only)


def _source_by_sha(call: Call, cmd: Command) -> bytes:
    if len(cmd[1]) != 40:
        raise Error(NO_SCRIPT)
    # As in Redis, an invalid numkeys is reported before a missing script.
    split_keys_and_argv(cmd)
    text = call.state.scripts.get(cmd[1].lower())
    if text is None:
        raise Error(NO_SCRIPT)
    return text


@COMMANDS.command("EVAL", -3, RUN_FLAGS, movable=numkeys_finder(2))
def _eval(call: Call, cmd: Command) -> Any:
    return _run_script(call, cmd[1], cmd)


@COMMANDS.command("EVALSHA", -3, RUN_FLAGS, movable=numkeys_finder(2))
def _evalsha(call: Call, cmd: Command) -> Any:
    return _run_script(call, _source_by_sha(call, cmd), cmd)


@COMMANDS.command("EVAL_RO", -3, "readonly " + RUN_FLAGS, movable=numkeys_finder(2))
def _eval_ro(call: Call, cmd: Command) -> Any:
    return _run_script(call, cmd[1], cmd, read_only=True)


@COMMANDS.command("EVALSHA_RO", -3, "readonly " + RUN_FLAGS, movable=numkeys_finder(2))
def _evalsha_ro(call: Call, cmd: Command) -> Any:
    return _run_script(call, _source_by_sha(call, cmd), cmd, read_only=True)


add_container(COMMANDS, "SCRIPT")


@COMMANDS.command("SCRIPT|LOAD", 3, "noscript stale")
def _script_load(call: Call, cmd: Command) -> Any:
    with borrow_interpreter() as interpreter:
        return _load_script(call, interpreter, cmd[2]).name


@COMMANDS.command("SCRIPT|EXISTS", -3, "noscript")
def _script_exists(call: Call, cmd: Command) -> Any:
    return [int(sha.lower() in call.state.scripts) for sha in cmd[2:]]


@COMMANDS.command("SCRIPT|FLUSH", -2, "noscript")
def _script_flush(call: Call, cmd: Command) -> Any:
    if len(cmd) > 3 or (len(cmd) == 3 and cmd[2].upper() not in (b"SYNC", b"ASYNC")):
        raise Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    call.state.scripts.clear()
    return OK


@COMMANDS.command("SCRIPT|KILL", 2, "noscript allow_busy")
def _script_kill(call: Call, cmd: Command) -> Any:
    """Reply NOTBUSY. While a script runs, the server handles this command, not the engine."""
    raise Error(NOT_BUSY)
