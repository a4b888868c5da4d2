"""Finds changes to a data directory that bypassed the LD_PRELOAD library for disk faults.

The library reports the calls that it intercepts but cannot track. All other changes show as a
difference between the directory and the library's journal of file operations, whose format the
module `journal` describes. The comparison allows for a process that was killed between a call and
the call's journal line.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from harness.environments.preload.control import STATE_DIR

# The ways in which a server can change files without the LD_PRELOAD library noticing, in the order
# of `enum Bypass` in journal.h.
BYPASSES: Final = (
    "the server synced a file with a direct system call that bypasses libc",
    "the server changed a data file with a direct system call that bypasses libc",
    "the server uses io_uring or asynchronous I/O",
    "the seccomp supervisor could not inspect a system call, as in a 32-bit or undumpable process",
)
_UNOBSERVED_REWRITE: Final = (
    "is mapped, and it is unknown whether the server stored its bytes again after a failed sync"
)
# The same for one file, in the order of `enum FileBypass`.
FILE_BYPASSES: Final = (
    "had a range collapsed or inserted",
    "was written through stdio with O_SYNC, which needs --env-option intercept=seccomp",
    "was synced through a mapping whose file or range could not be determined",
    _UNOBSERVED_REWRITE,
    "is mapped, and was written synchronously by a call other than write and pwrite",
)
UNOBSERVED_SYNCS_REASON: Final = (
    "no fsync call was observed, and this kernel cannot report system calls that bypass libc"
)
MAX_REASONS: Final = 3
# The LD_PRELOAD library does not track files in these folders.
_IGNORED_FOLDERS: Final = frozenset({STATE_DIR, "lost+found"})


class FileStat(NamedTuple):
    """A file's metadata from stat. `modified` is in nanoseconds since 1970."""

    inode: int
    size: int
    modified: int = 0

    def differs_from(self, earlier: FileStat) -> bool:
        """Return whether the file has changed. Some versions of stat print only whole seconds."""
        unit = 1 if self.modified % 10**9 else 10**9
        return (self.size, self.modified // unit) != (earlier.size, earlier.modified // unit)


@dataclass
class Audit:
    """Tracks which files a data directory should contain, given its recorded operations.

    The LD_PRELOAD library records the file operations of a server in a journal.

    Attributes:
        found: Descriptions of the calls that the library saw but could not track.
        allowed: Every pair of a name and an inode that the journal has mentioned.
        expected: The inode of each name, if all recorded changes took place.
        untouched: The initial state of each file that was not written through the library, by
            inode.
        has_writes: Whether any file was created or written through the library.
        with_dropped_pages: The inodes with pages that a failed sync has left unwritten.
        as_synced: The state of each file at its last sync, if no change was recorded since then.
        suspects_overwrites: Whether the server may overwrite data with direct system calls, which
            the library misses. A later modification time is then evidence of such a write.
    """

    found: list[str] = field(default_factory=list)
    allowed: set[tuple[str, int]] = field(default_factory=set)
    expected: dict[str, int] = field(default_factory=dict)
    untouched: dict[int, FileStat] = field(default_factory=dict)
    has_writes: bool = False
    with_dropped_pages: set[int] = field(default_factory=set)
    as_synced: dict[int, FileStat] = field(default_factory=dict)
    suspects_overwrites: bool = False
    _changed: list[str] = field(default_factory=list)
    _untrackable: dict[int, set[str]] = field(default_factory=dict)

    def apply_line(self, kind: str, values: Sequence[int], names: Sequence[str]) -> None:
        """Apply one recorded file operation. The module `journal` explains `kind`."""
        self.has_writes |= kind in "CO"
        if kind == "S" and len(values) == 3:
            self.as_synced[values[0]] = FileStat(*values)
        elif kind in "ACFGSTWY":
            self.as_synced.pop(values[0], None)
        if kind == "Z":
            self.found.append(BYPASSES[values[0]])
        elif kind == "K":
            self._untrackable.setdefault(values[0], set()).add(FILE_BYPASSES[values[1]])
        elif kind == "V":
            self._move_folder(f"{names[0]}/", f"{names[1]}/")
        elif kind == "O":
            now = FileStat(*values)
            if now.differs_from(self.untouched.pop(now.inode, now)):
                self._changed.append(names[0])
            if not now.size:  # an empty file has no content to account for, whatever created it
                self.allowed.add((names[0], now.inode))
        elif kind == "N":
            self.untouched[values[0]] = FileStat(*values)
        elif kind == "C":
            self.untouched.pop(values[0], None)
            self._untrackable.pop(values[0], None)
        elif kind in "RU":
            self.expected = {n: inode for n, inode in self.expected.items() if inode != values[0]}
        elif kind == "X":
            self._record_name(names[0], values[1])
        if kind in "NCLRX" and names:
            self._record_name(names[-1], values[0])

    def _record_name(self, name: str, inode: int) -> None:
        self.allowed.add((name, inode))
        self.expected[name] = inode

    def _move_folder(self, old: str, new: str) -> None:
        def moved(name: str) -> str:
            return new + name.removeprefix(old) if name.startswith(old) else name

        self.allowed |= {(moved(name), inode) for name, inode in self.allowed}
        self.expected = {moved(name): inode for name, inode in self.expected.items()}

    def bypass_reasons(
        self, listed: Mapping[str, FileStat], durable: Mapping[int, int], ignored: Container[str]
    ) -> tuple[str, ...]:
        """Return up to `MAX_REASONS` signs that writes bypassed the LD_PRELOAD library.

        The result is empty if the recorded file operations explain all files.

        Args:
            listed: The files that the directory contains, by name.
            durable: The number of synced bytes that no recorded truncation has removed, by inode.
            ignored: The names of files that may change without the library.
        """
        reasons = [
            (name, f"was {how} in a way that bypassed the disk fault library")
            for name, how in self._differences(listed, durable)
        ]
        reasons += [
            (name, why)
            for name, file in listed.items()
            for why in sorted(self._untrackable.get(file.inode, ()))
            if why != _UNOBSERVED_REWRITE or file.inode in self.with_dropped_pages
        ]
        changes = [
            f"{name!r} {why}"
            for name, why in reasons
            if name not in ignored and _IGNORED_FOLDERS.isdisjoint(name.split("/"))
        ]
        return tuple(dict.fromkeys([*self.found, *changes]))[:MAX_REASONS]

    def _differences(
        self, listed: Mapping[str, FileStat], durable: Mapping[int, int]
    ) -> Iterator[tuple[str, str]]:
        yield from ((name, "changed") for name in self._changed)
        for name, file in sorted(listed.items()):
            if (name, file.inode) not in self.allowed:
                if file.size:
                    yield name, "created or renamed"
            elif file.differs_from(self.untouched.get(file.inode, file)):
                yield name, "changed"
            elif file.size < durable.get(file.inode, 0):
                yield name, "truncated"
            elif self.suspects_overwrites and self._is_overwritten(file, listed):
                yield name, "overwritten"
        inodes = {file.inode for file in listed.values()}
        for name, inode in sorted(self.expected.items()):
            if inode not in inodes and durable.get(inode):
                yield name, "removed or replaced"

    def _is_overwritten(self, file: FileStat, listed: Mapping[str, FileStat]) -> bool:
        """Return whether a file was modified in place after its last sync, without a record."""
        synced = self.as_synced.get(file.inode, file)
        # The library finds the stores to a mapped file by comparing the file with its image.
        is_mapped = f"{STATE_DIR}/images/{file.inode}" in listed
        return 0 < file.size == synced.size and file.differs_from(synced) and not is_mapped
