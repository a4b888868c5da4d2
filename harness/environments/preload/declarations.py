"""Where a server is declared to keep its data, and which of its files contradict that."""

import fnmatch
import glob
import os
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Final

from harness.environments.preload.audit import FileStat
from harness.environments.preload.control import STATE_DIR, DiskClockController
from harness.environments.preload.inspection import listing_command, parse_listing, quote_path
from harness.errors import UsageError

# Kernel interfaces, and the caches and shared memory of common runtimes.
NEVER_DATA: Final = (
    "/proc/*",
    "/sys/*",
    "/dev/shm/sem.*",
    "/dev/shm/PostgreSQL.*",
    "/*/__pycache__/*",
    "/*/hsperfdata_*",
)
_PATHS_PER_COMMAND: Final = 200  # far below the limit on a command's length


@dataclass(frozen=True)
class IgnoredFiles:
    """The files that hold no data, as a container of names that are absolute or relative to `data`.

    A pattern without a slash matches the last part of a name.
    """

    data: str
    patterns: Sequence[str]

    def __contains__(self, name: object) -> bool:
        path = os.path.join(self.data, str(name))
        return any(
            fnmatch.fnmatchcase(path if "/" in pattern else os.path.basename(path), pattern)
            for pattern in (*NEVER_DATA, *self.patterns)
        )


async def _resolve(machine: DiskClockController, folders: Iterable[str]) -> list[str]:
    """Resolve the links in folders on a process's host. A missing folder stays as it is."""
    script = [f"cd {shlex.quote(machine.data)}"]
    for path in map(quote_path, folders):
        script.append(f"(cd -P {path} 2>/dev/null && pwd -P) || printf '%s\\n' {path}")
    return (await machine.shell.run("\n".join(script) + "\n")).splitlines()


async def resolve_ignored(machine: DiskClockController, patterns: Sequence[str]) -> IgnoredFiles:
    """Make patterns absolute, and resolve the links that precede their first wildcard."""
    paths = [each for each in patterns if "/" in each]
    fixed = [re.split(r"[*?]", each)[0].rpartition("/") for each in paths]
    prefixes = [folder + slash for folder, slash, _ in fixed]
    data, *folders = await _resolve(machine, [".", *prefixes])
    resolved = [
        os.path.join(glob.escape(folder), path.removeprefix(prefix))
        for path, prefix, folder in zip(paths, prefixes, folders, strict=True)
    ]
    return IgnoredFiles(data, [*patterns, *resolved])


async def track_directories(
    machine: DiskClockController, declared: Sequence[str], taken: Iterable[str]
) -> list[str]:
    """Create further data directories, list them for the interceptors, and return their real paths.

    Raises `UsageError` if one overlaps a directory in `taken`, which other processes use.
    """
    enter = f"set -e\nmkdir -p {shlex.quote(machine.data)}\ncd {shlex.quote(machine.data)}\n"
    await machine.shell.run(f"{enter}mkdir -p {STATE_DIR} {' '.join(map(quote_path, declared))}\n")
    data, *folders = map(PurePosixPath, await _resolve(machine, [".", *declared]))
    tracked, others = [data], [data, *map(PurePosixPath, taken)]
    for folder in sorted(folders):
        if any(map(folder.is_relative_to, tracked)):
            continue
        for other in others:
            if folder.is_relative_to(other) or other.is_relative_to(folder):
                raise UsageError(
                    f"the data directory {folder} overlaps {other}, which is tracked already; "
                    "give each node a directory of its own, for example with {node} in its path"
                )
        tracked.append(folder)
    paths = list(map(str, tracked[1:]))
    listed = " ".join(map(quote_path, paths))
    await machine.shell.run(f"{enter}printf '%s\\0' {listed} > {STATE_DIR}/directories\n")
    return paths


async def undeclared_files(
    machine: DiskClockController, opened: Mapping[str, FileStat], ignored: IgnoredFiles
) -> tuple[str, ...]:
    """Return the files outside the tracked directories that a server wrote, and that still exist.

    Args:
        opened: The state of each path before the server could write to it.
    """
    paths = [path for path in opened if path not in ignored]
    if not paths or not machine.sees_all_files:
        return tuple(paths)
    script = "".join(
        f"{listing_command(paths[i : i + _PATHS_PER_COMMAND])} 2>/dev/null || true\n"
        for i in range(0, len(paths), _PATHS_PER_COMMAND)
    )
    return tuple(
        path
        for path, file in parse_listing(await machine.shell.run(script)).items()
        if path not in ignored and (path not in opened or file.differs_from(opened[path]))
    )
