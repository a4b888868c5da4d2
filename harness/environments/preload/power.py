"""Simulates a power loss by generating a script that undoes unsynced changes to a data directory.

A random prefix of the unsynced directory changes survives, as does a random prefix of each file's
changes. The next change is cut at a sector boundary. For example, a file of 1,300 bytes, of which
100 were synced, is left with 100, 512, 1,024 or 1,300 bytes. Some later pages may survive too,
because nothing orders write-back between two syncs.

On ext4, lost appends can also leave zeros. An append to a block that is already on the disk updates
the file's size in the file system's journal at once, and any program's sync commits that journal
without the appended data. The file above may thus keep its 1,300 bytes, of which 1,200 are zeros.

The changes are known from the journal of the LD_PRELOAD library. If anything bypassed that library,
the journal may lack a sync, and undoing a write could destroy durable data. In that case nothing is
undone, and `Loss.bypassed` gives the reasons.
"""

import math
import os
import random
import shlex
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from harness.environments.preload.audit import FileStat
from harness.environments.preload.control import STATE_DIR
from harness.environments.preload.damage import Rollback, describe_damage
from harness.environments.preload.dirty_ranges import (
    END_OF_FILE,
    PAGE_BYTES,
    Change,
    DurableFileState,
    Kind,
)
from harness.environments.preload.inspection import quote_path
from harness.environments.preload.journal import DirectoryChange, PageCache, WaitingAppends
from harness.history.file_damage import Damage

SECTOR_BYTES: Final = 512
# A shell function that tests whether no part of a path is a symbolic link. A server may have
# replaced a removed file or folder with a link that leads out of its directories.
DEFINE_HAS_NO_LINK: Final = (
    'has_no_link() { [ ! -L "$1" ] && case $1 in */*) has_no_link "${1%/*}" ;; esac; }'
)
_DD: Final = "dd bs=65536 conv=notrunc iflag=skip_bytes,count_bytes oflag=seek_bytes"


class Loss(NamedTuple):
    """The data that one power loss discards.

    Attributes:
        script: The shell script that discards it.
        bytes: The number of appended or overwritten bytes lost.
        names: The number of directory changes lost.
        bypassed: Why nothing is undone, if some file operations were not recorded.
        untracked: The files that the server wrote elsewhere, and that survive.
        zero_tails: The number of zeros that replace lost appends, by file name.
        damage: What happens to each file, the most suspicious first.
    """

    script: str
    bytes: int
    names: int
    bypassed: tuple[str, ...] = ()
    untracked: tuple[str, ...] = ()
    zero_tails: Mapping[str, int] = {}
    damage: Sequence[Damage] = ()


def plan_power_loss(
    data: str,
    cache: PageCache,
    listed: Mapping[str, FileStat],
    rng: random.Random | None,
    written_by_harness: Container[str] = (),
) -> Loss:
    """Choose at random which unsynced changes a power loss discards.

    The returned script also deletes the journal of file operations, so that the LD_PRELOAD library
    starts a new one.

    Args:
        data: The path of the data directory.
        listed: The files that the directory contains, by name.
        rng: None discards every unsynced change, including those of sizes.
        written_by_harness: The files that the harness itself writes, and others that may change
            without the library.
    """
    files, lines = dict(listed), ["set -e", f"cd {shlex.quote(data)}", DEFINE_HAS_NO_LINK]
    saved = {int(os.path.basename(name)): name for name in listed if _is_saved(name)}
    lost_bytes = 0
    zero_tails = {}
    lost_names: list[DirectoryChange] = []
    rollbacks: dict[int, Rollback] = {}
    damage: Sequence[Damage] = ()
    _forget_reused_inodes(cache, listed)
    durable = {inode: file.clean for inode, file in cache.files.items()}
    bypassed = (
        cache.audit.bypass_reasons(listed, durable, written_by_harness) if cache.is_known else ()
    )
    if cache.is_known and not bypassed:
        cache.mark_durable(_surviving_count(len(cache.names), rng))
        for change in reversed(cache.names):
            if undone := _undo_change(change, files, saved.get(change.number)):
                lines += undone
                lost_names.append(change)
        for name, (inode, size, _) in sorted(files.items()):
            if (
                STATE_DIR not in name.split("/")
                and inode in cache.files
                and inode not in rollbacks  # a file may have several hard links
                and inode not in cache.audit.untouched  # any change is another program's
            ):
                waiting = None if name in written_by_harness else cache.waiting.get(inode)
                file = cache.files[inode]
                undone, count, rollbacks[inode] = _undo_unsynced(name, file, size, waiting, rng)
                lines += undone
                lost_bytes += count
                if zeros := rollbacks[inode].zeros:
                    zero_tails[name] = zeros
        lost_names.reverse()
        damage = describe_damage(cache, listed, files, lost_names, rollbacks, written_by_harness)
    spent = {f"{STATE_DIR}/{name}" for name in ("journal", "before", "images")}
    spent.update(map(os.path.dirname, saved.values()))
    lines.append(f"rm -rf {' '.join(map(quote_path, sorted(spent)))}")
    script = "\n".join(lines) + "\n"
    return Loss(script, lost_bytes, len(lost_names), bypassed, zero_tails=zero_tails, damage=damage)


def _is_saved(name: str) -> bool:
    """Return whether a name is the link that preserves an unlinked or replaced file."""
    return name.split("/")[-3:-1] == [STATE_DIR, "kept"]


def _forget_reused_inodes(cache: PageCache, listed: Mapping[str, FileStat]) -> None:
    """Forget the removed files whose inodes belong to new, empty files.

    A creation is recorded after the call, so a process may be killed in between.
    """
    saved = (file.inode for name, file in listed.items() if _is_saved(name))
    in_use = {*cache.audit.expected.values(), *saved}
    for file in listed.values():
        if not file.size and file.inode not in in_use:
            cache.files.pop(file.inode, None)
            cache.audit.untouched.pop(file.inode, None)


def _surviving_count(count: int, rng: random.Random | None) -> int:
    """Choose how many of `count` changes survive; at least half of the time, none."""
    return 0 if rng is None else rng.choice((0, rng.randint(0, count)))


def _undo_change(
    change: DirectoryChange, files: dict[str, FileStat], saved_path: str | None
) -> list[str]:
    """Return the commands that undo a directory change, if it took effect, and update `files`."""
    _, inode, old, new, _, exchanged = change
    if exchanged is not None and old is not None and new is not None:
        return _undo_exchange(old, new, (exchanged, inode), files)
    lines, freed = [], old
    if new is not None:
        if new not in files or files[new].inode != inode or old in files:
            return []
        moved, freed = files.pop(new), new
        removal = _unless_linked([f"rm {quote_path(new)}"], new)
        lines.append(removal if old is None else _move_command(new, old))
        if old is not None:
            files[old] = moved
    if freed is not None and saved_path is not None and freed not in files:
        files[freed] = files.pop(saved_path)
        lines.append(_move_command(saved_path, freed))
    return lines


def _undo_exchange(
    one: str, other: str, inodes: tuple[int, int], files: dict[str, FileStat]
) -> list[str]:
    if tuple(files[name].inode for name in (one, other) if name in files) != inodes:
        return []
    files[one], files[other] = files[other], files[one]
    spare = f"{one}{STATE_DIR}"
    return [_move_command(one, spare), _move_command(other, one), _move_command(spare, other)]


def _move_command(old: str, new: str) -> str:
    """Return the command that renames a file, into a folder that may have been removed."""
    folder, path = quote_path(os.path.dirname(new)), quote_path(new)
    return _unless_linked([f"mkdir -p {folder}", f"mv {quote_path(old)} {path}"], old, new)


def _unless_linked(commands: Iterable[str], *names: str) -> str:
    condition = " && ".join(f"has_no_link {quote_path(name)}" for name in names)
    return "\n".join([f"if {condition}; then", *commands, "fi"])


def _undo_unsynced(
    name: str,
    file: DurableFileState,
    size: int,
    waiting: WaitingAppends | None,
    rng: random.Random | None,
) -> tuple[list[str], int, Rollback]:
    """Return the commands that discard a file's unsynced data, the number of bytes lost, and the
    effect of those commands."""
    file.observe_size(END_OF_FILE, size)
    new_size, undone = _choose_loss(file, size, rng)
    restored = _merge_adjacent(each.within(0, new_size) for each in undone)
    if not restored and new_size == size:
        return [], 0, Rollback(size, undone)
    lines, path = [], quote_path(name)
    for each in reversed(restored):
        source = "/dev/zero" if each.at is None else f"{STATE_DIR}/before skip={each.at}"
        count = each.end - each.first
        lines.append(f"{_DD} if={source} of={path} seek={each.first} count={count} 2>/dev/null")
    lost = sum(each.end - each.first for each in restored) + max(0, size - new_size)
    lines.append(f"truncate -s {new_size} {path}")
    is_restored = any(each.kind is Kind.TRUNCATION for each in undone)  # to a size before `waiting`
    if zeros := 0 if is_restored else _choose_zeros(waiting, new_size, size, rng):
        lines.append(f"truncate -s {new_size + zeros} {path}")
    return [_unless_linked(lines, name)], lost, Rollback(new_size, undone, zeros)


def _choose_zeros(
    waiting: WaitingAppends | None, surviving: int, size: int, rng: random.Random | None
) -> int:
    """Choose how many zeros follow the `surviving` bytes of a file that had `size` bytes.

    The zeros replace the appends that waited for a sync, in half of the cases in which exactly
    those are lost. They end with the last block on the disk, because ext4 allocates further blocks,
    and records their size, only when it writes their data.

    A commit of the journal takes far longer than the step from a write to its sync. So a single
    waiting append is spared, because its sync may have been the server's next call.
    """
    if rng is None or waiting is None or waiting.writes < 2 or waiting.first != surviving:
        return 0
    return rng.choice((0, max(0, min(size - surviving, -surviving % PAGE_BYTES))))


def _choose_loss(
    file: DurableFileState, size: int, rng: random.Random | None
) -> tuple[int, list[Change]]:
    """Return a file's size after a power loss, and the parts of changes that are undone."""
    surviving, lost = _split_changes(file.unsynced_changes(), rng)
    undone = [each for each in lost if each.kind is Kind.TRUNCATION]
    if lost:
        least = min([file.synced, *(c.first for c in surviving if c.kind is Kind.TRUNCATION)])
        # A synchronous write that never took place has left too large a size in the model.
        size = min(max(least, lost[0].size), max([size, *(each.size for each in undone)]))
    first_number, torn_at = (lost[0].number, lost[0].first) if lost else (math.inf, 0)
    pages = sorted({*file.dirty, *file.dropped})
    if rng is not None and not undone and rng.choice((False, True, False)):
        pages = [page for page in pages if page not in file.dirty or rng.random() < 0.5]
    for page in pages:
        is_dropped = file.rewritten.get(page, math.inf) >= first_number
        parts = list(file.dropped.get(page, ())) if is_dropped else []
        for part in file.dirty.get(page, ()):
            # The oldest bytes are restored last, so rewrites of the same bytes need no command.
            is_covered = parts and parts[0].first <= part.first and part.end <= parts[0].end
            if part.number >= first_number and not is_covered:
                parts.append(part.within(torn_at if part.number == first_number else 0, part.end))
        undone += parts
    return size, undone


def _split_changes(
    changes: list[Change], rng: random.Random | None
) -> tuple[list[Change], list[Change]]:
    """Return the changes that survive and those that are lost, of which the first may be torn."""
    if not changes:
        return [], []
    count = _surviving_count(len(changes) - 1, rng)
    last = changes[count]
    end = _surviving_end(last.first, last.end, rng)
    if end == last.end or (end > last.first and last.kind is Kind.TRUNCATION):
        return changes[: count + 1], changes[count + 1 :]
    rest = last.within(end, last.end)._replace(size=max(last.size, end))
    return changes[:count], [rest, *changes[count + 1 :]]


def _merge_adjacent(parts: Iterable[Change]) -> list[Change]:
    """Sort the parts by time, and merge those that one command can restore."""
    merged: list[Change] = []
    for part in sorted(parts, key=lambda each: (each.number, each.first)):
        if part.first == part.end:
            continue
        last = merged[-1] if merged else None
        if last and last.end == part.first and last.within(part.first, part.end).at == part.at:
            merged[-1] = last._replace(end=part.end)
        else:
            merged.append(part)
    return merged


def _surviving_end(first: int, end: int, rng: random.Random | None) -> int:
    """Choose the offset up to which bytes survive: `first`, `end`, or a sector boundary."""
    sectors = end // SECTOR_BYTES - first // SECTOR_BYTES
    count = _surviving_count(sectors + 1, rng)
    return min(end, (first // SECTOR_BYTES + count) * SECTOR_BYTES) if count else first
