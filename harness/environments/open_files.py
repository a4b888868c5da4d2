"""Lists the files and sockets that local servers hold open. Without /proc, it finds none."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterable
from typing import Final

# Kernel interfaces and shared memory (also the JVM's and PostgreSQL's) hold no durable data.
_VOLATILE: Final = re.compile(r"^/(?:proc|sys|dev)/|/hsperfdata_|-shm/mmap\.\d+$")


def open_files(pid: int) -> dict[str, str]:
    """Return the target of each file descriptor: a path, or a name such as `socket:[INODE]`."""
    found = {}
    with contextlib.suppress(OSError):  # the process has exited, or is another user's
        folder = os.open(f"/proc/{pid}/fd", os.O_RDONLY)
        try:
            for descriptor in os.listdir(folder):
                try:
                    found[descriptor] = os.readlink(descriptor, dir_fd=folder)
                except FileNotFoundError:  # it was closed meanwhile
                    continue
        finally:
            os.close(folder)
    return found


def socket_inodes(pid: int) -> dict[int, int]:
    """Return the descriptors of a process's sockets, by inode."""
    files = open_files(pid).items()
    return {int(name[8:-1]): int(fd) for fd, name in files if name.startswith("socket:[")}


def writable_files_outside(pids: Iterable[int], folders: Iterable[str]) -> list[str]:
    """Return the regular files outside `folders` that the processes hold open for writing.

    Their stdout and stderr do not count, and neither do deleted files.
    """
    found, outputs = set(), set()
    for pid in pids:
        for descriptor, path in open_files(pid).items():
            if descriptor in ("1", "2"):
                outputs.add(path)
            elif path.startswith("/") and _is_writable_file(f"/proc/{pid}/fd/{descriptor}"):
                found.add(path)
    return durable_files_outside(found - outputs, folders)


def durable_files_outside(paths: Iterable[str], folders: Iterable[str]) -> list[str]:
    """Return the paths that are outside `folders`, and may hold data across a restart."""
    inside = tuple(os.path.join(os.path.realpath(folder), "") for folder in folders)
    return sorted(p for p in paths if not (p.startswith(inside) or _VOLATILE.search(p)))


def _is_writable_file(link: str) -> bool:
    try:
        file, access_mode = os.stat(link), os.lstat(link).st_mode
    except OSError:
        return False
    return stat.S_ISREG(file.st_mode) and file.st_nlink > 0 and bool(access_mode & stat.S_IWUSR)
