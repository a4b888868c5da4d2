"""A sandboxed Lua 5.1 interpreter that runs scripts and functions within resource limits.

The environment is built from an allowlist of functions, since lupa exposes `python.eval`, `io` and
`os`. Memory addresses are hidden.

A run may use up to MAX_MEMORY_BYTES, and has a `Budget` of work. A unit of work is one instruction,
or 16 bytes processed by a C function. Lua cannot interrupt C functions, so those that can take long
are replaced in functions.lua.

All engines of a process share interpreters for scripts, because creating an interpreter takes
milliseconds. A paused script holds on to its interpreter: two runs on one Lua stack would have to
finish in reverse order.
"""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from importlib import resources
from itertools import islice
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from lupa import lua51

from harness.redis.resp import Error
from harness.redis.version import Version
from targets.engine.lua.libraries import (
    LARGE_BYTES,
    LARGE_ELEMENTS,
    MAX_ELEMENTS,
    TableOperations,
    build_lua_libraries,
)
from targets.engine.values import Library
from targets.engine.version import reported_redis_version

MAX_MEMORY_BYTES = 128 << 20  # per interpreter
MAX_GARBAGE_BYTES = MAX_MEMORY_BYTES // 4  # an interpreter that uses more is not reused
MAX_SOURCE_BYTES = 1 << 20
MAX_PATTERN_STEPS = 1e8  # a pattern that may take more steps is matched in Lua, not in C
LONG_CALL_UNITS = LARGE_BYTES // 16  # a call of a C function with this much work is long
_SOURCES = {
    name: resources.files("targets.engine").joinpath(f"lua/{name}.lua").read_bytes()
    for name in ("bounds", "patterns", "environment", "functions")
}


class Budget(Protocol):
    """Limits the work of one script execution, in units of about one Lua instruction.

    `units` is the initial allowance, and `pauses` is whether the server may pause the script.
    """

    units: int
    pauses: bool

    def next_allowance(self) -> int:
        """Return how many more units of work a script may do, once it has used up the last ones."""
        ...

    def is_exceeded(self) -> bool: ...

    def before_long_call(self) -> None:
        """Prepare for a call that processes a large value and cannot be interrupted."""
        ...


def _deny_attribute_access(thing: Any, name: Any, setting: bool) -> Any:
    raise AttributeError("scripts may not access attributes of Python objects")


class Interpreter:
    """A reusable Lua runtime.

    Attributes:
        functions: The Lua functions of each library, by name.
        field: Reads a table's field without its metatable, which could run a script's code.
        on_unspecified: With `reports_unspecified`, called with a description whenever a script
            observes something that may differ on another server, such as table order.
    """

    def __init__(
        self, memory_bytes: int = MAX_MEMORY_BYTES, *, reports_unspecified: bool = False
    ) -> None:
        self.on_unspecified: Callable[[str], None] | None = None
        self._memory_bytes = memory_bytes
        self.functions: WeakKeyDictionary[Library, dict[bytes, Any]] = WeakKeyDictionary()
        self.compiled = lru_cache(maxsize=1000)(self._compile_uncached)
        self._cached_version_table = lru_cache(self._version_table)
        self._budget: Budget
        # Lua keeps an object until its own collector runs. It receives only these forwarders, so
        # that an idle interpreter does not keep the server behind the callbacks alive.
        self._callbacks: tuple[Callable[..., Any], ...] = ()
        self._callback_forwarders = (
            self._wrap_callback(lambda *args: self._callbacks[0](*args)),
            self._wrap_callback(lambda *args: self._callbacks[1](*args)),
        )
        # An interruption, such as Ctrl-C or a timeout, of Python code called from Lua. Lua treats
        # it as a script error that `pcall` can catch, so it is re-raised after the run.
        self._interrupted: BaseException | None = None
        self.lua = lua = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_deny_attribute_access,
            max_memory=memory_bytes,
        )
        self._lift_memory_limit()
        # lupa finds an object's Lua wrapper by its index in a weak table. Between a wrapper's
        # collection and its finalizer, another object can take that index, and would then be
        # passed instead. This reference prevents the collection.
        self._pinned_forwarders = lua.table(*self._callback_forwarders)
        python = map(
            self._wrap_callback,
            (
                self._should_stop,
                self._next_allowance,
                self._before_long_call,
                self._lift_memory_limit,
                self._set_memory_limit,
            ),
        )
        begin, finish, outside, spend = self._run_sandbox_chunk(
            "bounds", memory_bytes, LONG_CALL_UNITS, *python
        )
        pauses = self._wrap_callback(lambda: self._budget.pauses)
        self._run_sandbox_chunk(
            "functions", MAX_PATTERN_STEPS, spend, pauses, *self._run_sandbox_chunk("patterns")
        )
        report = self._wrap_callback(self._report_unspecified) if reports_unspecified else None
        self._compile, self._run, self._register, self.field, null, self._upvalues = (
            self._run_sandbox_chunk(
                "environment",
                self._wrap_callback(self._call_library_function),
                begin,
                finish,
                outside,
                report,
            )
        )
        self.tables = TableOperations(
            make=lambda pairs: lua.table_from(dict(pairs)),
            is_table=lambda value: lua51.lua_type(value) == "table",
            pairs=self._table_pairs,
            null=null,
            is_null=lambda value: lua51.lua_type(value) == "userdata",
            on_large_value=self._before_long_call,
        )
        self._libraries = build_lua_libraries(self.tables)

    def _table_pairs(
        self, table: Any, on_large: Callable[[], None] = lambda: None
    ) -> list[tuple[Any, Any]]:
        items = table.items()
        pairs = list(islice(items, LARGE_ELEMENTS))
        if len(pairs) == LARGE_ELEMENTS:
            on_large()
            pairs += islice(items, MAX_ELEMENTS + 1 - LARGE_ELEMENTS)
        is_watched = self.on_unspecified is not None and len(pairs) > 1
        # Lua specifies the iteration order only for sequences.
        if is_watched and self.tables.array_of(pairs) is None:
            self._report_unspecified(b"the order of a Lua table")
        return pairs

    def _report_unspecified(self, what: bytes) -> None:
        if self.on_unspecified is not None:
            self.on_unspecified(f"{what.decode()} in a script")

    def upvalues(self, function: Any) -> list[tuple[bytes, bool]]:
        """Return the variables that a function can reach, each with whether it holds a table."""
        return list(self._upvalues(function).items())

    def _compile_uncached(self, text: bytes, source: bytes) -> Any:
        """Compile source to a Lua function. Raises `Error` with Lua's message on failure."""
        compiled = self._compile(text, source)
        if isinstance(compiled, tuple):
            raise Error(compiled[1].decode("utf-8", "surrogateescape"))
        return compiled

    def run(
        self,
        function: Any,
        version: Version,
        budget: Budget,
        inputs: tuple[Any, Any, bool],
        *callbacks: Callable[..., Any],
    ) -> tuple[bool, Any]:
        """Run a script; return (whether it succeeded, its result or error).

        Args:
            inputs: The Lua tables of the keys and of the arguments, and whether the code is a
                function of a library.
            callbacks: A function that executes a command, and one that handles the script's other
                requests. See `run` in environment.lua.
        """
        self._callbacks = callbacks
        try:
            forwarders = self._callback_forwarders
            return self._run_within_budget(
                self._run, function, version, budget, *inputs, *forwarders
            )
        finally:
            self._callbacks = ()

    def register(
        self, code: Any, version: Version, budget: Budget, note: Callable[..., Any]
    ) -> tuple[bool, Any]:
        """Run a library's code, calling `note` for each function that it registers.

        Returns (whether the code succeeded, its result or error).
        """
        return self._run_within_budget(
            self._register, code, version, budget, self._wrap_callback(note)
        )

    def _run_within_budget(
        self, run: Any, function: Any, version: Version, budget: Budget, *more: Any
    ) -> tuple[bool, Any]:
        self._budget, self._interrupted = budget, None
        self.tables.options.clear()
        try:
            done, result = run(function, self._cached_version_table(version), budget.units, *more)
        finally:
            # The script's work limiter references a server's data, which an idle interpreter must
            # not keep alive.
            del self._budget
        if self._interrupted is not None:
            raise self._interrupted
        return done, result

    def _version_table(self, version: Version) -> Any:
        """Return the Lua table that selects the server version that environment.lua emulates."""
        major, minor, patch = number = reported_redis_version(version)
        return self.lua.table_from(
            {
                b"text": b"%d.%d.%d" % number,
                b"number": major << 16 | minor << 8 | patch,
                b"valkey": version.kind == "valkey",
                b"clock": version.since((7, 4), (8, 0)),
                b"lenient": not version.since((7, 0), (0, 0)),
                b"shortest": version.since((7, 2), (7, 2)),
            }
        )

    # --- callbacks from Lua

    def _wrap_callback(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a function for Lua so that an interruption in it is recorded."""

        def call(*args: Any) -> Any:
            try:
                return function(*args)
            except Exception:
                raise
            except BaseException as e:
                self._interrupted = e
                raise

        return call

    def _run_sandbox_chunk(self, name: str, *args: Any) -> Any:
        load = self.lua.eval(b"function(text, name) return assert(loadstring(text, name)) end")
        return load(_SOURCES[name], f"={name}".encode())(*args)

    def _call_library_function(self, library: bytes, name: bytes, *args: Any) -> tuple[Any, ...]:
        """Call a function of cjson, struct or a similar library that Python implements.

        Returns (True, results…) or (False, error).
        """
        if sum(len(arg) for arg in args if type(arg) is bytes) >= LARGE_BYTES:
            self._before_long_call()
        try:
            found = self._libraries[library.decode()][name.decode()](*args)
        except Error as e:
            return False, str(e).encode()
        except TypeError, ValueError, OverflowError, RecursionError, struct.error:
            return False, b"bad argument to '%s'" % name
        return (True, *found) if isinstance(found, tuple) else (True, found)

    def _should_stop(self) -> bool:
        return self._interrupted is not None or self._budget.is_exceeded()

    def _next_allowance(self) -> int:
        return 0 if self._interrupted is not None else self._budget.next_allowance()

    def _before_long_call(self) -> None:
        if self._interrupted is None:
            self._budget.before_long_call()

    # The memory limit applies only while a script runs. At other times Lua cannot raise an error,
    # and would abort the process.

    def _lift_memory_limit(self) -> None:
        self.lua.set_max_memory(0)

    def _set_memory_limit(self) -> None:
        self.lua.set_max_memory(self._memory_bytes)


_idle: list[Interpreter] = []


@contextmanager
def borrow_interpreter(idle: list[Interpreter] = _idle) -> Iterator[Interpreter]:
    """Borrow an interpreter for exclusive use. `idle` caches at most one for reuse."""
    interpreter = idle.pop() if idle else Interpreter()
    try:
        yield interpreter
    finally:
        if not idle and interpreter.lua.get_memory_used() <= MAX_GARBAGE_BYTES:
            idle.append(interpreter)


def discard_idle_interpreter() -> None:
    """Discard the cached interpreter."""
    _idle.clear()
