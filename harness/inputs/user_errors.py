"""Attributes exceptions to the user's own targets, models, workloads and faults.

An unexpected exception is a bug of the harness, unless the traceback has a frame outside the
harness, Python and installed packages. The innermost such frame is reported.

A wrong return value or missing attribute fails later, when no user code is on the stack. A
TypeError or AttributeError in a frame that uses an object of a user's class is therefore attributed
to that class, and the harness's line is reported too.
"""

import os
import sys
from pathlib import Path
from types import ModuleType

from harness.errors import HarnessError, Unreachable, UsageError
from harness.inputs.search_path import is_installed, name_conflict_advice
from harness.verdicts import CRASH, UNREACHABLE, USAGE


def exit_code_of(error: Exception) -> int:
    """Return the exit code of a command that ends with an exception."""
    if isinstance(error, Unreachable):
        return UNREACHABLE
    if isinstance(error, HarnessError):
        return USAGE if isinstance(error, UsageError) else CRASH
    return USAGE if locate_user_error(error) else CRASH


def locate_user_error(error: BaseException) -> str | None:
    """Describe an error in user code, as in `mydb.py:14, in spec: KeyError: 'port'`. Return None if
    no user code was involved.
    """
    import traceback

    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(locate_user_error, error.exceptions)), None)
    if isinstance(error, SyntaxError) and error.filename and not is_installed(error.filename):
        return (
            f"{_relative_to_import_root(error.filename)}:{error.lineno}: "
            f"{type(error).__name__}: {error.msg}"
        )
    for frame, line in reversed([*traceback.walk_tb(error.__traceback__)]):
        code = frame.f_code
        if not is_installed(code.co_filename):
            return (
                f"{_relative_to_import_root(code.co_filename)}:{line}, in {code.co_name}: "
                f"{describe_exception(error)}"
            )
    return _blame_user_class(error) if isinstance(error, TypeError | AttributeError) else None


def _blame_user_class(error: BaseException) -> str | None:
    """Describe an error in harness code that was using a user-defined class, naming the class and
    the source line.
    """
    import traceback

    frames = [*traceback.walk_tb(error.__traceback__)]
    for frame, line in reversed(frames):
        for value in frame.f_locals.values():
            kind = value if isinstance(value, type) else type(value)
            file = getattr(sys.modules.get(kind.__module__), "__file__", None)
            if file is not None and not is_installed(file):
                harness_line = f"{Path(frame.f_code.co_filename).name}:{line}"
                return (
                    f"{_relative_to_import_root(file)}, {kind.__name__}: "
                    f"{describe_exception(error)} (used by {harness_line})"
                )
    return None


def describe_exception(error: BaseException) -> str:
    """Return an exception's type and message, with advice if a module name conflict may be the
    cause."""
    text = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    module = error.name if isinstance(error, ImportError) else None
    if isinstance(error, AttributeError) and isinstance(error.obj, ModuleType):
        module = error.obj.__name__
    advice = name_conflict_advice(module) if module else None
    return f"{text}; {advice}" if advice else text


def _relative_to_import_root(file: str) -> str:
    """Return a file's path relative to its entry in `sys.path`. These paths appear in histories, so
    they must not depend on the working directory.
    """
    found = [
        folder
        for folder in [*map(os.path.abspath, sys.path), os.getcwd()]
        if Path(file).is_relative_to(folder)
    ]
    return os.path.relpath(file, max(found, key=len)) if found else file
