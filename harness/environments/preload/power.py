"""Simulates a power loss by generating a script that undoes unsynced changes to a data directory.

A random prefix of the unsynced directory changes survives, as does a random prefix of each file's
overwrites. Appended data is cut at a sector boundary. For example, a file of 1,300 bytes, of which
100 were synced, is left with 100, 512, 1,024 or 1,300 bytes.

The changes are known from the journal of the LD_PRELOAD library. If anything bypassed that library,
the journal may lack a sync, and undoing a write could destroy durable data. In that case nothing is
undone, and `Loss.bypassed` gives the reasons.
"""

from __future__ import annotations

import os
import random
import re
import shlex
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from harness.environments.preload import journal
from harness.environments.preload.audit import FileStat
from harness.environments.preload.control import STATE_DIR
from harness.environments.preload.journal import DirectoryChange, DurableFileState, PageCache

SECTOR_BYTES: Final = 512
# An awk program that keeps only the latest of consecutive syncs of a file; there may be millions.
_COMPACT_JOURNAL: Final = (
    '$1 == "S" && $3 "" == inode { if ($2 + 0 > number) { held = $0; number = $2 + 0 }; next }'
    ' { if (held != "") print held; held = inode = "" }'
    ' $1 == "S" { held = $0; inode = $3 ""; number = $2 + 0; next }'
    ' { print } END { if (held != "") print held }'
)
_STAT_FILES_SCRIPT: Final = (
    r'stat -c %i,%s,%Y,%y "$@" | tr " \n" "_ "; '
    r'printf "%s\0" "$@" | od -An -v -tx1 | tr -d " \n"; echo'
)
_DD: Final = "dd bs=65536 conv=notrunc iflag=skip_bytes,count_bytes oflag=seek_bytes"


class Loss(NamedTuple):
    """The data that one power loss discards.

    Attributes:
        script: The shell script that discards it.
        bytes: The number of appended or overwritten bytes lost.
        names: The number of directory changes lost.
        bypassed: Why nothing is undone, if some file operations were not recorded.
        reopened: The files outside the data directory that were written again and again.
    """

    script: str
    bytes: int
    names: int
    bypassed: tuple[str, ...] = ()
    reopened: tuple[str, ...] = ()


def inspect_script(data: str) -> str:
    """Return a script that prints a data directory's recorded file operations and files.

    File names are printed in hexadecimal.
    """
    return (
        f"set -e\ncd {shlex.quote(data)}\n"
        f"[ ! -e {STATE_DIR}/journal ] || awk '{_COMPACT_JOURNAL}' {STATE_DIR}/journal\n"
        "echo FILES\n"
        f"find . -type f -exec sh -c {shlex.quote(_STAT_FILES_SCRIPT)} sh {{}} +\n"
    )


def parse_inspection(
    output: str, *, renames_write: bool = True
) -> tuple[PageCache, dict[str, FileStat]]:
    """Parse the output of `inspect_script` into the page cache's state and the files by name."""
    lines, _, listing = output.partition("FILES\n")
    files = {}
    for *numbers, names in map(str.split, listing.splitlines()):
        for state, name in zip(numbers, bytes.fromhex(names).split(b"\0")[:-1], strict=True):
            files[os.fsdecode(name).removeprefix("./")] = _parse_stat(state)
    return journal.replay_journal(lines, renames_write=renames_write), files


def _parse_stat(state: str) -> FileStat:
    """Parse a file's entry in the output of stat.

    The nanoseconds come from the formatted date, the only field that has them in both GNU and
    BusyBox.
    """
    inode, size, seconds, date = state.split(",", 3)
    fraction = re.search(r"\.(\d{9})", date)
    return FileStat(
        int(inode), int(size), int(seconds) * 10**9 + int(fraction[1] if fraction else 0)
    )


def plan_power_loss(
    data: str,
    cache: PageCache,
    listed: Mapping[str, FileStat],
    rng: random.Random | None,
    written_by_harness: Collection[str] = (),
) -> Loss:
    """Choose at random which unsynced changes a power loss discards.

    The returned script also deletes the journal of file operations, so that the LD_PRELOAD library
    starts a new one.

    Args:
        data: The path of the data directory.
        listed: The files that the directory contains, by name.
        rng: None discards every unsynced change.
        written_by_harness: The files that the harness itself writes, without the library.
    """
    files, lines = dict(listed), ["set -e", f"cd {shlex.quote(data)}"]
    lost_bytes = lost_names = 0
    _forget_reused_inodes(cache, listed)
    durable = {inode: file.clean for inode, file in cache.files.items()}
    bypassed = (
        cache.audit.bypass_reasons(listed, durable, written_by_harness) if cache.is_known else ()
    )
    if cache.is_known and not bypassed:
        cache.mark_durable(_surviving_count(len(cache.names), rng))
        for change in reversed(cache.names):
            undone = _undo_change(change, files)
            lines += undone
            lost_names += bool(undone)
        # A file with several hard links must be rolled back only once.
        handled_inodes = set()
        for name, (inode, size, _) in sorted(files.items()):
            if (
                not name.startswith(f"{STATE_DIR}/")
                and inode in cache.files
                and inode not in handled_inodes
            ):
                handled_inodes.add(inode)
                undone, count = _undo_unsynced(_quote_path(name), cache.files[inode], size, rng)
                lines += undone
                lost_bytes += count
    lines.append(f"rm -rf {STATE_DIR}/journal {STATE_DIR}/before {STATE_DIR}/kept")
    return Loss("\n".join(lines) + "\n", lost_bytes, lost_names, bypassed)


def _forget_reused_inodes(cache: PageCache, listed: Mapping[str, FileStat]) -> None:
    """Forget the removed files whose inodes belong to new, empty files.

    A creation is recorded after the call, so a process may be killed in between.
    """
    saved = (file.inode for name, file in listed.items() if name.startswith(f"{STATE_DIR}/kept/"))
    in_use = {*cache.audit.expected.values(), *saved}
    for file in listed.values():
        if not file.size and file.inode not in in_use:
            cache.files.pop(file.inode, None)
            cache.audit.untouched.pop(file.inode, None)


def _surviving_count(count: int, rng: random.Random | None) -> int:
    """Choose how many of `count` changes survive; at least half of the time, none."""
    return 0 if rng is None else rng.choice((0, rng.randint(0, count)))


def _quote_path(name: str) -> str:
    """Quote a file name for sh, whatever bytes it contains."""
    if name.isascii() and name.isprintable():
        return shlex.quote(f"./{name}")
    return "\"$(printf './" + "".join(f"\\{byte:03o}" for byte in os.fsencode(name)) + "')\""


def _undo_change(change: DirectoryChange, files: dict[str, FileStat]) -> list[str]:
    """Return the commands that undo a directory change, if it took effect, and update `files`."""
    number, inode, old, new, _, exchanged = change
    if exchanged is not None and old is not None and new is not None:
        return _undo_exchange(old, new, (exchanged, inode), files)
    lines, freed = [], old
    if new is not None:
        if new not in files or files[new].inode != inode or old in files:
            return []
        moved, freed = files.pop(new), new
        lines.append(f"rm {_quote_path(new)}" if old is None else _move_command(new, old))
        if old is not None:
            files[old] = moved
    # The LD_PRELOAD library saves a file that was unlinked or replaced, so that it can be restored.
    saved_path = f"{STATE_DIR}/kept/{number}"
    if freed is not None and saved_path in files and freed not in files:
        files[freed] = files.pop(saved_path)
        lines.append(_move_command(saved_path, freed))
    return lines


def _undo_exchange(
    one: str, other: str, inodes: tuple[int, int], files: dict[str, FileStat]
) -> list[str]:
    if tuple(files[name].inode for name in (one, other) if name in files) != inodes:
        return []
    files[one], files[other] = files[other], files[one]
    spare = f"{STATE_DIR}/exchanged"
    return [_move_command(one, spare), _move_command(other, one), _move_command(spare, other)]


def _move_command(old: str, new: str) -> str:
    """Return the command that renames a file, into a folder that may have been removed."""
    return (
        f"mkdir -p {_quote_path(os.path.dirname(new))} && mv {_quote_path(old)} {_quote_path(new)}"
    )


def _undo_unsynced(
    path: str, file: DurableFileState, size: int, rng: random.Random | None
) -> tuple[list[str], int]:
    """Return the commands that discard a file's unsynced data, and the number of bytes lost."""
    if file.is_safe:
        return [], 0
    lines, lost = [], 0
    surviving = _surviving_count(len(file.overwrites), rng)
    for i, change in reversed(list(enumerate(file.overwrites))[surviving:]):
        first, end = change.offset, change.offset + change.length
        if i == surviving and not change.cuts:  # a torn write
            first = min(_surviving_end(first, end, rng), end)
        lines.append(
            f"{_DD} if={STATE_DIR}/before of={path} skip={change.at + first - change.offset} "
            f"seek={first} count={end - first} 2>/dev/null"
        )
        lost += end - first + max(0, size - change.size)
        size = change.size
    clean = min([file.synced, *(each.offset for each in file.overwrites[:surviving] if each.cuts)])
    new_size = _surviving_end(min(clean, size), size, rng)
    for first, end in file.holes:
        if first < min(end, new_size):
            count = min(end, new_size) - first
            lines.append(f"{_DD} if=/dev/zero of={path} seek={first} count={count} 2>/dev/null")
            lost += count
    if lines or new_size < size:
        lines.append(f"truncate -s {new_size} {path}")
    return lines, lost + size - new_size


def _surviving_end(first: int, end: int, rng: random.Random | None) -> int:
    """Choose the offset up to which bytes survive: `first`, `end`, or a sector boundary."""
    sectors = end // SECTOR_BYTES - first // SECTOR_BYTES
    count = _surviving_count(sectors + 1, rng)
    return min(end, (first // SECTOR_BYTES + count) * SECTOR_BYTES) if count else first
