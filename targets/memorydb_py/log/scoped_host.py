"""A per-log view of the host, so that several logs can share a process and a directory."""

from collections.abc import Coroutine
from typing import Any

from harness.host import Disk, Host


def file_prefix(log: str) -> str:
    """Return the text that precedes the name of each file of a log."""
    return f"{log}-"


class LogScopedHost:
    """The `Host` of one log. Prefixes file names and log lines with the log's name."""

    def __init__(self, host: Host, log: str) -> None:
        self.name = host.name
        self.rng = host.rng
        self.disk: Disk = _PrefixedDisk(host.disk, file_prefix(log))
        self.wall_ns, self.lease_ns, self.spent_ns = host.wall_ns, host.lease_ns, host.spent_ns
        self.address, self.serve, self.charge = host.address, host.serve, host.charge
        self._write = host.log
        self._log = log

    def log(self, text: str) -> None:
        self._write(f"{self._log} {text}")


class _PrefixedDisk:
    """A `Disk` restricted to the files with a prefix, which it adds and strips."""

    def __init__(self, disk: Disk, prefix: str) -> None:
        self._disk = disk
        self._prefix = prefix
        self.fsync_dir = disk.fsync_dir

    def names(self) -> list[str]:
        start = self._prefix
        return [name[len(start) :] for name in self._disk.names() if name.startswith(start)]

    def size(self, name: str) -> int:
        return self._disk.size(self._prefix + name)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        return self._disk.read(self._prefix + name, offset, length)

    def append(self, name: str, data: bytes) -> None:
        self._disk.append(self._prefix + name, data)

    def truncate(self, name: str, size: int) -> None:
        self._disk.truncate(self._prefix + name, size)

    def rename(self, old: str, new: str) -> None:
        self._disk.rename(self._prefix + old, self._prefix + new)

    def remove(self, name: str) -> None:
        self._disk.remove(self._prefix + name)

    # Returns the coroutine instead of awaiting it, which saves a frame for every fsync.
    def fsync(self, name: str) -> Coroutine[Any, Any, None]:
        return self._disk.fsync(self._prefix + name)
