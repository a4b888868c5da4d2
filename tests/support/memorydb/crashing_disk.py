"""A simulated disk that crashes its machine at a chosen step."""

from collections.abc import Mapping
from typing import Any

from harness.host import Disk


async def write_files_durably(disk: Any, files: Mapping[str, bytes]) -> None:
    """Put files on a simulated disk, durably."""
    for name, data in files.items():
        disk.append(name, data)
        await disk.fsync(name)
    await disk.fsync_dir()


class Crash(BaseException):
    """Raised by `CrashingDisk` to simulate a crash of the machine."""


class CrashingDisk:
    """A disk that crashes the machine after a set number of changes or syncs."""

    def __init__(self, disk: Disk, steps: int) -> None:
        self._disk = disk
        self.steps_left = steps
        self.names, self.size, self.read = disk.names, disk.size, disk.read

    def _count_step(self) -> None:
        self.steps_left -= 1
        if self.steps_left == 0:
            raise Crash

    def append(self, name: str, data: bytes) -> None:
        self._disk.append(name, data)
        self._count_step()

    def truncate(self, name: str, size: int) -> None:
        self._disk.truncate(name, size)
        self._count_step()

    def rename(self, old: str, new: str) -> None:
        self._disk.rename(old, new)
        self._count_step()

    def remove(self, name: str) -> None:
        self._disk.remove(name)
        self._count_step()

    async def fsync(self, name: str) -> None:
        await self._disk.fsync(name)
        self._count_step()

    async def fsync_dir(self) -> None:
        await self._disk.fsync_dir()
        self._count_step()
