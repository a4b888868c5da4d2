"""A disk wrapper that fails a range of calls and then works again."""

import os
from collections.abc import Collection
from typing import Any

CRASH = 0  # pass this instead of an errno to crash the process at the failing call
WRITE_OPERATIONS = ("append", "truncate", "rename", "remove", "fsync", "fsync_dir")
ALL_OPERATIONS = (*WRITE_OPERATIONS, "names", "size", "read")


class FailingDisk:
    """Wraps a simulated disk and fails `count` consecutive calls, starting at call number `first`.
    Only the operations named in `kinds` count.
    """

    def __init__(
        self, disk: Any, first: int, count: int, error: int, kinds: Collection[str] = ALL_OPERATIONS
    ) -> None:
        self._disk = disk
        self._failing = range(first, first + count)
        self._error = error
        self._kinds = kinds
        self._calls = 0

    @property
    def has_failed(self) -> bool:
        return self._calls >= self._failing.start

    def _count_call(self, kind: str) -> bool:
        """Count a call, and return whether it must fail. With `CRASH`, exit the process instead."""
        self._calls += kind in self._kinds
        fails = kind in self._kinds and self._calls in self._failing
        if fails and self._error == CRASH:
            raise SystemExit("a crash")
        return fails

    def _raise_if_failing(self, kind: str, name: str) -> None:
        if self._count_call(kind):
            raise OSError(self._error, os.strerror(self._error), name)

    def names(self) -> list[str]:
        self._raise_if_failing("names", ".")
        return self._disk.names()

    def size(self, name: str) -> int:
        self._raise_if_failing("size", name)
        return self._disk.size(name)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        self._raise_if_failing("read", name)
        return self._disk.read(name, offset, length)

    def append(self, name: str, data: bytes) -> None:
        """Append data. A failing append writes only a prefix of the data."""
        try:
            self._raise_if_failing("append", name)
        except OSError:
            self._disk.append(name, data[: self._calls * len(data) // 7 % len(data)])
            raise
        self._disk.append(name, data)

    def truncate(self, name: str, size: int) -> None:
        self._raise_if_failing("truncate", name)
        self._disk.truncate(name, size)

    def rename(self, old: str, new: str) -> None:
        self._raise_if_failing("rename", old)
        self._disk.rename(old, new)

    def remove(self, name: str) -> None:
        self._raise_if_failing("remove", name)
        self._disk.remove(name)

    async def fsync(self, name: str) -> None:
        self._disk.failing_fsyncs += self._count_call("fsync")
        await self._disk.fsync(name)

    async def fsync_dir(self) -> None:
        self._disk.failing_fsyncs += self._count_call("fsync_dir")
        await self._disk.fsync_dir()
