"""Tracks which bytes of one file are not on the disk yet, and what the disk holds in their place.

Linux writes whole pages, so a sync covers every page that its range touches. A failed sync marks
its pages clean without writing them, and later syncs skip them unless they change again. See
Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020.

ext4 and XFS log changes of size apart from the data, so any sync of a file, even of a part or a
failed one, makes its truncations and preallocations durable.
"""

import enum
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, NamedTuple

PAGE_BYTES: Final = 4096
END_OF_FILE: Final = 2**62


class Kind(enum.Enum):
    APPEND = enum.auto()
    OVERWRITE = enum.auto()
    TRUNCATION = enum.auto()


class Change(NamedTuple):
    """A change of the bytes from `first` up to, but excluding, `end`.

    Attributes:
        number: The sequence number of its journal line. An append has no line, and lies just before
            the line that reports the larger size.
        size: The file's size before the change.
        at: The offset of the old bytes in the file `before`; None if they were zeros.
    """

    kind: Kind
    number: float
    size: int
    first: int
    end: int
    at: int | None = None

    def within(self, first: int, end: int) -> Change:
        """Return the part of the change in a range, which may be empty."""
        first = max(first, self.first)
        at = None if self.at is None else self.at + first - self.first
        return Change(self.kind, self.number, self.size, first, max(first, min(end, self.end)), at)


def _pages(first: int, end: int) -> range:
    return range(first // PAGE_BYTES, -(-end // PAGE_BYTES)) if first < end else range(0)


def _common(pages: range, others: Collection[int]) -> list[int]:
    shorter, longer = sorted((pages, others), key=len)
    return [page for page in shorter if page in longer]


@dataclass
class DurableFileState:
    """The difference between a file in the page cache and on the disk.

    Attributes:
        size: The size in the page cache.
        synced: The size on the disk.
        clean: The size that the file has at least, unless it was truncated unobserved.
        changes: The changes since the whole file was last synced, in order.
        dirty: The parts of appends and overwrites that await a sync, by page.
        dropped: The parts that a failed sync did not write, by page.
        rewritten: The number of the change that made a dropped page dirty again, by page.
    """

    size: int = 0
    synced: int = 0
    clean: int = 0
    changes: list[Change] = field(default_factory=list)
    dirty: dict[int, list[Change]] = field(default_factory=dict)
    dropped: dict[int, list[Change]] = field(default_factory=dict)
    rewritten: dict[int, float] = field(default_factory=dict)
    _truncations: list[Change] = field(default_factory=list)
    _allocated: int = 0  # the size that ftruncate or fallocate has requested
    _promised: int = 0  # the size after all synchronous writes, which are recorded in advance

    def observe_size(self, number: float, size: int) -> None:
        """Take any growth since the previous journal line as an append."""
        size = max(size, self._promised)
        if size > self.size:
            append = Change(Kind.APPEND, number - 0.5, self.size, self.size, size)
            self.changes.append(append)
            self._mark_dirty(append.within(self._allocated, size))
        elif size < self.size:  # a concurrent thread has reported a later size
            self.synced = min(self.synced, size)
        self.size = size

    def allocate(self, size: int) -> None:
        self._allocated = size

    def overwrite(self, change: Change) -> None:
        self.changes.append(change)
        self._mark_dirty(change)

    def truncate(self, change: Change) -> None:
        self.changes.append(change)
        self._truncations.append(change)
        self._mark_rewritten(change)
        self.size, self.clean = change.first, min(self.clean, change.first)
        self._allocated = self._promised = 0

    def sync_all(self, number: int, size: int) -> None:
        if self.dropped:
            self.observe_size(number, size)
            self.sync(0, END_OF_FILE)
        self.size = self.synced = max(size, self._promised)
        self.clean = size
        self.changes, self._truncations, self.dirty = [], [], {}

    def sync(self, first: int, end: int) -> None:
        pages = _pages(first, end)
        self._commit_size()
        self.synced = max(self.synced, min(self.size, pages.stop * PAGE_BYTES))
        for page in _common(pages, self.dirty):
            del self.dirty[page]
        for page in _common(pages, self.rewritten):
            del self.rewritten[page], self.dropped[page]

    def fail_sync(self, first: int = 0, end: int = END_OF_FILE) -> None:
        self._commit_size()
        for page in _common(_pages(first, end), self.dirty):
            self.dropped.setdefault(page, []).extend(self.dirty.pop(page))
            self.rewritten.pop(page, None)

    def write_through(self, number: int, size: int, first: int, end: int) -> None:
        """Apply a synchronous write to a file of `size` bytes."""
        self._mark_rewritten(Change(Kind.OVERWRITE, number, size, first, end))
        if first == size:  # an append goes behind those that other threads have yet to make
            end += self.size - size
        self.size = self._promised = max(self.size, end)
        self.sync(first, end)

    def write_back(self, number: int, size: int) -> None:
        """Make the changes before the line `number` durable, when the file had `size` bytes."""
        if not self.changes or self.changes[0].number > number:
            return
        self.changes = [each for each in self.changes if each.number > number]
        self._truncations = [each for each in self._truncations if each.number > number]
        for parts in self.dirty.values():
            parts[:] = [each for each in parts if each.number > number]
        self.synced = size

    def unsynced_changes(self) -> list[Change]:
        """Return the changes that have not reached the disk entirely, in order."""
        numbers = {part.number for parts in self.dirty.values() for part in parts}
        numbers.update(each.number for each in self._truncations)
        return [each for each in self.changes if each.number in numbers or each.end > self.synced]

    def _mark_dirty(self, change: Change) -> None:
        for page in _pages(change.first, change.end):
            part = change.within(page * PAGE_BYTES, (page + 1) * PAGE_BYTES)
            self.dirty.setdefault(page, []).append(part)
        self._mark_rewritten(change)

    def _mark_rewritten(self, change: Change) -> None:
        for page in _common(_pages(change.first, change.end), self.dropped):
            self.rewritten.setdefault(page, change.number)

    def _commit_size(self) -> None:
        """Make the truncations and the preallocation durable. Truncated bytes cannot return."""
        for cut in self._truncations:
            self.synced = min(self.synced, cut.first)
            for changes in (self.changes, *self.dirty.values(), *self.dropped.values()):
                changes[:] = [
                    each._replace(size=min(each.size, cut.first)).within(0, cut.first)
                    if each.number < cut.number
                    else each
                    for each in changes
                    if each.number > cut.number or each.first < cut.first
                ]
        self._truncations = []
        self.synced = max(self.synced, min(self.size, self._allocated))
