"""Lists the coverage marks in a target's source code, including those that no run reaches."""

import ast
import functools
import importlib
from collections.abc import Iterator
from pathlib import Path

from harness.points import sometimes

_CALL = sometimes.__name__


@functools.cache
def marks_in(module: str) -> frozenset[str]:
    """Return the descriptions of the `sometimes` calls in a module, or in a whole package."""
    imported = importlib.import_module(module)
    files = [
        file for path in getattr(imported, "__path__", ()) for file in Path(path).rglob("*.py")
    ]
    if not files and imported.__file__:
        files = [Path(imported.__file__)]
    return frozenset(mark for file in files for mark in _marks_in_source(file.read_bytes()))


def _marks_in_source(source: bytes) -> Iterator[str]:
    if f"{_CALL}(".encode() not in source:  # parsing every file would take seconds
        return
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(
                func=ast.Name(id=name) | ast.Attribute(attr=name), args=[ast.Constant(str(mark))]
            ) if name == _CALL:
                yield mark
