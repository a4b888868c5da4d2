"""FUNCTION and FCALL: libraries of Lua functions, which are replicated like keys.

The engine's state stores each library's code and the names and flags that it registers. The Lua
functions are created on the first call, in an interpreter private to that state, because they can
keep values between calls.

A replica must accept every library that its primary accepted. So code is validated in a fresh
interpreter, with the same work limit on every node. Code from a client also has a time limit, and a
memory limit far below a replica's.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from lupa import lua51

from harness.redis.globs import matches_glob
from harness.redis.resp import OK, Command, Error, Map, Members, Simple
from harness.redis.version import Version
from targets.engine.execution import Call, Commands, add_container
from targets.engine.lua.conversion import to_lua
from targets.engine.lua.eval_commands import NOT_BUSY, RUN_FLAGS, split_keys_and_argv, split_shebang
from targets.engine.lua.interpreter import MAX_SOURCE_BYTES, Interpreter, borrow_interpreter
from targets.engine.lua.scripts import FLAGS, Run, Script, error_details
from targets.engine.parsing import quote_for_error
from targets.engine.protocol import NEVER_MS
from targets.engine.serialization import rdb
from targets.engine.table import numkeys_finder, wrong_subcommand_args
from targets.engine.values import Function, Library
from targets.engine.version import REFERENCE

COMMANDS: Commands = Commands()

RDB_OPCODE: Final = 0xF5  # the RDB opcode of a library
MAX_LOAD_UNITS: Final = 1_000_000
# Limits the time for loading a library that a client sent. It is less than the safety margin of the
# primary's lease, which cannot be renewed meanwhile.
MAX_LOAD_NS: Final = 250_000_000
MAX_LOAD_BYTES: Final = 16 << 20
MAX_CACHED_LIBRARIES: Final = 32
_VALID_NAME: Final = re.compile(rb"\w+")
_WRONG_NAME: Final = (
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least "
    "one character long"
)
_REGISTER_ARGUMENT_TYPES: Final = {  # the arguments of redis.register_function, and their types
    b"function_name": "string",
    b"callback": "function",
    b"description": "string",
    b"flags": "table",
}
Libraries = dict[bytes, Library]
IsLate = Callable[[], bool]
# The functions that recently validated libraries registered, by library code.
_validated_libraries: dict[bytes, Mapping[bytes, Function]] = {}


class _LibraryLoad:
    """One execution of a library's code, which also limits its work as a `Budget`.

    `bodies` are the registered Lua functions, by lower-case name.
    """

    units = MAX_LOAD_UNITS

    def __init__(
        self, interpreter: Interpreter, code: bytes, version: Version, is_late: IsLate | None = None
    ) -> None:
        """Run the code. Raises `Error`."""
        self.functions: dict[bytes, Function] = {}
        self.bodies: dict[bytes, Any] = {}
        self._interpreter = interpreter
        self._is_late = is_late
        self._limit_exceeded = self.pauses = False
        try:
            body = interpreter.compiled(code[code.index(b"\n") :], b"user_function")
        except Error as e:
            raise Error(f"ERR Error compiling function: {e}") from None
        done, raised = interpreter.register(body, version, self, self._on_register_function)
        if self._limit_exceeded or not done:
            text = (
                "ERR FUNCTION LOAD timeout"
                if self._limit_exceeded
                else error_details(interpreter, raised)[0]
            )
            raise Error(f"ERR Error registering functions: {text}")
        if not self.functions:
            raise Error("ERR No functions registered")

    def next_allowance(self) -> int:
        self._limit_exceeded = True
        return 0

    def before_long_call(self) -> None:
        """Do nothing: loading never pauses, and its limits keep it short."""

    def is_exceeded(self) -> bool:
        self._limit_exceeded = self._limit_exceeded or (
            self._is_late is not None and self._is_late()
        )
        return self._limit_exceeded

    def _on_register_function(self, *values: Any) -> Any:
        try:
            self._add_function(
                self._parse_named_arguments(*values)
                if len(values) == 1
                else _parse_positional_arguments(values)
            )
        except Error as e:
            return to_lua(self._interpreter.lua, e, 2)
        return None

    def _parse_named_arguments(self, table: Any) -> dict[bytes, Any]:
        tables = self._interpreter.tables
        if not tables.is_table(table):
            raise Error(
                "ERR calling redis.register_function with a single argument is only applicable to "
                "Lua table (representing named arguments)."
            )
        named = {}
        for name, value in tables.pairs(table):
            if not isinstance(name, bytes) or name.lower() not in _REGISTER_ARGUMENT_TYPES:
                raise Error("ERR unknown argument given to redis.register_function")
            kind, arg = _REGISTER_ARGUMENT_TYPES[name.lower()], name.lower().decode()
            if kind == "table" != _lua_type_name(value):
                raise Error(
                    "ERR flags argument to redis.register_function must be a table representing "
                    "function flags"
                )
            if kind != _lua_type_name(value):
                raise Error(f"ERR {arg} argument given to redis.register_function must be a {kind}")
            named[name.lower()] = value
        for name in (b"function_name", b"callback"):
            if name not in named:
                what = name.decode().replace("_", " ")
                raise Error(f"ERR redis.register_function must get a {what} argument")
        return named

    def _add_function(self, named: Mapping[bytes, Any]) -> None:
        name, table = named[b"function_name"], named.get(b"flags")
        flags = [] if table is None else [f for _, f in self._interpreter.tables.pairs(table)]
        if not all(isinstance(flag, bytes) and flag.lower() in FLAGS for flag in flags):
            raise Error("ERR unknown flag given")
        if not _VALID_NAME.fullmatch(name):
            raise Error(_WRONG_NAME)
        if name.lower() in self.functions:
            raise Error("ERR Function already exists in the library")
        ordered = tuple(flag for flag in FLAGS if flag in map(bytes.lower, flags))
        self.functions[name.lower()] = Function(name, named.get(b"description"), ordered)
        self.bodies[name.lower()] = named[b"callback"]


def _lua_type_name(value: Any) -> str | None:
    return "string" if isinstance(value, bytes) else lua51.lua_type(value)


def _parse_positional_arguments(values: tuple[Any, ...]) -> dict[bytes, Any]:
    if len(values) != 2:
        raise Error("ERR wrong number of arguments to redis.register_function")
    if _lua_type_name(values[0]) != "string":
        raise Error("ERR first argument to redis.register_function must be a string")
    if _lua_type_name(values[1]) != "function":
        raise Error("ERR second argument to redis.register_function must be a function")
    return {b"function_name": values[0], b"callback": values[1]}


def _parse_library_name(code: bytes) -> bytes:
    """Return the library name from the `#!` line. Raises `Error`."""
    if not code.startswith(b"#!"):
        raise Error("ERR Missing library metadata")
    (engine, *options), _ = split_shebang(code, "ERR Invalid library metadata")
    name = None
    for option in options:
        if not option.lower().startswith(b"name="):
            raise Error(f"ERR Invalid metadata value given: {quote_for_error(option)}")
        if name is not None:
            raise Error("ERR Invalid metadata value, name argument was given multiple times")
        name = option[5:]
    if name is None:
        raise Error("ERR Library name was not given")
    if not _VALID_NAME.fullmatch(name):
        raise Error(_WRONG_NAME)
    if engine.lower() != b"#!lua":
        raise Error(f"ERR Engine '{quote_for_error(engine[2:])}' not found")
    return name


def add_library(
    libraries: Libraries, code: bytes, is_late: IsLate | None, *, replace: bool
) -> bytes:
    """Add a library and return its name, or raise `Error` and change nothing.

    Args:
        is_late: Returns whether the time limit has passed. None for a library that a primary has
            already accepted, which must not fail on a slower node.
    """
    if len(code) > MAX_SOURCE_BYTES:
        raise Error(f"ERR a library has at most {MAX_SOURCE_BYTES} bytes")
    name = _parse_library_name(code)
    if name in libraries and not replace:
        raise Error(f"ERR Library '{name.decode()}' already exists")
    functions = _validated_libraries.get(code)
    if functions is None:
        interpreter = Interpreter() if is_late is None else Interpreter(MAX_LOAD_BYTES)
        functions = _LibraryLoad(interpreter, code, REFERENCE, is_late).functions
        if len(_validated_libraries) == MAX_CACHED_LIBRARIES:
            _validated_libraries.clear()
        _validated_libraries[code] = functions
    for function in functions.values():
        other = find_library_with_function(libraries, function.name)
        if other is not None and other.name != name:
            raise Error(f"ERR Function {function.name.decode()} already exists")
    libraries[name] = Library(name, code, functions)
    return name


def load_function_bodies(
    interpreter: Interpreter, code: bytes, version: Version
) -> dict[bytes, Any]:
    """Run the code of a library; return its Lua functions by lower-case name. Raises `Error`."""
    _parse_library_name(code)
    return _LibraryLoad(interpreter, code, version).bodies


def find_library_with_function(libraries: Libraries, function: bytes) -> Library | None:
    name = function.lower()
    return next((each for each in libraries.values() if name in each.functions), None)


def encode_libraries(libraries: Libraries) -> bytes:
    """Encode libraries for an RDB file."""
    return b"".join(
        bytes([RDB_OPCODE]) + rdb.encode_string(each.code) for each in libraries.values()
    )


# --- commands


def _access_libraries(call: Call) -> Libraries:
    """Return the function libraries, and record that the running command accessed them."""
    call.functions = True
    return call.state.libraries


def _load_timeout_check(call: Call) -> IsLate | None:
    """Return a function that reports whether loading a library has timed out.

    Returns None while a replicated command is applied, which has no time limit.
    """
    if call.time_ms == NEVER_MS:
        return None
    clock = call.state.clock or int  # int() is 0, so there is no timeout without a clock
    end_ns = clock() + MAX_LOAD_NS
    return lambda: clock() > end_ns


def _call_function(call: Call, cmd: Command, *, read_only: bool) -> Any:
    library, name = find_library_with_function(_access_libraries(call), cmd[1]), cmd[1].lower()
    if library is None:
        raise Error("ERR Function not found")
    keys, argv = split_keys_and_argv(cmd, "ERR Bad number of keys provided")
    function = library.functions[name]
    with borrow_interpreter(call.state.interpreters) as interpreter:
        bodies = interpreter.functions.get(library)
        if bodies is None:
            bodies = _LibraryLoad(interpreter, library.code, call.version).bodies
            interpreter.functions[library] = bodies
        script = Script(bodies.get(name), function.name, function.flags, is_function=True)
        return Run(call, interpreter, script).reply(keys, argv, read_only=read_only)


@COMMANDS.command("FCALL", -3, RUN_FLAGS, movable=numkeys_finder(2))
def _fcall(call: Call, cmd: Command) -> Any:
    return _call_function(call, cmd, read_only=False)


@COMMANDS.command("FCALL_RO", -3, "readonly " + RUN_FLAGS, movable=numkeys_finder(2))
def _fcall_ro(call: Call, cmd: Command) -> Any:
    return _call_function(call, cmd, read_only=True)


add_container(COMMANDS, "FUNCTION")


@COMMANDS.command("FUNCTION|LOAD", -3, "write denyoom noscript")
def _function_load(call: Call, cmd: Command) -> Any:
    for arg in cmd[2:-1]:
        if arg.upper() != b"REPLACE":
            raise Error(f"ERR Unknown option given: {quote_for_error(arg)}")
    try:
        name = add_library(
            _access_libraries(call), cmd[-1], _load_timeout_check(call), replace=len(cmd) > 3
        )
    except Error as e:
        api = "server" if call.version.kind == "valkey" else "redis"
        raise Error(str(e).replace("redis.register_", f"{api}.register_")) from None
    call.propagate_instead(cmd)
    return name


@COMMANDS.command("FUNCTION|DELETE", 3, "write noscript")
def _function_delete(call: Call, cmd: Command) -> Any:
    if _access_libraries(call).pop(cmd[2], None) is None:
        raise Error("ERR Library not found")
    call.propagate_instead(cmd)
    return OK


@COMMANDS.command("FUNCTION|FLUSH", -2, "write noscript")
def _function_flush(call: Call, cmd: Command) -> Any:
    if len(cmd) > 3:
        raise wrong_subcommand_args(cmd)
    if len(cmd) == 3 and cmd[2].upper() not in (b"SYNC", b"ASYNC"):
        raise Error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    _access_libraries(call).clear()
    call.propagate_instead(cmd)
    return OK


@COMMANDS.command("FUNCTION|DUMP", 2, "noscript")
def _function_dump(call: Call, cmd: Command) -> Any:
    return rdb.with_footer(encode_libraries(_access_libraries(call)))


@COMMANDS.command("FUNCTION|RESTORE", -3, "write denyoom noscript")
def _function_restore(call: Call, cmd: Command) -> Any:
    if len(cmd) > 4:
        raise wrong_subcommand_args(cmd)
    policy = cmd[3].upper() if len(cmd) == 4 else b"APPEND"
    if policy not in (b"APPEND", b"REPLACE", b"FLUSH"):
        raise Error(
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        )
    codes, libraries = _parse_payload(cmd[2]), _access_libraries(call)
    names = [_parse_library_name(code) for code in codes]
    taken = next((name for name in names if name in libraries), None)
    if taken is not None and policy == b"APPEND":
        raise Error(f"ERR Library {taken.decode()} already exists")
    # Build the result in a copy, so that a failure leaves the libraries unchanged.
    after = {
        n: library for n, library in libraries.items() if policy != b"FLUSH" and n not in names
    }
    is_late = _load_timeout_check(call)
    for code in codes:
        add_library(after, code, is_late, replace=False)
    call.state.libraries = after
    call.propagate_instead(cmd)
    return OK


def _parse_payload(payload: bytes) -> list[bytes]:
    """Return the code of each library in a FUNCTION DUMP payload."""
    if not rdb.is_dump(payload):
        raise Error("ERR DUMP payload version or checksum are wrong")
    # The last 10 bytes are the footer: the RDB version and the checksum.
    source, codes = rdb.Reader(payload[:-10]), []
    try:
        while source.at < len(payload) - 10:
            if source.byte() != RDB_OPCODE:
                raise Error("ERR given type is not a function")
            codes.append(source.string())
    except rdb.Malformed:
        raise Error("ERR Failed loading library payload") from None
    return codes


@COMMANDS.command("FUNCTION|LIST", -2, "noscript")
def _function_list(call: Call, cmd: Command) -> Any:
    args, with_code, pattern = list(cmd[2:]), False, None
    while args:
        arg = args.pop(0)
        if arg.upper() == b"WITHCODE" and not with_code:
            with_code = True
        elif arg.upper() != b"LIBRARYNAME" or pattern is not None:
            raise Error(f"ERR Unknown argument {quote_for_error(arg)}")
        elif not args:
            raise Error("ERR library name argument was not given")
        else:
            pattern = args.pop(0).lower()
    return [
        _library_entry(library, with_code=with_code)
        for name, library in _access_libraries(call).items()
        if pattern is None or matches_glob(name.lower(), pattern)
    ]


def _library_entry(library: Library, *, with_code: bool) -> Map:
    functions = [
        Map([(b"name", name), (b"description", text), (b"flags", Members(map(Simple, flags)))])
        for name, text, flags in library.functions.values()
    ]
    reply = Map([(b"library_name", library.name), (b"engine", b"LUA"), (b"functions", functions)])
    if with_code:
        reply.append((b"library_code", library.code))
    return reply


def function_stats_reply(libraries: int, functions: int, running: Map | None = None) -> Map:
    """Return the reply to FUNCTION STATS."""
    counts = Map([(b"libraries_count", libraries), (b"functions_count", functions)])
    return Map([(b"running_script", running), (b"engines", Map([(b"LUA", counts)]))])


@COMMANDS.command("FUNCTION|STATS", 2, "noscript allow_busy")
def _function_stats(call: Call, cmd: Command) -> Any:
    libraries = _access_libraries(call).values()
    return function_stats_reply(len(libraries), sum(len(each.functions) for each in libraries))


@COMMANDS.command("FUNCTION|KILL", 2, "noscript allow_busy")
def _function_kill(call: Call, cmd: Command) -> Any:
    raise Error(NOT_BUSY)
