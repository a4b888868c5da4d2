"""Finds the entry points of installed packages in the groups `harness.*`.

Importing `importlib.metadata` and parsing every package's entry points makes `harness check` of a
small file a third slower (`benchmarks/startup.py`, with 134 installed packages). This module reads
the same files, and uses `importlib.metadata` only if a package may be installed somewhere other
than in a folder. `tests/inputs/test_entry_points.py` compares the two.
"""

import importlib
import os
import re
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from typing import Any, Final

PREFIX: Final = "harness."


class EntryPoint:
    """A registered name, whose `value` has the form `module` or `module:attribute`."""

    def __init__(self, name: str, value: str, group: str) -> None:
        self.name, self.value, self.group = name, value, group
        module, _, attribute = value.partition("[")[0].partition(":")  # extras are in brackets
        self.module, self._attribute = module.strip(), attribute.strip()

    def load(self) -> Any:
        """Import the module, and return the object that the entry point refers to."""
        found = importlib.import_module(self.module)
        for name in filter(None, self._attribute.split(".")):
            found = getattr(found, name)
        return found


def find_entry_points() -> list[EntryPoint]:
    """Return the entry points in the groups `harness.*`, in the order of `sys.path`."""
    finders = [each for each in sys.meta_path if hasattr(each, "find_distributions")]
    if finders != [PathFinder] or any(
        os.path.isfile(each) or str(each).endswith(".egg") for each in sys.path
    ):
        from importlib.metadata import entry_points

        found = entry_points()
        groups = sorted(group for group in found.groups if group.startswith(PREFIX))
        return [EntryPoint(e.name, e.value, g) for g in groups for e in found.select(group=g)]
    return [entry for folder in _metadata_folders() for entry in _read_entry_points(folder)]


def _metadata_folders() -> Iterator[str]:
    """Yield each package's metadata folder. A package that is installed twice counts once."""
    seen = set()
    for folder in sys.path:
        try:
            children = os.listdir(folder or ".")
        except OSError:
            continue
        for child in children:
            stem, _, suffix = child.lower().rpartition(".")
            if suffix in ("dist-info", "egg-info"):
                package = re.sub(r"[_.]+", "_", stem.partition("-")[0])
                if package not in seen:
                    seen.add(package)
                    yield os.path.join(folder, child)


def _read_entry_points(folder: str) -> Iterator[EntryPoint]:
    try:
        with open(os.path.join(folder, "entry_points.txt"), "rb") as file:
            content = file.read()
    except OSError:  # most packages have no entry points
        return
    if PREFIX.encode() not in content:
        return
    group = ""
    for line in map(str.strip, content.decode().splitlines()):
        if line.startswith("[") and line.endswith("]"):
            group = line.strip("[]")
        elif group.startswith(PREFIX) and "=" in line and not line.startswith("#"):
            name, _, value = line.partition("=")
            yield EntryPoint(name.strip(), value.strip(), group)
