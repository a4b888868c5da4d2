"""Determines which file changes are durable, from the journal of the LD_PRELOAD library.

The journal lists a server's file operations. Each line has a letter, a sequence number taken before
the call began, and the fields below. Names are hexadecimal and relative to the data directory; a
file created with O_TMPFILE has none.

    S inode size: a file was synced
    F inode size: a file's sync failed
    D inode size: a directory was synced
    B: all names and files were synced
    C inode name: a file was created
    U inode name: a name was unlinked
    K inode: the file syncs every write
    L inode name: a hard link was created
    V old new: a directory was renamed
    E path: a file outside the directory was opened for writing; the path is absolute
    Z kind: a call bypassed the library
    N inode size mtime name: the file existed when the journal began
    O inode size mtime name: from here on, the library accounts for the file's changes
    X inode inode name name: two files exchanged their names
    R inode size old new: a file was renamed; the size is 0 unless it replaced another
    W inode size offset length at: bytes were overwritten; saved in the file `before`, from `at`
    T inode size offset length at: bytes were truncated

For example, a server creates `tmp`, writes 100 bytes, syncs the file and renames it to `dump`. The
lines are C, S and R. S makes the 100 bytes and the name `tmp` durable. The rename stays in
`PageCache.names`, so a power loss may undo it until a later line, such as D, makes it durable.

The model is the behaviour of ext4 and XFS, not the weakest that POSIX allows, to avoid false
positives for servers that are correct on real file systems. Directory changes reach the disk in
order. Syncing a directory persists all of them, and syncing a file persists its own name. See
Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014. A failed sync marks its pages
clean, so later syncs skip them unless they change again. See Rebello et al., "Can Applications
Recover from fsync Failures?", ATC 2020.

The two file systems differ when an unsynced file is renamed over another. ext4 writes the data
first (auto_da_alloc); on XFS the name may end up referring to an empty file.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.environments.preload.audit import Audit

PAGE_BYTES: Final = 4096
# For each kind of journal line that has file names: how many numbers precede the names.
_NUMERIC_FIELD_COUNTS: Final = {
    "C": 1,
    "L": 1,
    "U": 1,
    "R": 2,
    "X": 2,
    "V": 0,
    "N": 3,
    "O": 3,
    "E": 0,
}


class Overwrite(NamedTuple):
    """An overwrite or truncation of existing bytes.

    Attributes:
        number: The sequence number of its journal line.
        size: The file's size before the change.
        at: The offset of the old bytes in `before`, the file in which the LD_PRELOAD library saves
            them.
        cuts: Whether the change was a truncation.
    """

    number: int
    size: int
    offset: int
    length: int
    at: int
    cuts: bool


class DirectoryChange(NamedTuple):
    """A directory change: a file was created, linked, renamed or unlinked.

    Attributes:
        old: The previous name; None for a new name.
        new: The new name; None for an unlink.
        writes: How many bytes of the file become durable before the change does.
        exchanged: The inode that moved from `new` to `old` at the same time.
    """

    number: int
    inode: int
    old: str | None
    new: str | None
    writes: int = 0
    exchanged: int | None = None


@dataclass
class DurableFileState:
    """The durable state of a file.

    Attributes:
        synced: Its size on disk.
        as_of: The sequence number at which it had that size.
        overwrites: The overwrites and truncations since then.
        holes: The byte ranges that a failed sync dropped.
        is_safe: Whether it syncs every write, and so cannot lose data.
    """

    synced: int = 0
    as_of: int = 0
    overwrites: list[Overwrite] = field(default_factory=list)
    holes: list[tuple[int, int]] = field(default_factory=list)
    is_safe: bool = False

    @property
    def clean(self) -> int:
        """The length of the synced prefix that has not been truncated since."""
        return min([self.synced, *(each.offset for each in self.overwrites if each.cuts)])


@dataclass
class PageCache:
    """The state of a data directory's page cache, given its recorded file operations.

    Attributes:
        files: The state of each file, by inode.
        names: The directory changes that are not durable yet, in order.
        is_known: Whether the recording lists the files that existed at its start.
        audit: The expected contents of the directory, for detecting unrecorded changes.
        opened_outside: How often each file outside the directory was opened for writing.
    """

    files: dict[int, DurableFileState] = field(
        default_factory=lambda: defaultdict(DurableFileState)
    )
    names: list[DirectoryChange] = field(default_factory=list)
    is_known: bool = False
    audit: Audit = field(default_factory=Audit)
    opened_outside: Counter[str] = field(default_factory=Counter)

    def mark_durable(self, count: int) -> None:
        """Mark the first `count` directory changes as durable."""
        for change in self.names[:count]:
            file = self.files[change.inode] if change.writes else None
            if file is not None and file.as_of < change.number:
                file.synced, file.as_of = change.writes, change.number
                file.overwrites = [each for each in file.overwrites if each.number > change.number]
        del self.names[:count]


def replay_journal(journal: str, *, renames_write: bool = True) -> PageCache:
    """Return the state of the page cache after replaying a journal of file operations.

    Args:
        renames_write: Whether renaming a file over another writes its data first, as on ext4.
    """
    cache = PageCache()
    lines = [line.split() for line in journal.splitlines()]
    for kind, number, *rest in sorted(lines, key=lambda fields: int(fields[1])):
        first_name = _NUMERIC_FIELD_COUNTS.get(kind, len(rest))
        values = [int(text) for text in rest[:first_name]]
        names = [os.fsdecode(bytes.fromhex(text)) for text in rest[first_name:]]
        cache.audit.apply_line(kind, values, names)
        # A directory rename is durable, and so are all earlier directory changes.
        if kind in "BDV":
            cache.is_known |= kind == "B"
            cache.mark_durable(len(cache.names))
        elif kind == "E":
            cache.opened_outside.update(names)
        elif kind in "CLRUX":
            _apply_directory_change(cache, kind, int(number), values, names, renames_write)
        elif kind in "FKSTW":
            _apply_content_change(cache, kind, int(number), *values)
    return cache


def _apply_directory_change(
    cache: PageCache,
    kind: str,
    number: int,
    values: list[int],
    names: list[str],
    renames_write: bool,
) -> None:
    inode = values[0]
    if kind == "C":
        cache.files[inode] = DurableFileState(as_of=number)  # the inode may be reused
    if not names:
        return
    old, new = None if kind in "CL" else names[0], None if kind == "U" else names[-1]
    writes = values[1] if kind == "R" and renames_write else 0
    exchanged = values[1] if kind == "X" else None
    cache.names.append(DirectoryChange(number, inode, old, new, writes, exchanged))
    # A file that syncs every write also persists its name.
    if new is not None and inode in cache.files and cache.files[inode].is_safe:
        _persist_file_name(cache, inode)


def _apply_content_change(
    cache: PageCache, kind: str, number: int, inode: int, *values: int
) -> None:
    file = cache.files[inode]
    if kind == "K":
        file.is_safe = True
        _persist_file_name(cache, inode)
    elif kind == "F":
        file.holes.append((file.clean, values[0]))
    elif kind in "WT":
        size, offset, length, at = values
        change = Overwrite(number, size, offset, length, at, cuts=kind == "T")
        file.overwrites.append(change)
        # The change rewrites its whole first page, and everything after a truncation.
        page = change.offset // PAGE_BYTES * PAGE_BYTES
        file.holes = [(first, min(end, page)) for first, end in file.holes if first < page]
    else:
        (size,) = values
        # A hole is a byte range that a failed sync dropped. An append has made the last page of a
        # hole dirty again, so this sync writes that page.
        file.holes = [(a, b // PAGE_BYTES * PAGE_BYTES if size > b else b) for a, b in file.holes]
        file.synced, file.as_of = size, number
        file.overwrites.clear()
        _persist_file_name(cache, inode)


def _persist_file_name(cache: PageCache, inode: int) -> None:
    """Mark a file's latest name as durable, and with it all earlier directory changes."""
    named = [
        i
        for i, change in enumerate(cache.names)
        if inode in (change.inode, change.exchanged) and change.new
    ]
    cache.mark_durable(named[-1] + 1 if named else 0)
