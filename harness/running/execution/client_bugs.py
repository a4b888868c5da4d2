"""Recognizes programming errors in clients, and collects one traceback for each distinct error.

Such an error is no reply of the database. It may occur for exactly the replies that show a
violation, so a run with one cannot be valid.
"""

import asyncio
import dis
import struct
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import FrameType, TracebackType
from typing import Final

import msgspec

from harness.history.events import Doubt
from harness.history.operations import CRASHED
from harness.inputs.known_secrets import conceal, redact
from harness.inputs.search_path import HARNESS_PACKAGES, is_installed
from harness.inputs.user_errors import describe_exception, locate_user_error

LOG: Final = "client-errors.log"
MAX_BUGS: Final = 20
MAX_SUMMARY_CHARS: Final = 300
# No failure of a database causes these, whichever code raises them.
_BROKEN_CODE: Final = (NameError, ImportError, SyntaxError)
# Parsing the empty reply of a closed connection causes these too.
_PARSING: Final = (ValueError, LookupError, AssertionError, struct.error)
_MISTAKES: Final = (
    *_BROKEN_CODE,
    *_PARSING,
    AttributeError,
    TypeError,
    ArithmeticError,
    NotImplementedError,
    RecursionError,
    StopIteration,
)
_NETWORK_MODULES: Final = frozenset({"asyncio", "http", "selectors", "socket", "ssl"})


def is_programming_error(error: BaseException, owner: object) -> bool:
    """Return whether an exception is one of Python's errors for mistakes, in the client's own code.

    A library's or the user's exception class, and an explicit `raise ValueError`, report an error
    of the database. So does an error inside a library, which may mishandle a broken connection.

    Args:
        owner: The client or workload. Its package is the client's own code, even if installed.
    """
    if isinstance(error, BaseExceptionGroup):
        return any(is_programming_error(each, owner) for each in error.exceptions)
    if isinstance(error, RuntimeError) and isinstance(error.__cause__, StopIteration):
        error = error.__cause__  # a coroutine converts it
    is_pythons = _package(type(error).__module__) in sys.stdlib_module_names
    if not is_pythons or not isinstance(error, _MISTAKES) or isinstance(error, OSError):
        return False
    if isinstance(error, _BROKEN_CODE):
        return True
    if isinstance(error, _PARSING) and _has_closed_stream(owner):
        return False
    own = {*HARNESS_PACKAGES, *(_package(kind.__module__) for kind in type(owner).__mro__)}
    for entry in reversed(_entries(error)):
        package = _package_of(entry.tb_frame)
        is_explicit = entry.tb_next is None and _is_raise_statement(entry)
        if package in own or not is_installed(entry.tb_frame.f_code.co_filename):
            return not (is_explicit and type(error) is ValueError)
        if package not in sys.stdlib_module_names:
            return False
        if package in _NETWORK_MODULES and not (is_explicit and isinstance(error, TypeError)):
            return False
        # The standard library has rejected an argument, as in `json.loads(None)`: blame its caller.
    return False


def _has_closed_stream(owner: object) -> bool:
    attributes = getattr(owner, "__dict__", {}).values()
    return any(isinstance(each, asyncio.StreamReader) and each.at_eof() for each in attributes)


def _entries(error: BaseException) -> list[TracebackType]:
    """Return the entries of a traceback, the innermost last."""
    entries, entry = [], error.__traceback__
    while entry is not None:
        entries.append(entry)
        entry = entry.tb_next
    return entries


def _is_raise_statement(entry: TracebackType) -> bool:
    return dis.opname[entry.tb_frame.f_code.co_code[entry.tb_lasti]] == "RAISE_VARARGS"


def _package(module: str) -> str:
    return module.partition(".")[0]


def _package_of(frame: FrameType) -> str:
    return _package(frame.f_globals.get("__name__", ""))


def describe_crash(error: BaseException) -> str:
    """Return the text that the history has for an unexpected exception of a client."""
    return f"{CRASHED}: {locate_user_error(error) or describe_exception(error)}"


class ClientBug(msgspec.Struct, frozen=True):
    """The first occurrence of a programming error.

    Attributes:
        identity: The exception's class and line. Its message may differ for each operation.
    """

    identity: str
    summary: str
    traceback: str


class ClientBugs:
    """The distinct programming errors in the clients of a run.

    Args:
        show: Called with each line of the traceback of a new error.
    """

    def __init__(self, show: Callable[[str], None] = lambda text: None) -> None:
        self._show = show
        self.found: dict[str, ClientBug] = {}
        self._stored = 0

    def report(self, error: BaseException) -> None:
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
        entries = _entries(error)
        users = [each for each in entries if not is_installed(each.tb_frame.f_code.co_filename)]
        last = (users or entries)[-1]
        identity = f"{type(error).__name__} {last.tb_frame.f_code.co_filename}:{last.tb_lineno}"
        if identity not in self.found and len(self.found) < MAX_BUGS:
            lines = traceback.format_exception(type(error), error, (users or entries)[0])
            summary = conceal(describe_crash(error))[:MAX_SUMMARY_CHARS]
            self.add(ClientBug(identity, summary, redact("".join(lines))))

    def add(self, bug: ClientBug) -> None:
        if bug.identity not in self.found and len(self.found) < MAX_BUGS:
            self.found[bug.identity] = bug
            for line in ("programming error in the client:", *bug.traceback.splitlines()):
                self._show(line)

    def store(self, folder: Path) -> list[Doubt]:
        """Write the tracebacks to a run's folder, and return an event for each new error."""
        bugs = list(self.found.values())
        new, self._stored = bugs[self._stored :], len(bugs)
        if new:
            text = "\n".join(bug.traceback for bug in bugs)
            (folder / LOG).write_text(text, encoding="utf-8", errors="backslashreplace")
        return [Doubt(what=f"{bug.summary} (traceback in {LOG})") for bug in new]
