"""Reads the journal of the preloaded library: what is on a disk, and what is only in its cache.

A line is a letter, a number that was taken before the call began, and what follows here. Names are
in hexadecimal, relative to the data directory.

    S inode size      a file was synced          F inode size      its sync failed
    D inode size      a folder was synced        B                 the files of the start are listed
    C inode name      a file was made            U inode name      a name was removed
    R inode old new   a file was renamed         K inode           it syncs each write
    W inode size offset length at    bytes were overwritten; the file `before` has them, from `at`
    T inode size offset length at    bytes were cut off
    A                 something was synced, and it is not known what

The model is what ext4 does in its usual mode, not the least that POSIX allows: a server that is
right on the disks that people have must not be accused. Changes of names reach the disk in order;
the sync of a folder covers all, and that of a file its own name. See Pillai et al., "All File
Systems Are Not Created Equal", OSDI 2014. A sync that fails marks its pages as clean, so no later
one writes them, unless they change again: Rebello et al., "Can Applications Recover from fsync
Failures?", ATC 2020.
"""

from __future__ import annotations

import os
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple

PAGE: Final = 4096


class Overwrite(NamedTuple):
    """Bytes that a file had. `size`: of the file before. `cuts`: whether they were cut off."""

    size: int
    offset: int
    length: int
    at: int
    cuts: bool


class Renaming(NamedTuple):
    """A change of names. `old`: None if the file was made; `new`: None if it was removed."""

    number: int
    inode: int
    old: str | None
    new: str | None


@dataclass
class File:
    """`synced`: its size on the disk. `overwrites`: since the last sync.
    `holes`: ranges that a failed sync has dropped. `is_safe`: it can lose nothing."""

    synced: int = 0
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
    the journal tells all that was synced."""

    files: dict[int, File] = field(default_factory=lambda: defaultdict(File))
    names: list[Renaming] = field(default_factory=list)
    is_known: bool = False


def read(journal: str) -> Cache:
    """Return the state after the lines of a journal."""
    cache = Cache()
    lines = [line.split() for line in journal.splitlines()]
    for kind, number, *rest in sorted(lines, key=lambda words: int(words[1])):
        if kind == "A":
            return Cache()
        if kind == "B":
            cache.is_known = True
        elif kind == "D":
            cache.names.clear()
        elif kind in "CRU":
            _note_name(cache, kind, int(number), int(rest[0]), rest[1:])
        else:
            _note_content(cache, kind, *map(int, rest))
    return cache


def _note_name(cache: Cache, kind: str, number: int, inode: int, words: list[str]) -> None:
    names: list[str | None] = [os.fsdecode(bytes.fromhex(word)) for word in words]
    old, new = {"C": [None, *names], "R": names, "U": [*names, None]}[kind]
    if kind == "C":
        cache.files[inode] = File()  # another one may have had the inode
    cache.names.append(Renaming(number, inode, old, new))


def _note_content(cache: Cache, kind: str, inode: int, *values: int) -> None:
    file = cache.files[inode]
    if kind == "K":
        file.is_safe = True
    elif kind == "F":
        file.holes.append((file.clean, values[0]))
    elif kind in "WT":
        size, offset, length, at = values
        change = Overwrite(size, offset, length, at, cuts=kind == "T")
        file.overwrites.append(change)
        # Its first page is written again as a whole, and so is what comes after a cut.
        page = change.offset // PAGE * PAGE
        file.holes = [(first, min(end, page)) for first, end in file.holes if first < page]
    else:
        (size,) = values
        # An append has made the last page of a hole dirty again.
        file.holes = [(a, b // PAGE * PAGE if size > b else b) for a, b in file.holes]
        file.synced = size
        file.overwrites.clear()
        named = [i for i, each in enumerate(cache.names) if each.inode == inode and each.new]
        del cache.names[: named[-1] + 1 if named else 0]
