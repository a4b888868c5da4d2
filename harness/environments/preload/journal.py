"""Determines which file changes are durable, from the journal of the disk fault interceptors.

The journal lists a server's file operations. Each line has a letter, a sequence number taken before
the call began, and the fields below. `inode` also encodes the device, and `size` is the file's size
at that moment. Names are hexadecimal, and relative if they are in the data directory; a file
created with O_TMPFILE has none.

    S inode size [mtime]: a file was synced
    S inode size first end: a range of a file was synced
    F inode size [first end]: such a sync failed
    Y inode size first end: a range is about to be written synchronously
    G inode size new-size: a file is about to be extended without a write
    A inode size count number: at the power loss, no sync had begun for `count` appends behind
      `size`, of which the first has that sequence number
    D inode size: a directory was synced
    B: all names and files were synced
    C inode name: a file was created
    U inode name: a name was unlinked
    K inode kind: a change of the file cannot be tracked
    L inode name: a hard link was created
    V old new: a directory was renamed
    E inode size mtime path: an untracked file became writable; all numbers are 0 if it changed
    Z kind: a call bypassed the library
    N inode size mtime name: the file existed when the journal began
    O inode size mtime name: from here on, the library accounts for the file's changes
    X inode inode name name: two files exchanged their names
    R inode replacing [size] old new: a file was renamed; `replacing` is its size if it replaced
      another, and otherwise 0
    W inode size offset length at: bytes were overwritten; saved in the file `before`, from `at`
    T inode size offset length at: bytes were truncated

For example, a server creates `tmp`, writes 100 bytes, syncs the file and renames it to `dump`. The
lines are C, S and R. S makes the 100 bytes and the name `tmp` durable. The rename stays in
`PageCache.names`, so a power loss may undo it until a later line, such as D, makes it durable.

The model is the behaviour of ext4 and XFS, not the weakest that POSIX allows, to avoid false
positives for servers that are correct on real file systems. Directory changes reach the disk in
order. Syncing a directory persists all of them, and syncing a file persists its own name. See
Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014. The module `dirty_ranges`
models the contents of files.

The two file systems differ in two ways. When an unsynced file is renamed over another, ext4 writes
the data first (auto_da_alloc); on XFS the name may end up referring to an empty file. And only ext4
can make the size of an append durable before its data; see the module `power`.
"""

import os
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.environments.preload.audit import Audit, FileStat
from harness.environments.preload.dirty_ranges import Change, DurableFileState, Kind
from harness.environments.preload.usage import Usage

# For each kind of journal line that has file names: how many numbers precede the names or, if it is
# negative, how many names there are.
_NUMERIC_FIELD_COUNTS: Final = {
    "C": 1,
    "L": 1,
    "U": 1,
    "R": -2,
    "X": 2,
    "V": 0,
    "N": 3,
    "O": 3,
    "E": 3,
}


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


class WaitingAppends(NamedTuple):
    """The appends to a file for which no sync has begun. They begin at the offset `first`."""

    first: int
    writes: int


@dataclass
class PageCache:
    """The state of a data directory's page cache, given its recorded file operations.

    Attributes:
        files: The state of each file, by inode.
        names: The directory changes that are not durable yet, in order.
        is_known: Whether the recording lists the files that existed at its start.
        audit: The expected contents of the directory, for detecting unrecorded changes.
        opened_outside: The state of each untracked file before the server could write to it.
        waiting: The appends whose size may be durable without their data, by inode.
        usage: The facts that explain the damage of a power loss.
    """

    files: dict[int, DurableFileState] = field(
        default_factory=lambda: defaultdict(DurableFileState)
    )
    names: list[DirectoryChange] = field(default_factory=list)
    is_known: bool = False
    audit: Audit = field(default_factory=Audit)
    opened_outside: dict[str, FileStat] = field(default_factory=dict)
    waiting: dict[int, WaitingAppends] = field(default_factory=dict)
    usage: Usage = field(default_factory=Usage)

    def mark_durable(self, count: int) -> None:
        """Mark the first `count` directory changes as durable."""
        for change in self.names[:count]:
            if change.writes:
                self.files[change.inode].write_back(change.number, change.writes)
        del self.names[:count]


def replay_journal(journal: str, *, is_ext4: bool = True) -> PageCache:
    """Return the state of the page cache after replaying a journal of file operations.

    Args:
        is_ext4: Whether to imitate ext4 instead of XFS.
    """
    cache = PageCache()
    lines = [line.split() for line in journal.splitlines()]
    for kind, number, *rest in sorted(lines, key=lambda fields: int(fields[1])):
        first_name = _NUMERIC_FIELD_COUNTS.get(kind, len(rest))
        values = [int(text) for text in rest[:first_name]]
        names = [os.fsdecode(bytes.fromhex(text)) for text in rest[first_name:]]
        cache.usage.apply_line(kind, int(number), values, names, cache.files, cache.audit.expected)
        cache.audit.apply_line(kind, values, names)
        # A directory rename is durable, and so are all earlier directory changes.
        if kind in "BDV":
            cache.is_known |= kind == "B"
            cache.mark_durable(len(cache.names))
        elif kind == "E":
            if names[0] not in cache.opened_outside or not any(values):
                cache.opened_outside[names[0]] = FileStat(*values)
        elif kind == "A" and is_ext4:
            cache.waiting[values[0]] = WaitingAppends(*values[1:3])
        elif kind in "CLRUX":
            _apply_directory_change(cache, kind, int(number), values, names, is_ext4)
        elif kind in "FGSTWY":
            _apply_content_change(cache, kind, int(number), *values)
    cache.audit.with_dropped_pages = {
        inode for inode, file in cache.files.items() if file.dropped.keys() - file.rewritten.keys()
    }
    return cache


def _apply_directory_change(
    cache: PageCache,
    kind: str,
    number: int,
    values: list[int],
    names: list[str],
    is_ext4: bool,
) -> None:
    inode = values[0]
    if kind == "C":
        cache.files[inode] = DurableFileState()  # the inode may be reused
    if not names:
        return
    old, new = None if kind in "CL" else names[0], None if kind == "U" else names[-1]
    writes = values[1] if kind == "R" and is_ext4 else 0
    exchanged = values[1] if kind == "X" else None
    cache.names.append(DirectoryChange(number, inode, old, new, writes, exchanged))
    if writes:
        # This size was read before the sequence number, so it may be stale.
        file = cache.files[inode]
        file.observe_size(number, max(writes, file.size))


def _apply_content_change(
    cache: PageCache, kind: str, number: int, inode: int, size: int, *values: int
) -> None:
    file = cache.files[inode]
    # This comes first, because it can write back the file as it was at a rename.
    if kind in "SY":
        _persist_file_name(cache, inode)
    if kind == "S" and len(values) < 2:
        file.sync_all(number, size)
        return
    file.observe_size(number, size)
    if kind == "S":
        file.sync(*values)
    elif kind == "F":
        file.fail_sync(*values)
    elif kind == "Y":
        file.write_through(number, size, *values)
    elif kind == "G":
        file.allocate(*values)
    else:
        offset, length, at = values
        change = Change(Kind.OVERWRITE, number, size, offset, offset + length, at)
        if kind == "T":
            file.truncate(change._replace(kind=Kind.TRUNCATION))
        else:
            file.overwrite(change)


def _persist_file_name(cache: PageCache, inode: int) -> None:
    """Mark a file's latest name as durable, and with it all earlier directory changes."""
    named = [
        i
        for i, change in enumerate(cache.names)
        if inode in (change.inode, change.exchanged) and change.new
    ]
    cache.mark_durable(named[-1] + 1 if named else 0)
