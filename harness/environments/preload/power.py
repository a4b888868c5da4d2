"""What a loss of power leaves of a data directory, as scripts that run where it is.

Of the changes of names that were not synced the first ones stay, and so do the first overwrites of
each file; what was appended ends at a sector. How many stay is drawn.

If anything bypassed the library, the journal may lack a sync, and undoing a write could destroy
durable data. Nothing is undone then, and the loss gives the reasons.
"""

from __future__ import annotations

import os
import random
import re
import shlex
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from harness.environments.preload import journal
from harness.environments.preload.audit import Listed
from harness.environments.preload.journal import Cache, File, Renaming
from harness.environments.preload.orders import OWN

SECTOR: Final = 512
# Of the syncs of one file in a row only the one that began last is printed: there may be millions.
_SHORTER: Final = (
    '$1 == "S" && $3 "" == inode { if ($2 + 0 > number) { held = $0; number = $2 + 0 }; next }'
    ' { if (held != "") print held; held = inode = "" }'
    ' $1 == "S" { held = $0; inode = $3 ""; number = $2 + 0; next }'
    ' { print } END { if (held != "") print held }'
)
_LIST: Final = (
    r'stat -c %i,%s,%Y,%y "$@" | tr " \n" "_ "; '
    r'printf "%s\0" "$@" | od -An -v -tx1 | tr -d " \n"; echo'
)
_DD: Final = "dd bs=65536 conv=notrunc iflag=skip_bytes,count_bytes oflag=seek_bytes"


class Loss(NamedTuple):
    """`script`: makes it happen. `bytes`: appended or overwritten; `names`: changes of them.
    `bypassed`: the reasons why nothing is undone, if the journal is incomplete."""

    script: str
    bytes: int
    names: int
    bypassed: tuple[str, ...] = ()


def looking(data: str) -> str:
    """Return the script that prints the journal, and the files with their names in hexadecimal."""
    return (
        f"set -e\ncd {shlex.quote(data)}\n"
        f"[ ! -e {OWN}/journal ] || awk '{_SHORTER}' {OWN}/journal\n"
        "echo FILES\n"
        f"find . -type f -exec sh -c {shlex.quote(_LIST)} sh {{}} +\n"
    )


def seen(output: str, *, renames_write: bool = True) -> tuple[Cache, dict[str, Listed]]:
    """Return the cache and the files by name, from what `looking` prints."""
    lines, _, listing = output.partition("FILES\n")
    files = {}
    for *numbers, names in map(str.split, listing.splitlines()):
        for state, name in zip(numbers, bytes.fromhex(names).split(b"\0")[:-1], strict=True):
            files[os.fsdecode(name).removeprefix("./")] = _listed(state)
    return journal.read(lines, renames_write=renames_write), files


def _listed(state: str) -> Listed:
    """Parse the output of stat. Only its date has the nanoseconds in both GNU and BusyBox."""
    inode, size, seconds, date = state.split(",", 3)
    fraction = re.search(r"\.(\d{9})", date)
    return Listed(int(inode), int(size), int(seconds) * 10**9 + int(fraction[1] if fraction else 0))


def loss(
    data: str,
    cache: Cache,
    listed: Mapping[str, Listed],
    rng: random.Random,
    written_by_harness: Collection[str] = (),
) -> Loss:
    """Draw a loss. After it the library begins a new journal. `written_by_harness`: the names of
    files that the harness itself writes, without the library."""
    files, lines = dict(listed), ["set -e", f"cd {shlex.quote(data)}"]
    lost_bytes = lost_names = 0
    durable = {inode: file.clean for inode, file in cache.files.items()}
    bypassed = cache.audit.reasons(listed, durable, written_by_harness) if cache.is_known else ()
    if cache.is_known and not bypassed:
        cache.settle(_kept(len(cache.names), rng))
        for change in reversed(cache.names):
            undone = _without(change, files)
            lines += undone
            lost_names += bool(undone)
        done = set()
        for name, (inode, size, _) in sorted(files.items()):
            if not name.startswith(f"{OWN}/") and inode in cache.files and inode not in done:
                done.add(inode)
                undone, count = _unsynced(_word(name), cache.files[inode], size, rng)
                lines += undone
                lost_bytes += count
    lines.append(f"rm -rf {OWN}/journal {OWN}/before {OWN}/kept")
    return Loss("\n".join(lines) + "\n", lost_bytes, lost_names, bypassed)


def _kept(count: int, rng: random.Random) -> int:
    """Draw how many of some changes stay: half of the time none."""
    return rng.choice((0, rng.randint(0, count)))


def _word(name: str) -> str:
    """Return a name for sh, whatever bytes it has."""
    if name.isascii() and name.isprintable():
        return shlex.quote(f"./{name}")
    return "\"$(printf './" + "".join(f"\\{byte:03o}" for byte in os.fsencode(name)) + "')\""


def _without(change: Renaming, files: dict[str, Listed]) -> list[str]:
    """Take a change of names back, if it was made; return the commands."""
    number, inode, old, new, _, exchanged = change
    if exchanged is not None and old is not None and new is not None:
        return _without_exchange(old, new, (exchanged, inode), files)
    lines, freed = [], old
    if new is not None:
        if new not in files or files[new].inode != inode or old in files:
            return []
        moved, freed = files.pop(new), new
        lines.append(f"rm {_word(new)}" if old is None else _moving(new, old))
        if old is not None:
            files[old] = moved
    kept = f"{OWN}/kept/{number}"
    if freed is not None and kept in files and freed not in files:
        files[freed] = files.pop(kept)
        lines.append(_moving(kept, freed))
    return lines


def _without_exchange(
    one: str, other: str, inodes: tuple[int, int], files: dict[str, Listed]
) -> list[str]:
    if tuple(files[name].inode for name in (one, other) if name in files) != inodes:
        return []
    files[one], files[other] = files[other], files[one]
    spare = f"{OWN}/exchanged"
    return [_moving(one, spare), _moving(other, one), _moving(spare, other)]


def _moving(old: str, new: str) -> str:
    """Return the command that renames a file, into a folder that may have been removed."""
    return f"mkdir -p {_word(os.path.dirname(new))} && mv {_word(old)} {_word(new)}"


def _unsynced(word: str, file: File, size: int, rng: random.Random) -> tuple[list[str], int]:
    """Return the commands that take back what was not synced of a file, and how many bytes."""
    if file.is_safe:
        return [], 0
    lines, lost = [], 0
    kept = _kept(len(file.overwrites), rng)
    for i, change in reversed(list(enumerate(file.overwrites))[kept:]):
        first, end = change.offset, change.offset + change.length
        if i == kept and not change.cuts:  # it is torn
            first = min(_sector(first, end, rng), end)
        lines.append(
            f"{_DD} if={OWN}/before of={word} skip={change.at + first - change.offset} "
            f"seek={first} count={end - first} 2>/dev/null"
        )
        lost += end - first + max(0, size - change.size)
        size = change.size
    clean = min([file.synced, *(each.offset for each in file.overwrites[:kept] if each.cuts)])
    left = _sector(min(clean, size), size, rng)
    for first, end in file.holes:
        if first < min(end, left):
            count = min(end, left) - first
            lines.append(f"{_DD} if=/dev/zero of={word} seek={first} count={count} 2>/dev/null")
            lost += count
    if lines or left < size:
        lines.append(f"truncate -s {left} {word}")
    return lines, lost + size - left


def _sector(first: int, end: int, rng: random.Random) -> int:
    """Draw up to where bytes stay: none of them, all, or up to the end of a sector."""
    sectors = end // SECTOR - first // SECTOR
    count = _kept(sectors + 1, rng)
    return min(end, (first // SECTOR + count) * SECTOR) if count else first
