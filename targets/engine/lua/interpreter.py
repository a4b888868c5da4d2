"""Lua 5.1, as in Redis, for scripts and functions: compiles them, and runs them within bounds.

The environment is built from a list of harmless functions, since lupa exposes `python.eval`, `io`
and `os`. Addresses are hidden.

A run needs MEMORY_BYTES_MAX at most, and has a `Budget` of work. A unit of work is an instruction,
or 16 bytes that a function in C handles. Lua can't interrupt such functions, so those that may take
long are replaced, see `lua/`.

For scripts all engines of a process share the interpreters, as one takes milliseconds to make. A
script that pauses keeps its own meanwhile: two runs on one stack of Lua would have to end in
reverse order.
"""

from __future__ import annotations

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
from targets.engine.lua.libraries import ELEMENTS_MAX, Tables, libraries
from targets.engine.values import Library
from targets.engine.version import Version, compatible_with

MEMORY_BYTES_MAX = 128 << 20  # of an interpreter
GARBAGE_BYTES_MAX = MEMORY_BYTES_MAX // 4  # with more, the next script gets a new interpreter
SOURCE_BYTES_MAX = 1 << 20
STEPS_MAX = 1e8  # of a pattern, to be tried by the functions in C
_SOURCES = {
    name: resources.files("targets.engine").joinpath(f"lua/{name}.lua").read_bytes()
    for name in ("bounds", "patterns", "environment", "functions")
}


class Budget(Protocol):
    """How long a run may take. `units`: of work, at first."""

    units: int

    def more(self) -> int:
        """Return further units, as those so far are used up."""
        ...

    def is_over(self) -> bool: ...


def _no_attributes(thing: Any, name: Any, setting: bool) -> Any:
    raise AttributeError("scripts may not access attributes of Python objects")


class Interpreter:
    """A Lua runtime for many scripts. `functions`: what it has made of each library, by name.
    `field`: returns a table's own field, as its metatable may contain a script's functions.

    With `reports_unspecified`, `on_unspecified` is called with a description whenever a script sees
    something that may differ on another server, such as the order of a table.
    """

    def __init__(
        self, memory_bytes: int = MEMORY_BYTES_MAX, *, reports_unspecified: bool = False
    ) -> None:
        self.on_unspecified: Callable[[str], None] | None = None
        self._memory_bytes = memory_bytes
        self.functions: WeakKeyDictionary[Library, dict[bytes, Any]] = WeakKeyDictionary()
        self.compiled = lru_cache(maxsize=1000)(self._compiled)
        self._described = lru_cache(self._describe)
        self._budget: Budget
        # By what Python code was interrupted that Lua had called, as by Ctrl-C or a limit of time.
        # To Lua it is an error of the script, which `pcall` catches: so it is raised afterwards.
        self._interrupted: BaseException | None = None
        self.lua = lua = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_filter=_no_attributes,
            max_memory=memory_bytes,
        )
        self._lift()
        python = map(self._callback, (self._is_over, self._more, self._lift, self._set))
        begin, finish, outside, spend = self._load("bounds", memory_bytes, *python)
        self._load("functions", STEPS_MAX, spend, *self._load("patterns"))
        report = self._callback(self._report) if reports_unspecified else None
        self._compile, self._run, self._register, self.field, null, self._upvalues = self._load(
            "environment", self._callback(self._library), begin, finish, outside, report
        )
        self.tables = Tables(
            make=lambda pairs: lua.table_from(dict(pairs)),
            is_table=lambda value: lua51.lua_type(value) == "table",
            pairs=self._pairs,
            null=null,
            is_null=lambda value: lua51.lua_type(value) == "userdata",
        )
        self._libraries = libraries(self.tables)

    def _pairs(self, table: Any) -> list[tuple[Any, Any]]:
        pairs = list(islice(table.items(), ELEMENTS_MAX + 1))
        is_watched = self.on_unspecified is not None and len(pairs) > 1
        if is_watched and self.tables.array_of(pairs) is None:
            self._report(b"the order of a Lua table")
        return pairs

    def _report(self, what: bytes) -> None:
        if self.on_unspecified is not None:
            self.on_unspecified(f"{what.decode()} in a script")

    def upvalues(self, function: Any) -> list[tuple[bytes, bool]]:
        """Return the variables that a function can reach, each with whether it holds a table."""
        return list(self._upvalues(function).items())

    def _compiled(self, text: bytes, source: bytes) -> Any:
        """Return a text as a Lua function; raises `Error` with Lua's words if it is none."""
        made = self._compile(text, source)
        if isinstance(made, tuple):
            raise Error(made[1].decode("utf-8", "surrogateescape"))
        return made

    def run(
        self,
        function: Any,
        version: Version,
        budget: Budget,
        given: tuple[Any, Any, bool],
        *callbacks: Callable[..., Any],
    ) -> tuple[bool, Any]:
        """Return whether a script ended without an error, and its result or what it raised. `given`
        and `callbacks`: see `run` of environment.lua."""
        python = map(self._callback, callbacks)
        return self._bounded(self._run, function, version, budget, *given, *python)

    def register(
        self, code: Any, version: Version, budget: Budget, note: Callable[..., Any]
    ) -> tuple[bool, Any]:
        """Run the code of a library, which calls `note` for each function; return like `run`."""
        return self._bounded(self._register, code, version, budget, self._callback(note))

    def _bounded(
        self, run: Any, function: Any, version: Version, budget: Budget, *more: Any
    ) -> tuple[bool, Any]:
        self._budget, self._interrupted = budget, None
        self.tables.options.clear()
        try:
            done, result = run(function, self._described(version), budget.units, *more)
        finally:
            del self._budget  # it refers to the data of a server
        if self._interrupted is not None:
            raise self._interrupted
        return done, result

    def _describe(self, version: Version) -> Any:
        major, minor, patch = number = compatible_with(version)
        return self.lua.table_from({
            b"text": b"%d.%d.%d" % number, b"number": major << 16 | minor << 8 | patch,
            b"valkey": version.kind == "valkey", b"clock": version.since((7, 4), (8, 0)),
            b"lenient": not version.since((7, 0), (0, 0)),
            b"shortest": version.since((7, 2), (7, 2)),
        })  # fmt: skip

    # --- what Lua calls

    def _callback(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function for Lua, of which an interruption is not lost."""

        def call(*args: Any) -> Any:
            try:
                return function(*args)
            except Exception:
                raise
            except BaseException as e:
                self._interrupted = e
                raise

        return call

    def _load(self, name: str, *args: Any) -> Any:
        load = self.lua.eval(b"function(text, name) return assert(loadstring(text, name)) end")
        return load(_SOURCES[name], f"={name}".encode())(*args)

    def _library(self, library: bytes, name: bytes, *args: Any) -> tuple[Any, ...]:
        """Call a function of `lua_libraries`; return (True, results…) or (False, error)."""
        try:
            found = self._libraries[library.decode()][name.decode()](*args)
        except Error as e:
            return False, str(e).encode()
        except (TypeError, ValueError, OverflowError, RecursionError, struct.error):
            return False, b"bad argument to '%s'" % name
        return (True, *found) if isinstance(found, tuple) else (True, found)

    def _is_over(self) -> bool:
        return self._interrupted is not None or self._budget.is_over()

    def _more(self) -> int:
        return 0 if self._interrupted is not None else self._budget.more()

    # The bound of memory holds only while a script runs: elsewhere Lua, which then can't raise an
    # error, would end the process.

    def _lift(self) -> None:
        self.lua.set_max_memory(0)

    def _set(self) -> None:
        self.lua.set_max_memory(self._memory_bytes)


_idle: list[Interpreter] = []


@contextmanager
def borrowed(idle: list[Interpreter] = _idle) -> Iterator[Interpreter]:
    """Lend an interpreter that nobody else uses; `idle` keeps one."""
    interpreter = idle.pop() if idle else Interpreter()
    try:
        yield interpreter
    finally:
        if not idle and interpreter.lua.get_memory_used() <= GARBAGE_BYTES_MAX:
            idle.append(interpreter)


def forget() -> None:
    """Begin anew, with another interpreter."""
    _idle.clear()
