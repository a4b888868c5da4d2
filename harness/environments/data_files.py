"""Lists and corrupts the files in a node's data directory, with a shell on the node's host.

Only regular files that the run created are changed. Symbolic links are never followed. A file with
a second hard link is left alone, because the other name may be outside the run's directories.
"""

import posixpath
import random
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from shlex import quote
from typing import Final, Literal, NamedTuple, Protocol, runtime_checkable

from harness.environments.preload.control import STATE_DIR
from harness.environments.protocol import CanWipe, ProcessSpec
from harness.environments.shell import Shell

Corruption = Literal["flip", "truncate", "zero", "restore", "delete"]
BLOCK_BYTES: Final = 4096
_SINGLE_BYTE_TRIES: Final = 16
_COPY: Final = "cp -p --sparse=always"
_POWER_MODEL_FILES: Final = "journal before kept images"


@runtime_checkable
class OwnsDataFiles(CanWipe, Protocol):
    """An environment that creates real data directories, and has a shell on their hosts.

    Attributes:
        first_specs: How each process was first started.
    """

    first_specs: dict[str, ProcessSpec]

    def shell_of(self, process: str) -> Shell: ...

    def ignored_files(self, process: str) -> list[str]: ...

    async def wipe(self, process: str) -> None: ...


class DataFile(NamedTuple):
    """A regular file.

    Attributes:
        name: The path, relative to the data directory.
        is_foreign: The file is older than the run, or is on another device.
    """

    name: str
    size: int
    modified: float
    links: int
    is_foreign: bool


class Change(NamedTuple):
    """An observed corruption, with the checksum of the corrupt file."""

    file: str
    offset: int
    checksum: str


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, each) or fnmatchcase(name, f"*/{each}") for each in patterns)


def _print_checksum(name: str) -> str:
    path = quote(f"./{name}")
    return f"if [ -f {path} ]; then cksum < {path}; else echo missing; fi\n"


class DataDirectory:
    """The files of one node. Methods raise `EnvironmentFailed`, and change only a dead node.

    Args:
        ignored: Patterns for the files that hold no data, such as the configuration.
        has_real_times: False in a simulation. Whether two files have the same modification time
            then depends on the machine's speed, so files are listed by name instead.
    """

    def __init__(
        self, shell: Shell, path: str, ignored: Sequence[str] = (), *, has_real_times: bool = True
    ) -> None:
        self._has_real_times = has_real_times
        self._shell, self._path, self._ignored = shell, path, ignored
        self._copies = quote(f"../.copies-{posixpath.basename(path)}")
        self._old_versions: dict[str, str] = {}  # the quoted path of the copy, by file name

    async def _run(self, script: str) -> str:
        path, parent = quote(self._path), quote(posixpath.dirname(self._path))
        return await self._shell.run(
            f"set -e\nexport LC_ALL=C\nif [ -L {path} ] || [ -L {parent} ]; then\n"
            f"echo {path} is behind a symbolic link, which file faults do not follow >&2\n"
            f"exit 1\nfi\nmkdir -p {path}\ncd -P {path}\n{script}"
        )

    async def all_files(self) -> list[DataFile]:
        """Return the regular files, the most recently modified first."""
        listed = await self._run(
            "stat --printf '%d %.9W\\0' ..\n"
            f"find . -path ./{STATE_DIR} -prune -o -type f "
            # A running node may delete a file meanwhile.
            "-exec stat --printf '%d %.9W %.9Y %h %s %n\\0' {} + || true\n"
        )
        (run_device, run_began), *rows = (row.split(" ", 5) for row in listed.split("\0")[:-1])
        files = []
        for device, created, modified, links, size, path in rows:
            is_foreign = device != run_device or float(created) < float(run_began)
            files.append(DataFile(path[2:], int(size), float(modified), int(links), is_foreign))
        files.sort(key=lambda file: file.name)
        return sorted(files, key=lambda file: -file.modified) if self._has_real_times else files

    async def data_files(self, pattern: str) -> list[DataFile]:
        """Return the files that a fault may change. `|` separates the pattern's alternatives."""
        return [
            file
            for file in await self.all_files()
            if file.size and file.links == 1 and not file.is_foreign
            if "\N{REPLACEMENT CHARACTER}" not in file.name  # the real name is not UTF-8
            if _matches(file.name, pattern.split("|")) and not _matches(file.name, self._ignored)
        ]

    async def reset_power_model(self) -> None:
        """Make the files count as synced, so that no power loss undoes or misreads a change."""
        await self._run(
            f"[ -d {STATE_DIR} ] && [ ! -L {STATE_DIR} ] || exit 0\n"
            f"cd ./{STATE_DIR}\nrm -rf {_POWER_MODEL_FILES}\n"
        )

    async def save_old_versions(self, files: Sequence[DataFile]) -> None:
        """Copy the files whose blocks `restore` may bring back."""
        self._old_versions = {file.name: f"{self._copies}/{i}" for i, file in enumerate(files)}
        copies = (
            f"{_COPY} {quote(f'./{name}')} {copy} || true\n"  # the node may have deleted the file
            for name, copy in self._old_versions.items()
        )
        await self._run(f"mkdir -p {self._copies}\nrm -f {self._copies}/[0-9]*\n{''.join(copies)}")

    async def corrupt(self, file: DataFile, how: Corruption, rng: random.Random) -> Change | None:
        """Corrupt one of the `data_files`. Return None if its content did not change."""
        path, source = quote(f"./{file.name}"), "/dev/zero"
        if how == "restore":
            if not (source := self._old_versions.get(file.name, "")):
                return None
            await self._run(f"truncate -s {file.size} {source}\n")  # appended bytes were zeros
        if (found := await self._find_difference(file, source, rng)) is None:
            return None
        offset, byte = found
        write = f"dd of={path} bs=1 conv=notrunc status=none"
        if how == "flip":
            command = f"printf '\\{byte ^ (1 << rng.randrange(8)):03o}' | {write} seek={offset}"
        elif how == "truncate":
            command = f"truncate -s {offset} {path}"
        elif how == "delete":
            offset, command = 0, f"rm -f {path}"
        else:
            offset -= offset % BLOCK_BYTES
            count = min(BLOCK_BYTES, file.size - offset)
            command = f"{write} if={source} skip={offset} seek={offset} count={count}"
        intact, checksum = f"{self._copies}/intact", _print_checksum(file.name)
        output = await self._run(
            f"mkdir -p {self._copies}\n{_COPY} --remove-destination {path} {intact}\n"
            f"{checksum}chmod u+w {path}\n{command}\n{checksum}[ -e {path} ] || exit 0\n"
            # A failing disk changes neither a file's mode nor its modification time.
            f"chmod --reference={intact} {path}\ntouch -r {intact} {path}\n"
        )
        before, after = output.splitlines()
        return None if before == after else Change(file.name, offset, after)

    async def _find_difference(
        self, file: DataFile, other: str, rng: random.Random
    ) -> tuple[int, int] | None:
        """Return the offset and value of a random byte in which a file differs from `other`.

        Single bytes are tried first, because a scan favours the header that follows a gap. Each
        failed scan excludes the rest of the file, so a preallocated tail is read only once.
        """
        spans = [(rng.randrange(file.size), 1) for _ in range(_SINGLE_BYTE_TRIES)]
        script, end = "", file.size
        while end:
            start = rng.randrange(end)
            spans.append((start, end - start))
            end = start
        for start, length in spans:
            compare = f"cmp -l -i {start} -n {length} {quote(f'./{file.name}')} {other}"
            script += f'at=$({compare} | head -n 1)\n[ -z "$at" ] || exec echo {start} $at\n'
        if not (fields := (await self._run(script)).split()):
            return None
        skipped, position, byte, _ = fields
        return int(skipped) + int(position) - 1, int(byte, 8)

    async def undo(self, change: Change) -> bool:
        """Undo the last corruption, unless the node has changed the file since. Return success."""
        await self.reset_power_model()
        name = quote(change.file)
        undone = await self._run(
            f'[ "$(realpath -- {name})" = "$PWD"/{name} ] || exit 0\n'
            f'[ "$({_print_checksum(change.file)})" = {quote(change.checksum)} ] || exit 0\n'
            f"mv -fT -- {self._copies}/intact {name}\necho undone\n"
        )
        return bool(undone)

    async def delete(self, files: Sequence[DataFile]) -> None:
        await self._run("".join(f"rm -f -- {quote(file.name)}\n" for file in files))
