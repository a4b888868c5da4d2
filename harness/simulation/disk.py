"""A disk with a page cache: reads return all writes, and synced writes survive a power cut.

The crash model is pessimistic:
  - contents: of the appends and truncations of a file since its last fsync, a prefix survives a
    power cut, in order; the first append that is lost may be torn at any byte, and its missing
    bytes may read as zeros (the file's size was written, its data was not);
  - names: of the files created, renamed and removed since the last fsync of the folder, a prefix
    survives, in order. A file whose creation does not survive is lost with its synced contents;
  - an fsync covers the changes made before it began. If it fails, reads still return them, but no
    later fsync writes them (the "fsyncgate" of 2018): after a power cut they read as zeros. A
    failed fsync of the folder may be retried.
A killed process loses nothing: its writes are in the kernel.
"""

from __future__ import annotations

import asyncio
import errno
import os
import random
from collections import Counter
from collections.abc import Callable
from contextvars import copy_context

from harness.host import check_range, require_flat_name
from harness.native._core import Callback
from harness.points import sometimes
from harness.simulation.loop import SimulatedLoop
from harness.simulation.process import PROCESS

Note = Callable[[str], None]
FSYNC_NS = (100_000, 2_000_000)
BLOCK_BYTES = 4096
# An append of bytes, or a truncation to a length.
Change = bytes | int


class _File:
    """A simulated file.

    Attributes:
        durable: The synced contents.
        cached: The contents that reads return.
        pending: The changes that lead from `durable` to `cached`.
        synced: The number of changes that are no longer pending.
        failures: The number of failed fsyncs.
    """

    def __init__(self) -> None:
        self.durable = bytearray()
        self.cached = bytearray()
        self.pending: list[Change] = []
        self.synced = 0
        self.failures = 0


# (old name, new name, file). The old name is None for a creation, the new one for a removal.
NameChange = tuple[str | None, str | None, _File]


def _apply_change(content: bytearray, change: Change) -> None:
    if isinstance(change, int):
        del content[change:]
    else:
        content += change


class SimulatedDisk:
    """The `Disk` of one simulated process; the module docstring describes what a crash loses."""

    def __init__(self, loop: SimulatedLoop, name: str, rng: random.Random, note: Note) -> None:
        """Create an empty disk.

        Args:
            note: Called with each line for the trace.
        """
        self._loop = loop
        self._lane = f"disk/{name}"
        self._rng = rng
        self._note = note
        self._files: dict[str, _File] = {}
        self._durable_names: dict[str, _File] = {}
        self._names_pending: list[NameChange] = []
        self._names_synced = 0
        self.fsync_ns = FSYNC_NS  # the range from which each fsync's duration is sampled
        self.capacity: int | None = None  # in bytes
        self.is_full = False  # if so, a file grows only to the end of its last block
        self.failing_fsyncs = 0  # the number of upcoming fsyncs that fail
        self.readable: float | None = None  # the readable fraction of each file; None for all
        self.fsyncs = 0  # the number of fsyncs so far
        # the number of failed calls of each kind: `sync`, `write` and `read`
        self.failed: Counter[str] = Counter()

    # --- operations of a process

    def names(self) -> list[str]:
        return sorted(self._files)

    def size(self, name: str) -> int:
        return len(self._existing_file(name).cached)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        content = self._existing_file(name).cached
        check_range(name, offset, length)
        end = len(content) if length is None else offset + length
        if self.readable is not None and min(end, len(content)) > self.readable * len(content):
            self.failed["read"] += 1
            raise OSError(errno.EIO, os.strerror(errno.EIO), name)
        return bytes(content[offset:end])

    def append(self, name: str, data: bytes) -> None:
        file = self._files.get(name)
        if file is None:
            file = self._files[require_flat_name(name)] = _File()
            self._names_pending.append((None, name, file))
        fitting = len(data)
        if self.capacity is not None:
            used = sum(len(f.cached) for f in self._files.values())
            fitting = max(0, min(fitting, self.capacity - used))
        if self.is_full:
            fitting = min(fitting, -len(file.cached) % BLOCK_BYTES)
        if fitting:
            written = bytes(data[:fitting])
            file.cached += written
            file.pending.append(written)
        self._note(f"append {name} {fitting}")
        if fitting < len(data):
            self.failed["write"] += 1
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)

    def truncate(self, name: str, size: int) -> None:
        file = self._existing_file(name)
        check_range(name, size)
        if size > len(file.cached):
            raise OSError(errno.EINVAL, "cannot truncate beyond the end of the file", name)
        del file.cached[size:]
        file.pending.append(size)
        self._note(f"truncate {name} {size}")

    def rename(self, old: str, new: str) -> None:
        file = self._existing_file(old)
        if require_flat_name(new) == old:
            return
        del self._files[old]
        self._files[new] = file
        self._names_pending.append((old, new, file))
        self._note(f"rename {old} {new}")

    def remove(self, name: str) -> None:
        file = self._existing_file(name)
        del self._files[name]
        self._names_pending.append((name, None, file))
        self._note(f"remove {name}")

    async def fsync(self, name: str) -> None:
        file = self._existing_file(name)
        until, failures = file.synced + len(file.pending), file.failures
        failed = await self._wait_for_fsync()
        if file.failures > failures:  # a concurrent fsync failed and lost our changes too
            failed = True
        covered = max(0, until - file.synced)  # a concurrent fsync may have finished first
        changes = file.pending[:covered]
        if failed:
            file.failures += 1
            # The failed changes never reach the disk, although the page cache still returns them.
            # After a power cut they read as zeros.
            zeros = [c if isinstance(c, int) else bytes(len(c)) for c in changes]
            file.pending[:covered] = zeros
            self._note(f"fsync {name} failed")
            raise OSError(errno.EIO, os.strerror(errno.EIO), name)
        for change in changes:
            _apply_change(file.durable, change)
        del file.pending[:covered]
        file.synced += covered
        self._note(f"fsync {name} {len(file.durable)}")

    async def fsync_dir(self) -> None:
        until = self._names_synced + len(self._names_pending)
        if await self._wait_for_fsync():
            self._note("fsync_dir failed")
            raise OSError(errno.EIO, os.strerror(errno.EIO), ".")
        self._persist_names(max(0, until - self._names_synced))
        self._note("fsync_dir")

    # --- faults

    def power_cut(self) -> str:
        """Lose a random part of the unsynced changes; return a summary of it for the trace."""
        changes = len(self._names_pending)
        surviving = self._rng.randint(0, changes)
        losses = [f"{changes - surviving} names"] if surviving < changes else []
        self._persist_names(surviving)
        self._names_pending.clear()
        for name in sorted(self._durable_names):
            file = self._durable_names[name]
            lost = self._lose_unsynced(file)
            if lost:
                losses.append(f"{lost} of {name}")
        if losses:
            sometimes("a loss of power took data that were not synced")
        self._files = dict(self._durable_names)
        return ", ".join(losses)

    def wipe(self) -> None:
        """Replace the disk by an empty one."""
        self._note("wiped")
        self._files.clear()
        self._durable_names.clear()
        self._names_pending.clear()

    def flip_bit(self) -> str | None:
        """Simulate bit rot: flip a random bit in the synced data of a random file.

        Return the file's name, or None if no file has synced data.
        """
        names = [n for n in self.names() if self._files[n].durable]
        if not names:
            return None
        name = self._rng.choice(names)
        position = self._rng.randrange(len(self._files[name].durable))
        self.flip(name, position, 1 << self._rng.randrange(8))
        return name

    def largest(self) -> tuple[str, int] | None:
        """Return the name and synced size of the file with the most synced data, or None.

        Files that were set aside as damaged, with `damaged-` in their name, are ignored.
        """
        names = [name for name in self.names() if "damaged-" not in name]
        sizes = [(len(self._files[name].durable), name) for name in names]
        size, name = max(sizes, default=(0, ""))
        return (name, size) if size else None

    def durable_sizes(self) -> dict[str, int]:
        """Return the durable size of each file that has durable data under its current name."""
        return {
            name: size
            for name, file in self._files.items()
            if self._durable_names.get(name) is file
            and (size := min(len(file.durable), len(file.cached)))
        }

    def flip(self, name: str, position: int, bits: int) -> None:
        """Flip `bits` of one synced byte of a file."""
        file = self._existing_file(name)
        file.durable[position] ^= bits
        if position < len(file.cached):
            file.cached[position] ^= bits
        self._note(f"bits flipped in {name} at {position}")

    def _lose_unsynced(self, file: _File) -> int:
        """Apply a power cut to one file's contents; return the number of changes lost."""
        pending = file.pending
        surviving = self._rng.randint(0, len(pending))
        for change in pending[:surviving]:
            _apply_change(file.durable, change)
        if surviving < len(pending) and isinstance(pending[surviving], bytes):
            sometimes("a loss of power tore a write")
            torn = pending[surviving]
            assert isinstance(torn, bytes)
            # 0: the write is lost. 1: a prefix survives. 2: a prefix survives, followed by zeros.
            how = self._rng.randrange(3)
            cut = self._rng.randint(0, len(torn))
            if how > 0:
                file.durable += torn[:cut]
            if how > 1:
                file.durable += bytes(len(torn) - cut)
        lost = len(pending) - surviving
        file.synced += len(pending)
        pending.clear()
        file.cached = bytearray(file.durable)
        return lost

    def _persist_names(self, covered: int) -> None:
        """Make the first `covered` pending directory changes durable."""
        for old_name, new_name, file in self._names_pending[:covered]:
            if old_name is not None:
                self._durable_names.pop(old_name, None)
            if new_name is not None:
                self._durable_names[new_name] = file
        del self._names_pending[:covered]
        self._names_synced += covered

    def _existing_file(self, name: str) -> _File:
        file = self._files.get(name)
        if file is None:
            require_flat_name(name)
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        return file

    async def _wait_for_fsync(self) -> bool:
        """Wait for the duration of one fsync, and return whether the fsync fails."""
        done: asyncio.Future[None] = self._loop.create_private_future()
        self.fsyncs += 1
        duration_ns = self._rng.randint(*self.fsync_ns)
        finish = Callback(_complete_future, (done,), copy_context())
        process = PROCESS.get()
        at = self._loop.events.now + duration_ns
        self._loop.events.deliver_at(at, self._lane, process, finish)
        await done
        if self.failing_fsyncs > 0:
            self.failing_fsyncs -= 1
            self.failed["sync"] += 1
            return True
        return False


def _complete_future(done: asyncio.Future[None]) -> None:
    if not done.done():
        done.set_result(None)
