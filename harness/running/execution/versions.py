"""Versions of everything that determines a run: Python, libraries, the code itself."""

import contextlib
import functools
import hashlib
import importlib
import importlib.metadata
import inspect
import os
import platform
from pathlib import Path

from harness.history.record import RELEASE
from harness.registry import plugins


def versions(target: type) -> dict[str, str]:
    """Return versions by name. Queries the machine, so simulated code must not call it."""
    found = {"python": platform.python_version(), "platform": platform.platform()}
    found["consistency-harness"] = RELEASE
    for package in (name for each in plugins() for name in each.LIBRARIES):
        if (version := _installed_version(package)) is not None:
            found[package] = version
    return {**found, "code": code_hash(target)}


@functools.cache
def _installed_version(package: str) -> str | None:
    try:
        return importlib.metadata.version(package)
    except importlib.metadata.PackageNotFoundError:
        return None


@functools.cache  # loaded code does not change, and one process may run thousands of tests
def code_hash(target: type) -> str:
    """Hash the source files of the harness and the target, which determine what a seed produces."""
    files = _python_files(Path(__file__).parents[1])
    source = None
    with contextlib.suppress(TypeError):  # a class defined interactively has no source file
        source = inspect.getsourcefile(target)
    if source is not None:
        package = importlib.import_module(target.__module__.partition(".")[0])
        files |= _python_files(*getattr(package, "__path__", ())) or {source}
    digest = hashlib.blake2b(digest_size=8)
    for path in sorted(files, key=lambda path: path.split(os.sep)):
        with open(path, "rb", buffering=0) as file:
            digest.update(os.path.basename(path).encode() + b"\0" + file.read())
    return digest.hexdigest()


def _python_files(*roots: str | Path) -> set[str]:
    """Return the paths of the Python files below `roots`, faster than `Path.rglob` does."""
    return {
        os.path.join(folder, name)
        for root in set(roots)
        for folder, _, names in os.walk(root)
        for name in names
        if name.endswith(".py")
    }
