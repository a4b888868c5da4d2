"""Reads the journal of the preloaded library: what is on a disk, and what is only in its cache.

A line is a letter, a number that was taken before the call began, and what follows here. Names are
in hexadecimal, relative to the data directory; a file that is made with O_TMPFILE has none.

    S inode size      a file was synced          F inode size      its sync failed
    D inode size      a folder was synced        B                 all names and files were
    C inode name      a file was made            U inode name      a name was removed
    K inode           it syncs each write        L inode name      a hard link was made
    V old new         a folder was renamed       Z kind            a call bypassed the library
    N inode size mtime name          the file existed when the journal began
    O inode size mtime name          from here on, the library accounts for its changes
    X inode inode name name          two files exchanged their names
    R inode size old new             it was renamed; the size is 0 unless it replaced another
    W inode size offset length at    bytes were overwritten; the file `before` has them, from `at`
    T inode size offset length at    bytes were cut off

The model is what ext4 and XFS may do, not the least that POSIX allows: a server that is
right on the disks that people have must not be accused. Changes of names reach the disk in order;
the sync of a folder covers all, and that of a file its own name. See Pillai et al., "All File
Systems Are Not Created Equal", OSDI 2014. A sync that fails marks its pages as clean, so no later
one writes them, unless they change again: Rebello et al., "Can Applications Recover from fsync
Failures?", ATC 2020.

The two differ where a file replaces another one by a rename without having been synced. ext4 writes
its data first (auto_da_alloc); on XFS the name may come to stand for an empty file.
"""

from __future__ import annotations

import os
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.environments.preload.audit import Audit

PAGE: Final = 4096
# For the lines that have names: how many numbers come before them.
_NUMBERS: Final = {"C": 1, "L": 1, "U": 1, "R": 2, "X": 2, "V": 0, "N": 3, "O": 3}


class Overwrite(NamedTuple):
    """Bytes that a file had. `size`: of the file before. `cuts`: whether they were cut off."""

    number: int
    size: int
    offset: int
    length: int
    at: int
    cuts: bool


class Renaming(NamedTuple):
    """A change of names. `old`: None if the file was made; `new`: None if it was removed. `writes`:
    how many bytes of the file are on the disk before the change is. `exchanged`: the inode that
    went from `new` to `old` at the same time."""

    number: int
    inode: int
    old: str | None
    new: str | None
    writes: int = 0
    exchanged: int | None = None


@dataclass
class File:
    """`synced`: its size on the disk, `as_of` the line with this number. `overwrites`: since
    then. `holes`: ranges that a failed sync has dropped. `is_safe`: it can lose nothing."""

    synced: int = 0
    as_of: int = 0
    overwrites: list[Overwrite] = field(default_factory=list)
    holes: list[tuple[int, int]] = field(default_factory=list)
    is_safe: bool = False

    @property
    def clean(self) -> int:
        """How many of its first bytes no append has to write again."""
        return min([self.synced, *(each.offset for each in self.overwrites if each.cuts)])


@dataclass
class Cache:
    """`files`: by inode. `names`: changes that are not on the disk, in order. `is_known`: whether
    the journal has listed the files of the start. `audit`: what the directory should contain."""

    files: dict[int, File] = field(default_factory=lambda: defaultdict(File))
    names: list[Renaming] = field(default_factory=list)
    is_known: bool = False
    audit: Audit = field(default_factory=Audit)

    def settle(self, count: int) -> None:
        """Take the first changes of names to be on the disk."""
        for change in self.names[:count]:
            file = self.files[change.inode] if change.writes else None
            if file is not None and file.as_of < change.number:
                file.synced, file.as_of = change.writes, change.number
                file.overwrites = [each for each in file.overwrites if each.number > change.number]
        del self.names[:count]


def read(journal: str, *, renames_write: bool = True) -> Cache:
    """Return the state after the lines of a journal. `renames_write`: as on ext4."""
    cache = Cache()
    lines = [line.split() for line in journal.splitlines()]
    for kind, number, *rest in sorted(lines, key=lambda words: int(words[1])):
        first_name = _NUMBERS.get(kind, len(rest))
        values = [int(word) for word in rest[:first_name]]
        names = [os.fsdecode(bytes.fromhex(word)) for word in rest[first_name:]]
        cache.audit.note(kind, values, names)
        if kind in "BDV":  # a renamed folder stays so, and with it all earlier changes of names
            cache.is_known |= kind == "B"
            cache.settle(len(cache.names))
        elif kind in "CLRUX":
            _note_name(cache, kind, int(number), values, names, renames_write)
        elif kind in "FKSTW":
            _note_content(cache, kind, int(number), *values)
    return cache


def _note_name(
    cache: Cache, kind: str, number: int, values: list[int], names: list[str], renames_write: bool
) -> None:
    inode = values[0]
    if kind == "C":
        cache.files[inode] = File(as_of=number)  # another one may have had the inode
    if not names:
        return
    old, new = None if kind in "CL" else names[0], None if kind == "U" else names[-1]
    writes = values[1] if kind == "R" and renames_write else 0
    exchanged = values[1] if kind == "X" else None
    cache.names.append(Renaming(number, inode, old, new, writes, exchanged))
    if new is not None and inode in cache.files and cache.files[inode].is_safe:
        _settle_name(cache, inode)


def _note_content(cache: Cache, kind: str, number: int, inode: int, *values: int) -> None:
    file = cache.files[inode]
    if kind == "K":
        file.is_safe = True
        _settle_name(cache, inode)
    elif kind == "F":
        file.holes.append((file.clean, values[0]))
    elif kind in "WT":
        size, offset, length, at = values
        change = Overwrite(number, size, offset, length, at, cuts=kind == "T")
        file.overwrites.append(change)
        # Its first page is written again as a whole, and so is what comes after a cut.
        page = change.offset // PAGE * PAGE
        file.holes = [(first, min(end, page)) for first, end in file.holes if first < page]
    else:
        (size,) = values
        # An append has made the last page of a hole dirty again.
        file.holes = [(a, b // PAGE * PAGE if size > b else b) for a, b in file.holes]
        file.synced, file.as_of = size, number
        file.overwrites.clear()
        _settle_name(cache, inode)


def _settle_name(cache: Cache, inode: int) -> None:
    named = [
        i for i, its in enumerate(cache.names) if inode in (its.inode, its.exchanged) and its.new
    ]
    cache.settle(named[-1] + 1 if named else 0)
