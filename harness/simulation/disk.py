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

import asyncio
import errno
import math
import os
import random
from collections import Counter
from collections.abc import Callable
from contextvars import copy_context
from typing import NamedTuple

from harness.history import file_damage
from harness.history.file_damage import ContentLoss, Damage, FileFacts, Trim, UnsyncedRename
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
        numbers: The position of each pending change among the operations on the disk.
        is_new: Whether neither a successful fsync nor a power cut has followed its creation.
        failed_until: The position of the last change that a failed fsync dropped since the last
            power cut.
        rename: The latest rename at which changes were pending.
    """

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.is_new = True
        self.failed_until = 0
        self.rename: UnsyncedRename | None = None
        self.durable = bytearray()
        self.cached = bytearray()
        self.pending: list[Change] = []
        self.synced = 0
        self.failures = 0


# (old name, new name, file, position among the operations on the disk). The old name is None for a
# creation, the new one for a removal.
NameChange = tuple[str | None, str | None, _File, int]


class PowerCut(NamedTuple):
    """What a power cut did to a disk.

    Attributes:
        summary: A line for the trace.
        before: The contents of the files as the process had written them.
        after: The contents that are left; valid until the disk is used again.
    """

    summary: str
    damage: list[Damage]
    before: dict[str, bytearray]
    after: dict[str, bytearray]

    def contents(self, name: str, part: slice) -> tuple[bytes | None, bytes | None]:
        """Return a part of a file before and after the cut; None where there was no such file."""
        before, after = (
            bytes(files[name][part]) if name in files else None
            for files in (self.before, self.after)
        )
        return before, after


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
        # These only explain the damage of the next power cut; see `file_damage.DiskFacts`.
        self._operations = 0
        self._steps: list[int] = []
        self._trims: list[Trim] = []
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
            self._names_pending.append((None, name, file, self._operations))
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
            file.numbers.append(self._next_number())
        self._note(f"append {name} {fitting}")
        if fitting < len(data):
            self.failed["write"] += 1
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), name)

    def truncate(self, name: str, size: int) -> None:
        file = self._existing_file(name)
        check_range(name, size)
        if size > len(file.cached):
            raise OSError(errno.EINVAL, "cannot truncate beyond the end of the file", name)
        file.numbers.append(self._next_step(trims=name if size < len(file.cached) else None))
        if file.rename:
            file.rename = file.rename._replace(size=min(size, file.rename.size))
        del file.cached[size:]
        file.pending.append(size)
        self._note(f"truncate {name} {size}")

    def rename(self, old: str, new: str) -> None:
        file = self._existing_file(old)
        if require_flat_name(new) == old:
            return
        number = self._next_step(trims=new if new in self._files else None)
        if file.pending:
            file.rename = UnsyncedRename(number, old, len(file.cached))
        del self._files[old]
        self._files[new] = file
        self._names_pending.append((old, new, file, number))
        self._note(f"rename {old} {new}")

    def remove(self, name: str) -> None:
        file = self._existing_file(name)
        del self._files[name]
        self._names_pending.append((name, None, file, self._next_step(trims=name)))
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
            file.failed_until = max([file.failed_until, *file.numbers[:covered]])
            self._note(f"fsync {name} failed")
            raise OSError(errno.EIO, os.strerror(errno.EIO), name)
        for change in changes:
            _apply_change(file.durable, change)
        del file.pending[:covered], file.numbers[:covered]
        file.is_new = False
        if file.rename and not (file.numbers and file.numbers[0] < file.rename.number):
            file.rename = None
        self._next_step()
        file.synced += covered
        self._note(f"fsync {name} {len(file.durable)}")

    async def fsync_dir(self) -> None:
        until = self._names_synced + len(self._names_pending)
        if await self._wait_for_fsync():
            self._note("fsync_dir failed")
            raise OSError(errno.EIO, os.strerror(errno.EIO), ".")
        self._persist_names(max(0, until - self._names_synced))
        self._next_step()
        self._note("fsync_dir")

    def _next_number(self) -> int:
        self._operations += 1
        return self._operations

    def _next_step(self, trims: str | None = None) -> int:
        """Number a sync, truncation, rename or removal, which may trim the named file."""
        self._steps.append(self._next_number())
        if trims is not None:
            self._trims.append(Trim(self._operations, trims))
        return self._operations

    # --- faults

    def power_cut(self) -> PowerCut:
        """Lose a random part of the unsynced changes."""
        written = self._files
        before = {name: file.cached for name, file in written.items()}
        facts = {id(f): _facts(f) for f in (*written.values(), *self._durable_names.values())}
        changes = len(self._names_pending)
        surviving = self._rng.randint(0, changes)
        losses = [f"{changes - surviving} names"] if surviving < changes else []
        self._persist_names(surviving)
        undone = [
            file_damage.NameChange(number, id(file), old, new)
            for old, new, file, number in self._names_pending
        ]
        reverted = {each.number for each in undone}
        self._names_pending.clear()
        for name in sorted(self._durable_names):
            file = self._durable_names[name]
            known = facts.get(id(file)) or _facts(file)
            lost, loss = self._lose_unsynced(file)
            facts[id(file)] = known._replace(size_after=len(file.durable), loss=loss)
            reverted.update(lost)
            if lost:
                losses.append(f"{len(lost)} of {name}")
        if losses:
            sometimes("a loss of power took data that were not synced")
        self._files = dict(self._durable_names)
        disk = file_damage.DiskFacts(
            before={name: id(file) for name, file in written.items()},
            after={name: id(file) for name, file in self._files.items()},
            files=facts,
            undone=undone,
            trims=[each for each in self._trims if each.number not in reverted],
            steps=self._steps,
        )
        self._steps, self._trims = [], []
        after = {name: file.cached for name, file in self._files.items()}
        return PowerCut(", ".join(losses), disk.damage(), before, after)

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

    def _lose_unsynced(self, file: _File) -> tuple[list[int], ContentLoss | None]:
        """Apply a power cut to one file's contents; return the lost changes and their effect."""
        pending, zeros, unsynced_from = file.pending, 0, _unsynced_from(file)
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
                zeros = len(torn) - cut
                file.durable += bytes(zeros)
        lost = file.numbers[surviving:]
        loss = _content_loss(file, lost, zeros, unsynced_from)
        file.numbers, file.rename = [], None
        file.is_new, file.failed_until = False, 0
        file.synced += len(pending)
        pending.clear()
        file.cached = bytearray(file.durable)
        return lost, loss

    def _persist_names(self, covered: int) -> None:
        """Make the first `covered` pending directory changes durable."""
        for old_name, new_name, file, _ in self._names_pending[:covered]:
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


def _unsynced_from(file: _File) -> int:
    """Return the offset from which a file's contents await an fsync."""
    return min([len(file.durable), *(each for each in file.pending if isinstance(each, int))])


def _facts(file: _File) -> FileFacts:
    """Describe a file before a power cut."""
    return FileFacts(
        size_before=len(file.cached),
        size_after=len(file.cached),
        unsynced_bytes=len(file.cached) - _unsynced_from(file),
        waiting_writes=sum(isinstance(each, bytes) for each in file.pending),
        never_synced=file.is_new,
        unsynced_since=min(file.numbers, default=math.inf),
        rename=file.rename,
    )


def _content_loss(
    file: _File, lost: list[int], zeros: int, unsynced_from: int
) -> ContentLoss | None:
    """Compare what a power cut has left in `durable` with what the process had written."""
    if file.durable == file.cached:
        return None
    size, written = len(file.durable) - zeros, len(file.cached)
    first = 0 if file.failed_until else min(unsynced_from, size)
    common = min(size, written)
    reverted = []
    if file.durable[first:common] != file.cached[first:common]:
        reverted = [at for at in range(first, common) if file.durable[at] != file.cached[at]]
    restored = max(0, size - written)  # by a lost truncation
    damaged_from = reverted[0] if reverted else common
    return ContentLoss(
        number=min([*lost[:1], file.failed_until or math.inf]),
        first=damaged_from,
        lost_bytes=written - common,
        zeros=zeros,
        reverted_bytes=len(reverted) + restored,
        reverted_at=damaged_from if reverted or restored else None,
        torn=unsynced_from < damaged_from < written,
        sync_failed=file.failed_until > 0,
    )


def _complete_future(done: asyncio.Future[None]) -> None:
    if not done.done():
        done.set_result(None)
